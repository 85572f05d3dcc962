//! Adapts [`Service`] to gRPC: errors become statuses, and responses get etcd's header.

use std::sync::Arc;

use axum::http::{HeaderMap, HeaderName};
use futures_util::FutureExt;
use tenure_api::ApiError;
use tenure_api::pb::etcdserverpb as pb;
use tenure_kv::{Once, ReadPoint};
use tenure_replica::Identity;
use tenure_service::{RequestContext, Service};
use tenure_store::{Access, Execution, Operation, Snapshot};
use tonic::{Request, Status};

use crate::auth::Credentials;
use crate::convert::{Responder, to_status};
use crate::grpc::cancellation::requires_leader;
use crate::metrics::Metrics;

/// The service in the context of one request, with the metrics. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Handle {
    pub(crate) service: Service,
    pub(crate) metrics: Arc<Metrics>,
    /// The common name in the client's certificate, if certificates identify users.
    pub(crate) common_name: Option<Arc<str>>,
}

/// The result of a request that was executed.
pub(crate) struct Executed<T> {
    pub(crate) response: T,
    /// The store's revision after the request.
    pub(crate) revision: i64,
    pub(crate) responder: Responder,
    /// The way in which an exactly-once write has got its result.
    pub(crate) execution: Option<Execution>,
}

impl<T> Executed<T> {
    /// Returns the header for the response.
    pub(crate) fn header(&self) -> pb::ResponseHeader {
        self.responder.header(self.revision)
    }
}

impl Handle {
    /// Returns a handle for a request on a connection whose certificate has `common_name`.
    pub(crate) fn for_request(
        &self,
        context: RequestContext,
        common_name: Option<Arc<str>>,
    ) -> Handle {
        Handle {
            service: self.service.with_context(context),
            metrics: self.metrics.clone(),
            common_name,
        }
    }

    /// Returns the credentials of the request that has these headers.
    pub(crate) fn credentials(&self, headers: &HeaderMap) -> Credentials {
        Credentials::new(headers, self.common_name.clone())
    }

    /// Returns the same handle without the record, for a stream whose messages have their own.
    pub(crate) fn unrecorded(&self) -> Handle {
        let mut handle = self.clone();
        handle.service.context_mut().recording = None;
        handle
    }

    pub(crate) fn permit(&self, state: &Snapshot, access: Access<'_>) -> Result<(), Status> {
        self.service.permit(state, access).map_err(to_status)
    }

    /// Returns this member's current state, after checking in that state that the caller has the
    /// role `root`. On the leader it includes all acknowledged writes, which backup tools expect.
    pub(crate) async fn state_for_root(&self) -> Result<(Snapshot, Responder), Status> {
        self.service.await_announced().await;
        let (state, responder) = self.state().await?;
        self.permit(&state, Access::Root)?;
        Ok((state, responder))
    }

    pub(crate) async fn execute<R: Operation>(
        &self,
        request: R,
        size_bytes: usize,
    ) -> Result<Executed<R::Output>, Status> {
        self.execute_once(request, size_bytes, None).await
    }

    /// Executes a request through the Raft log. With `once`, the request is executed exactly once
    /// even if it is retried.
    ///
    /// This is not an `async fn`, whose future would reserve space for the request throughout the
    /// call.
    pub(crate) fn execute_once<R: Operation>(
        &self,
        request: R,
        size_bytes: usize,
        once: Option<Once>,
    ) -> impl Future<Output = Result<Executed<R::Output>, Status>> {
        self.service.execute_once(request, size_bytes, once).map(|executed| {
            let tenure_service::Executed { response, revision, execution } =
                executed.map_err(to_status)?;
            Ok(Executed { response, revision, responder: self.responder_now(), execution })
        })
    }

    pub(crate) async fn read(&self) -> Result<ReadPoint, Status> {
        self.service.read().await.map_err(to_status)
    }

    /// Checks for a health probe that this member would serve a client's linearizable read.
    pub(crate) async fn probe_read(&self) -> Result<(), Status> {
        self.read().await?;
        if !self.service.knows_users() {
            return Err(Status::unavailable("the member is still starting"));
        }
        if self.service.awaits_auth() {
            return Err(Status::unavailable("authentication is not enabled yet"));
        }
        Ok(())
    }

    pub(crate) async fn state(&self) -> Result<(Snapshot, Responder), Status> {
        let (state, raft_term) = self.service.state().await.map_err(to_status)?;
        Ok((state, self.responder(raft_term)))
    }

    pub(crate) async fn status(&self) -> Result<tenure_kv::Status, Status> {
        self.service.status().await.map_err(to_status)
    }

    /// Returns a builder for responses whose headers have the given term.
    pub(crate) fn responder(&self, raft_term: u64) -> Responder {
        let Identity { cluster_id, member_id, .. } = self.service.identity();
        Responder { cluster_id, member_id: member_id.as_u64(), raft_term }
    }

    /// Returns a builder for responses whose headers have the current term.
    pub(crate) fn responder_now(&self) -> Responder {
        let raft_term = self.service.leadership().borrow().term.0;
        self.responder(raft_term)
    }

    /// Returns the header for a response at the given revision, in the current term.
    pub(crate) fn header(&self, revision: i64) -> pb::ResponseHeader {
        self.responder_now().header(revision)
    }

    /// Makes the checks that precede every call: that the client's metadata is valid, and that
    /// there is a leader if the client requires one.
    ///
    /// Unlike in etcd, a learner admits every call. Clients find learners in the member list, and
    /// many of them do not try another member after a refusal.
    pub(crate) fn admit<T>(&self, request: &Request<T>) -> Result<(), Status> {
        const API_VERSION: HeaderName = HeaderName::from_static("client-api-version");
        let headers: &HeaderMap = request.metadata().as_ref();
        if let Some(version) = headers.get(API_VERSION)
            && std::str::from_utf8(version.as_bytes()).is_err()
        {
            return Err(ApiError::InvalidClientApiVersion.into());
        }
        if requires_leader(headers) && !self.service.leadership().borrow().is_available() {
            return Err(ApiError::NoLeader.into());
        }
        Ok(())
    }
}
