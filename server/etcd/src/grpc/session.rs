//! Exactly-once writes: parses the session and the serial number in the metadata of a call.

use axum::http::{HeaderMap, HeaderName, HeaderValue};
use tenure_api::session::{SERIAL, SESSION, SessionError};
use tenure_service::Serial;
use tonic::Request;

/// Returns the session and the serial number in a request's metadata, or `None` if it has neither.
/// Fails if one of them is missing or malformed.
pub(crate) fn serial<T>(request: &Request<T>) -> Result<Option<Serial>, SessionError> {
    let headers: &HeaderMap = request.metadata().as_ref();
    let session = headers.get(const { HeaderName::from_static(SESSION) });
    let serial = headers.get(const { HeaderName::from_static(SERIAL) });
    if session.is_none() && serial.is_none() {
        return Ok(None);
    }
    let text = |value: Option<&HeaderValue>| {
        value.and_then(|value| value.to_str().ok()).map(str::to_owned)
    };
    let session = text(session).and_then(|text| u64::from_str_radix(&text, 16).ok());
    let serial = text(serial).and_then(|text| text.parse().ok()).filter(|&serial| serial > 0);
    match (session, serial) {
        (Some(session), Some(serial)) => Ok(Some(Serial { session: session as i64, serial })),
        _ => Err(SessionError::Invalid),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn session_metadata_requires_a_lease_and_a_serial_number() {
        let serial = |session: Option<&str>, serial: Option<&str>| {
            let mut request = Request::new(());
            for (key, value) in [(SESSION, session), (SERIAL, serial)] {
                if let Some(value) = value {
                    request.metadata_mut().insert(key, value.parse().expect("plain text"));
                }
            }
            super::serial(&request)
        };
        assert_eq!(serial(None, None), Ok(None));
        assert_eq!(serial(Some("1f"), Some("3")), Ok(Some(Serial { session: 31, serial: 3 })));
        for (session, number) in
            [(Some("1f"), None), (None, Some("3")), (Some("x"), Some("3")), (Some("1"), Some("0"))]
        {
            assert_eq!(serial(session, number), Err(SessionError::Invalid));
        }
    }
}
