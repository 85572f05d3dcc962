//! Which user a request comes from: the token in its metadata, or else the client's certificate.
//!
//! A client decides how long its request takes to arrive, and how long a stream stays open. So the check of the
//! headers only rejects unauthenticated clients cheaply. It is repeated when the request has arrived, and for each
//! request of a stream.

use std::sync::Arc;

use axum::http::{HeaderMap, HeaderName, HeaderValue, header};
use tenure_api::ApiError;
use tenure_api::pb::etcdserverpb::watch_server::SERVICE_NAME as WATCH;
use tenure_kv::ReadPoint;
use tenure_store::{Caller, Proof, Rejection, Users};
use tonic::{Request, Status};

use crate::auth::jwt::Jwt;
use crate::auth::ready::{self, AuthReadiness};
use crate::auth::rules::{Rule, rule};
use crate::auth::tokens::{Issued, Token, is_signed};
use crate::convert::rejected;
use crate::grpc::compat;
use crate::member::handle::Handle;
use crate::services::concurrency::as_etcd;

/// The common name in the client's certificate, as an extension of its requests.
#[derive(Clone)]
pub(crate) struct CommonName(pub(crate) Arc<str>);

/// What a client has presented with a call.
pub(crate) struct Credentials {
    token: Option<HeaderValue>,
    common_name: Option<Arc<str>>,
}

impl Credentials {
    pub(crate) fn new(headers: &HeaderMap, common_name: Option<Arc<str>>) -> Credentials {
        Credentials { token: token(headers).cloned(), common_name }
    }

    /// Those of a request that a handler has received.
    pub(crate) fn of<T>(request: &Request<T>) -> Credentials {
        let common_name = request.extensions().get::<CommonName>().map(|name| name.0.clone());
        Credentials::new(request.metadata().as_ref(), common_name)
    }

    /// The caller that they identify now. Fails if the token is invalid or has expired.
    pub(crate) async fn caller(&self, handle: &Handle) -> Result<Option<Caller>, ApiError> {
        let Some(text) = &self.token else {
            let name = self.common_name.as_deref().filter(|_| handle.shared.users.borrow().is_enabled());
            return Ok(name.map(|name| Caller::User { name: name.to_owned(), proof: Proof::Certificate }));
        };
        let text = text.to_str().map_err(|_| ApiError::InvalidAuthToken)?;
        let text = text.strip_prefix("Bearer ").unwrap_or(text);
        match &handle.shared.jwt {
            Some(jwt) => by_jwt(handle, jwt, text).await,
            None => by_own_token(handle, text).await,
        }
    }
}

fn token(headers: &HeaderMap) -> Option<&HeaderValue> {
    const TOKEN: HeaderName = HeaderName::from_static("token");
    headers.get(TOKEN).or_else(|| headers.get(header::AUTHORIZATION))
}

/// Whether there is nobody to identify: users are known to be disabled, and no token says that they may be enabled by now.
pub(crate) fn is_anybody(handle: &Handle, headers: &HeaderMap) -> bool {
    *handle.shared.auth_readiness.borrow() == AuthReadiness::Yes
        && !handle.shared.users.borrow().is_enabled()
        && token(headers).is_none()
}

/// The caller of a gRPC call, if it has shown a token. Refuses a call that its caller may not make, whatever the request says.
pub(crate) async fn identify(
    handle: &Handle,
    path: &str,
    credentials: &Credentials,
) -> Result<Option<Caller>, Status> {
    let Some((service, method)) = compat::service_and_method(path) else { return Ok(None) };
    let rule = rule(service, method);
    // etcd's Go client sends its expired token with the Authenticate call that is to replace it.
    if rule == Rule::Nobody {
        return Ok(None);
    }
    let identified = async {
        ready::wait(handle, method).await?;
        let caller = credentials.caller(handle).await?;
        // An anonymous call is refused before its request is read. (A watch is created first, and then cancelled.)
        let is_left_to_handler = rule == Rule::Request && (caller.is_some() || service == WATCH);
        if is_left_to_handler || !handle.shared.users.borrow().is_enabled() {
            return Ok(caller);
        }
        let judge = |users: &Users| users.permit(caller.as_ref(), rule == Rule::Root);
        let mut permitted = judge(&handle.shared.users.borrow());
        // This member may not know the latest changes of users.
        if permitted.is_err()
            && let Ok(ReadPoint { state, .. }) = handle.read().await
        {
            permitted = judge(state.users());
        }
        permitted.map_err(|why| rejected(Rejection::User(why)))?;
        Ok(caller)
    };
    // The services that etcd runs as clients of itself lose the code of an error.
    let is_of_claims = service.starts_with("v3lockpb.") || service.starts_with("v3electionpb.");
    identified.await.map_err(|status| if is_of_claims { as_etcd(status) } else { status })
}

/// The caller of a token that was signed with a key of the members.
async fn by_jwt(handle: &Handle, jwt: &Jwt, text: &str) -> Result<Option<Caller>, ApiError> {
    let claims = jwt.check(text);
    let (is_enabled, revision) = {
        let users = handle.shared.users.borrow();
        (users.is_enabled(), users.revision())
    };
    if !is_enabled {
        // This member may not know yet that users were enabled.
        let is_behind = claims.as_ref().is_some_and(|claims| claims.revision >= revision);
        if !is_behind || !handle.read().await?.state.users().is_enabled() {
            return Ok(None);
        }
    }
    let Some(claims) = claims else {
        // This member may not know yet that users were disabled.
        let is_enabled = handle.read().await?.state.users().is_enabled();
        return if is_enabled { Err(ApiError::InvalidAuthToken) } else { Ok(None) };
    };
    Ok(Some(Caller::User { name: claims.name, proof: Proof::AuthRevision(claims.revision) }))
}

/// The caller of a token that was signed with the secret in the state.
async fn by_own_token(handle: &Handle, text: &str) -> Result<Option<Caller>, ApiError> {
    let token = Token::parse(text);
    let (is_enabled, changes, secret) = {
        let users = handle.shared.users.borrow();
        (users.is_enabled(), users.changes(), users.secret().clone())
    };
    // This member may not know yet that users were enabled.
    let is_behind = token.as_ref().is_some_and(|token| token.changes > changes);
    if !is_enabled && !is_behind {
        return Ok(None);
    }
    if let Some(caller) = handle.shared.tokens.recall(text, &secret) {
        return Ok(Some(caller));
    }
    let token = token.ok_or(ApiError::InvalidAuthToken)?;
    let now = handle.read().await?;
    let users = now.state.users();
    if !users.is_enabled() {
        return Ok(None);
    }
    let is_expired = token.issued.age(Issued::at(&now)) > handle.shared.tokens.idle_time();
    let caller = token.caller();
    if !is_signed(text, users.secret()) || is_expired || users.permit(Some(&caller), false).is_err() {
        return Err(ApiError::InvalidAuthToken);
    }
    handle.shared.tokens.accept(text, users.secret(), &caller);
    Ok(Some(caller))
}
