//! Sends a session's transaction until it has a result, without ever having it executed twice.
//!
//! etcd ignores the session and the serial number, and an endpoint may lead to etcd at any time,
//! for example during a migration. So each attempt uses a path that only a server which honours
//! them knows. Any other server gets the transaction at etcd's path, and only if no earlier attempt
//! can have been executed. No further attempt follows unless that one has certainly had no effect.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use tenure_api::pb::etcdserverpb::{TxnRequest, TxnResponse};
use tenure_api::session::{EXECUTION, SERIAL, SESSION, SessionError, TXN_PATH, WINDOW};
use tenure_connection::Connection;
use tenure_connection::retry::{had_no_effect, is_transient};
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::metadata::{AsciiMetadataValue, MetadataMap};
use tonic::{Code, Extensions, Request, Response, Status};
use tonic_prost::ProstCodec;

use crate::client::kv;
use crate::{Client, ClientError};

/// The attempts of one transaction.
struct Attempts<'a> {
    txn: &'a TxnRequest,
    metadata: MetadataMap,
    /// Whether an attempt at [`TXN_PATH`] may have been executed.
    is_in_doubt: AtomicBool,
    /// Whether an attempt at etcd's path may have been executed.
    is_unprotected: AtomicBool,
}

/// Executes the transaction with this serial number of a session.
///
/// [`ClientError::Refused`] is the transaction's final result. Any other rejection of a retry is
/// reported as [`ClientError::NoResponse`], because an earlier attempt may have been executed.
pub(crate) async fn txn(
    client: &Client,
    session: i64,
    serial: u64,
    txn: &TxnRequest,
) -> Result<TxnResponse, ClientError> {
    let mut metadata = MetadataMap::new();
    let session = AsciiMetadataValue::try_from(format!("{session:x}")).expect("digits are text");
    metadata.insert(SESSION, session);
    metadata.insert(SERIAL, serial.into());
    // A session has one write in flight.
    metadata.insert(WINDOW, 1.into());
    let attempts =
        Attempts { txn, metadata, is_in_doubt: false.into(), is_unprotected: false.into() };
    let may_resend = |_: &Status| !attempts.is_unprotected.load(Relaxed);
    match client.call_while(may_resend, client.attempt_timeout, |it| attempts.send(it)).await {
        Err(ClientError::Refused(status))
            if attempts.is_in_doubt.load(Relaxed) && !covers_all_attempts(&status) =>
        {
            Err(ClientError::NoResponse(status))
        }
        result => result,
    }
}

impl Attempts<'_> {
    /// Makes one attempt. The future may be dropped at any point, so a flag is set before a call.
    async fn send(&self, connection: Connection) -> Result<Response<TxnResponse>, Status> {
        let was_in_doubt = self.is_in_doubt.swap(true, Relaxed);
        let result = self.send_protected(connection.clone()).await;
        self.is_in_doubt.store(was_in_doubt || may_have_had_effect(&result), Relaxed);
        if !result.as_ref().is_err_and(|status| status.code() == Code::Unimplemented) {
            return result;
        }
        if was_in_doubt {
            return Err(Status::unavailable("the server would execute a retry again"));
        }
        self.is_unprotected.store(true, Relaxed);
        let result = kv(connection).txn(self.request()).await;
        self.is_unprotected.store(may_have_had_effect(&result), Relaxed);
        result
    }

    async fn send_protected(
        &self,
        connection: Connection,
    ) -> Result<Response<TxnResponse>, Status> {
        let mut grpc = Grpc::new(connection).max_decoding_message_size(usize::MAX);
        grpc.ready().await.map_err(|error| Status::from_error(error.into()))?;
        grpc.unary(self.request(), PathAndQuery::from_static(TXN_PATH), ProstCodec::default()).await
    }

    fn request(&self) -> Request<TxnRequest> {
        Request::from_parts(self.metadata.clone(), Extensions::new(), self.txn.clone())
    }
}

/// Whether an attempt was executed, or has ended without the server's verdict.
fn may_have_had_effect<T>(result: &Result<T, Status>) -> bool {
    result.as_ref().err().is_none_or(|status| is_transient(status) && !had_no_effect(status))
}

/// Whether the error of a retry also applies to the earlier attempts: it is the write's stored
/// result, or the session is gone. An error for lack of space or of permissions does not.
fn covers_all_attempts(status: &Status) -> bool {
    status.metadata().contains_key(EXECUTION)
        || SessionError::from_status(status) == Some(SessionError::NotFound)
}
