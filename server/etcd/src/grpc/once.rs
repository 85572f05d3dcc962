//! Exactly-once writes: the idempotency key or the session in the metadata of a call, and the
//! confirmation in the metadata of its response.

use axum::http::{self, HeaderMap, HeaderName, HeaderValue, Uri};
use tenure_api::session::{
    EXECUTION, FIRST, IDEMPOTENCY_KEY, MAX_KEY_BYTES, REPLAY, SERIAL, SESSION, SessionError,
    TXN_PATH, WINDOW,
};
use tenure_kv::Once;
use tenure_store::{Execution, MAX_SESSION_WINDOW};
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Request, Response, Status};

const KEY_HEADER: HeaderName = HeaderName::from_static(IDEMPOTENCY_KEY);
const SESSION_HEADER: HeaderName = HeaderName::from_static(SESSION);
const SERIAL_HEADER: HeaderName = HeaderName::from_static(SERIAL);
const WINDOW_HEADER: HeaderName = HeaderName::from_static(WINDOW);

/// Returns the idempotency key or the serial number in a request's metadata, or `None` if it has
/// neither. Fails if the metadata is incomplete, malformed or ambiguous.
pub(crate) fn parse<T>(request: &Request<T>) -> Result<Option<Once>, SessionError> {
    let headers: &HeaderMap = request.metadata().as_ref();
    let has_session = headers.contains_key(SESSION_HEADER) || headers.contains_key(SERIAL_HEADER);
    if headers.contains_key(KEY_HEADER) {
        let key = sole(headers, KEY_HEADER).map(HeaderValue::as_bytes);
        let key = key.filter(|key| (1..=MAX_KEY_BYTES).contains(&key.len()) && !has_session);
        return key.map(|key| Some(Once::key(key))).ok_or(SessionError::InvalidKey);
    }
    has_session.then(|| parse_serial(headers).ok_or(SessionError::Invalid)).transpose()
}

fn parse_serial(headers: &HeaderMap) -> Option<Once> {
    let number = |name, radix| u64::from_str_radix(sole(headers, name)?.to_str().ok()?, radix).ok();
    let has_window = headers.contains_key(WINDOW_HEADER);
    let window = if has_window { number(WINDOW_HEADER, 10)? } else { MAX_SESSION_WINDOW };
    let (session, serial) = (number(SESSION_HEADER, 16)? as i64, number(SERIAL_HEADER, 10)?);
    let is_valid = serial > 0 && (1..=MAX_SESSION_WINDOW).contains(&window);
    is_valid.then_some(Once::Serial { session, serial, window })
}

/// Returns the value of a header, unless the header is missing or has different values.
fn sole(headers: &HeaderMap, name: HeaderName) -> Option<&HeaderValue> {
    let mut values = headers.get_all(name).into_iter();
    let first = values.next()?;
    values.all(|value| value == first).then_some(first)
}

/// Turns an exactly-once call of [`TXN_PATH`] into one of etcd's method. Without a key or a session
/// that path stays unknown, so that it never executes a retry twice.
pub(crate) fn resolve_path<B>(request: &mut http::Request<B>) {
    let is_once = |headers: &HeaderMap| {
        headers.contains_key(SESSION_HEADER) || headers.contains_key(KEY_HEADER)
    };
    if request.uri().path() == TXN_PATH && is_once(request.headers()) {
        *request.uri_mut() = Uri::from_static("/etcdserverpb.KV/Txn");
    }
}

/// Adds the way in which an exactly-once write has got its result to a response or an error.
pub(crate) fn confirm<T>(
    mut result: Result<Response<T>, Status>,
    execution: Option<Execution>,
) -> Result<Response<T>, Status> {
    if let Some(execution) = execution {
        mark(result.as_mut().map_or_else(Status::metadata_mut, Response::metadata_mut), execution);
    }
    result
}

pub(crate) fn mark(metadata: &mut MetadataMap, execution: Execution) {
    let value = match execution {
        Execution::First => FIRST,
        Execution::Replay => REPLAY,
    };
    metadata.insert(EXECUTION, MetadataValue::from_static(value));
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(headers: &[(&'static str, &str)]) -> Result<Option<Once>, SessionError> {
        let mut request = Request::new(());
        for (name, value) in headers {
            request.metadata_mut().append(*name, value.parse().expect("plain text"));
        }
        parse(&request)
    }

    #[test]
    fn session_metadata_requires_a_lease_and_a_serial_number() {
        assert_eq!(parsed(&[]), Ok(None));
        let serial = |window| Ok(Some(Once::Serial { session: 31, serial: 3, window }));
        assert_eq!(parsed(&[(SESSION, "1f"), (SERIAL, "3")]), serial(1_024));
        assert_eq!(parsed(&[(SESSION, "1f"), (SERIAL, "3"), (WINDOW, "1")]), serial(1));
        for headers in [
            &[(SESSION, "1f")][..],
            &[(SERIAL, "3")],
            &[(SESSION, "x"), (SERIAL, "3")],
            &[(SESSION, "1"), (SERIAL, "0")],
            &[(SESSION, "1"), (SERIAL, "1"), (SERIAL, "2")],
            &[(SESSION, "1"), (SERIAL, "1"), (WINDOW, "1025")],
        ] {
            assert_eq!(parsed(headers), Err(SessionError::Invalid), "{headers:?}");
        }
    }

    #[test]
    fn an_idempotency_key_must_be_unambiguous() {
        assert_eq!(parsed(&[(IDEMPOTENCY_KEY, "a"); 2]), Ok(Some(Once::key(b"a"))));
        let long = "k".repeat(MAX_KEY_BYTES + 1);
        assert!(parsed(&[(IDEMPOTENCY_KEY, &long[1..])]).is_ok());
        for headers in [
            &[(IDEMPOTENCY_KEY, "")][..],
            &[(IDEMPOTENCY_KEY, &long)],
            &[(IDEMPOTENCY_KEY, "a"), (IDEMPOTENCY_KEY, "b")],
            &[(IDEMPOTENCY_KEY, "a"), (SESSION, "1"), (SERIAL, "1")],
        ] {
            assert_eq!(parsed(headers), Err(SessionError::InvalidKey), "{headers:?}");
        }
    }
}
