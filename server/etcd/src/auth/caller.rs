//! Identifies the user of a request: by the token in its metadata, or else by the client's
//! certificate.
//!
//! A client decides how long its request takes to arrive, and how long a stream stays open, so its
//! credentials may expire in the meantime. The check of the headers therefore only rejects
//! unauthenticated clients cheaply. It is repeated when the request has arrived, and for each
//! request of a stream.

use std::sync::Arc;

use axum::http::{HeaderMap, HeaderName, HeaderValue, header};
use tenure_kv::ReadPoint;
use tenure_service::{Error, Service};
use tenure_store::{Caller, Proof, Rejection, Users};
use tonic::Status;

use crate::auth::ready;
use crate::convert::{as_etcd, rejected, to_status};
use crate::grpc::compat;
use crate::methods::{Method, Rule, WATCH, is_for_recovery};

/// The token and the certificate name that a client has presented with a call.
pub(crate) struct Credentials {
    token: Option<HeaderValue>,
    common_name: Option<Arc<str>>,
}

impl Credentials {
    pub(crate) fn new(headers: &HeaderMap, common_name: Option<Arc<str>>) -> Credentials {
        // As in etcd: a gRPC gateway marks the calls that it forwards, so that its clients are not
        // authenticated by the gateway's own certificate.
        let is_from_gateway = headers.contains_key("grpcgateway-accept");
        let common_name = if is_from_gateway { None } else { common_name };
        Credentials { token: token(headers).cloned(), common_name }
    }

    /// Returns the user whom the certificate names. A call keeps that user even while
    /// authentication is disabled, because it may be enabled by the time the call is executed.
    pub(crate) fn certificate_user(&self) -> Option<Caller> {
        let name = self.common_name.as_deref()?.to_owned();
        Some(Caller::User { name, proof: Proof::Certificate })
    }

    /// Returns the caller that these credentials identify at present, or `None` for an anonymous
    /// caller. Fails if the token is invalid or has expired.
    pub(crate) async fn caller(&self, service: &Service) -> Result<Option<Caller>, Error> {
        let Some(text) = &self.token else { return Ok(self.certificate_user()) };
        let text = text.to_str().map_err(|_| Error::INVALID_TOKEN)?;
        let text = text.strip_prefix("Bearer ").unwrap_or(text);
        service.caller_of_token(text).await
    }

    /// Returns a handle to the service that acts for the caller whom these credentials identify.
    pub(crate) async fn apply_to(&self, service: &Service) -> Result<Service, Error> {
        Ok(service.with_caller(self.caller(service).await?))
    }
}

fn token(headers: &HeaderMap) -> Option<&HeaderValue> {
    const TOKEN: HeaderName = HeaderName::from_static("token");
    headers.get(TOKEN).or_else(|| headers.get(header::AUTHORIZATION))
}

/// Whether a call can skip authentication: authentication is known to be disabled, and the call has
/// no token. A token would suggest that authentication was enabled and this member lags behind.
pub(crate) fn is_anybody(service: &Service, headers: &HeaderMap) -> bool {
    service.knows_users()
        && !service.is_auth_enabled()
        && token(headers).is_none()
        && !service.requires_auth()
}

/// Identifies the caller of a gRPC call, and checks that the caller may use the method at `path`.
///
/// The caller becomes that of `service`, unless the method needs no authentication. Fails if
/// the caller may not use the method at all; checks that depend on the request are left to the
/// handler.
pub(crate) async fn identify(
    service: &mut Service,
    path: &str,
    credentials: &Credentials,
) -> Result<(), Status> {
    let Some((name, _)) = compat::service_and_method(path) else { return Ok(()) };
    let &Method { rule, kind, .. } = Method::at(path);
    // etcd's Go client sends its expired token with the Authenticate call that is to replace it.
    if rule == Rule::Nobody {
        service.context_mut().set_caller(None);
        // A client that is told that authentication is disabled goes on without a token.
        if name == "etcdserverpb.Auth" {
            ready::wait_for_required_auth(service).await?;
        }
        return Ok(());
    }
    service.context_mut().accepts_local_login = is_for_recovery(path);
    let identified = async {
        ready::wait(service, kind).await?;
        ready::wait_for_required_auth(service).await?;
        let caller = match credentials.caller(service).await {
            // As in etcd, the stream opens and each watch is cancelled: only then does jetcd
            // authenticate again and retry.
            Err(error) if name == WATCH && error == Error::INVALID_TOKEN => None,
            caller => caller.map_err(to_status)?,
        };
        service.context_mut().set_caller(caller);
        let caller = service.caller();
        // An anonymous call is rejected before its request is read. Watches are the exception:
        // their stream opens, and each watch is then cancelled.
        let is_left_to_handler = rule == Rule::Request && (caller.is_some() || name == WATCH);
        if is_left_to_handler || !service.is_auth_enabled() {
            return Ok(());
        }
        let checker = |users: &Users| users.permit(caller, rule == Rule::Root);
        let mut permitted = checker(&service.users().borrow());
        // This member may lack the latest changes to users and roles, so check again after a
        // linearizable read.
        if permitted.is_err()
            && let Ok(ReadPoint { state, .. }) = service.read().await
        {
            permitted = checker(state.users());
        }
        permitted.map_err(|why| rejected(Rejection::User(why)))
    };
    // etcd implements these two services as clients of itself, so their errors lose the code.
    let is_of_claims = name.starts_with("v3lockpb.") || name.starts_with("v3electionpb.");
    identified.await.map_err(|status| if is_of_claims { as_etcd(status) } else { status })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gateway_requests_ignore_the_certificate_common_name() {
        let mut headers = HeaderMap::new();
        assert!(Credentials::new(&headers, Some("root".into())).common_name.is_some());
        headers.insert("grpcgateway-accept", HeaderValue::from_static("*/*"));
        assert!(Credentials::new(&headers, Some("root".into())).common_name.is_none());
    }
}
