//! Which user a request comes from: the token in its metadata, or else the client's certificate.

use axum::http::{HeaderMap, HeaderName, HeaderValue, header};
use tenure_api::ApiError;
use tenure_api::pb::etcdserverpb::watch_server::SERVICE_NAME as WATCH;
use tenure_replica::ReadPoint;
use tenure_store::{Caller, Proof, Rejection, Users};
use tonic::Status;

use super::jwt::Jwt;
use super::known;
use super::rules::{Rule, rule};
use super::tokens::{Token, is_signed};
use crate::claims::as_etcd;
use crate::etcd::rejected;
use crate::grpc;
use crate::handle::Handle;

fn token(headers: &HeaderMap) -> Option<&HeaderValue> {
    const TOKEN: HeaderName = HeaderName::from_static("token");
    headers.get(TOKEN).or_else(|| headers.get(header::AUTHORIZATION))
}

/// Whether there is nobody to identify: users are known to be disabled, and no token says that they may be enabled by now.
pub(crate) fn is_anybody(handle: &Handle, headers: &HeaderMap) -> bool {
    *handle.shared.users_known.borrow()
        && !handle.shared.users.borrow().is_enabled()
        && token(headers).is_none()
}

/// The caller of a gRPC call, if it has shown a token. Refuses a call that its caller may not make, whatever the request says.
pub(crate) async fn identify(
    handle: &Handle,
    path: &str,
    headers: &HeaderMap,
    common_name: Option<&str>,
) -> Result<Option<Caller>, Status> {
    let Some((service, method)) = grpc::service_and_method(path) else { return Ok(None) };
    let identified = async {
        if !*handle.shared.users_known.borrow() && rule(service, method) != Rule::Nobody {
            known::wait(handle).await?;
        }
        let caller = caller(handle, headers, common_name).await?;
        if !handle.shared.users.borrow().is_enabled() {
            return Ok(caller);
        }
        let needs_root = match rule(service, method) {
            // A stranger is refused before its request is read. (A watch is created first, and then cancelled.)
            Rule::Request if caller.is_none() && service != WATCH => false,
            Rule::Nobody | Rule::Request => return Ok(caller),
            Rule::AnyUser => false,
            Rule::Root => true,
        };
        let judge = |users: &Users| users.permit(caller.as_ref(), needs_root);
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

async fn caller(
    handle: &Handle,
    headers: &HeaderMap,
    common_name: Option<&str>,
) -> Result<Option<Caller>, Status> {
    let Some(text) = token(headers) else {
        let common_name = common_name.filter(|_| handle.shared.users.borrow().is_enabled());
        let by_certificate = |name: &str| Caller::User { name: name.to_owned(), proof: Proof::Certificate };
        return Ok(common_name.map(by_certificate));
    };
    let text = text.to_str().map_err(|_| ApiError::InvalidAuthToken)?;
    let text = text.strip_prefix("Bearer ").unwrap_or(text);
    match &handle.shared.jwt {
        Some(jwt) => by_jwt(handle, jwt, text).await,
        None => by_own_token(handle, text).await,
    }
}

/// The caller of a token that was signed with a key of the members.
async fn by_jwt(handle: &Handle, jwt: &Jwt, text: &str) -> Result<Option<Caller>, Status> {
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
        return if is_enabled { Err(ApiError::InvalidAuthToken.into()) } else { Ok(None) };
    };
    Ok(Some(Caller::User { name: claims.name, proof: Proof::AuthRevision(claims.revision) }))
}

/// The caller of a token that was signed with the secret in the state.
async fn by_own_token(handle: &Handle, text: &str) -> Result<Option<Caller>, Status> {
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
    let ReadPoint { state, time, .. } = handle.read().await?;
    let users = state.users();
    if !users.is_enabled() {
        return Ok(None);
    }
    let age_us = time.0.saturating_sub(token.issued_us);
    if !is_signed(text, users.secret()) || u128::from(age_us) > handle.shared.tokens.idle_time().as_micros() {
        return Err(ApiError::InvalidAuthToken.into());
    }
    let caller = token.caller();
    users.permit(Some(&caller), false).map_err(|why| rejected(Rejection::User(why)))?;
    handle.shared.tokens.accept(text, users.secret(), &caller);
    Ok(Some(caller))
}
