//! A client's own time limit: a request is given up when its time has passed. Nobody reads its answer any more, and
//! its resources would be held until the member's own limits.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::{Bytes, HttpBody};
use axum::http::{HeaderMap, HeaderName, HeaderValue, Response};
use http_body::Frame;
use tokio::time::{Instant, Sleep, sleep_until, timeout_at};
use tonic::Status;
use tonic::body::Body;

const GRPC_TIMEOUT: HeaderName = HeaderName::from_static("grpc-timeout");
/// The most digits allowed.
const MAX_DIGITS: usize = 8;

/// When the time of a request is over, if it has a limit.
pub(crate) fn of(headers: &HeaderMap) -> Result<Option<Instant>, Status> {
    let Some(text) = headers.get(GRPC_TIMEOUT) else { return Ok(None) };
    let timeout = parse(text).ok_or_else(|| Status::internal(format!("malformed grpc-timeout: {text:?}")))?;
    Ok(Instant::now().checked_add(timeout))
}

/// Wraps all services: enforces the time limit of a request.
pub(crate) async fn kept(until: Instant, answer: impl Future<Output = Response<Body>>) -> Response<Body> {
    match timeout_at(until, answer).await {
        Ok(response) => response.map(|body| Body::new(Limited { body, until, alarm: None, is_over: false })),
        Err(_) => expired().into_http(),
    }
}

/// The message of a server written in Go when the time of a request has passed.
fn expired() -> Status {
    Status::deadline_exceeded("context deadline exceeded")
}

/// At most eight digits and a unit.
fn parse(text: &HeaderValue) -> Option<Duration> {
    let text = text.to_str().ok()?;
    let (digits, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    if digits.is_empty() || digits.len() > MAX_DIGITS || !digits.bytes().all(|digit| digit.is_ascii_digit()) {
        return None;
    }
    let number: u64 = digits.parse().ok()?;
    match unit {
        "H" => Some(Duration::from_hours(number)),
        "M" => Some(Duration::from_mins(number)),
        "S" => Some(Duration::from_secs(number)),
        "m" => Some(Duration::from_millis(number)),
        "u" => Some(Duration::from_micros(number)),
        "n" => Some(Duration::from_nanos(number)),
        _ => None,
    }
}

/// The body of an answer, which ends with that status when the time has passed and it is not complete.
struct Limited {
    body: Body,
    until: Instant,
    /// Set when the body has to be waited for; an answer that is ready at once never needs it.
    alarm: Option<Pin<Box<Sleep>>>,
    is_over: bool,
}

impl HttpBody for Limited {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if self.is_over {
            return Poll::Ready(None);
        }
        let until = self.until;
        match Pin::new(&mut self.body).poll_frame(cx) {
            // An endless body that always has more data would never be waited for.
            Poll::Ready(Some(Ok(frame))) if frame.is_data() && Instant::now() >= until => {}
            ready @ Poll::Ready(_) => return ready,
            Poll::Pending => {
                let alarm = self.alarm.get_or_insert_with(|| Box::pin(sleep_until(until)));
                if alarm.as_mut().poll(cx).is_pending() {
                    return Poll::Pending;
                }
            }
        }
        self.is_over = true;
        // The rest of it is not produced any more.
        self.body = Body::empty();
        let mut trailers = HeaderMap::new();
        expired().add_header(&mut trailers).expect("the status fits into headers");
        Poll::Ready(Some(Ok(Frame::trailers(trailers))))
    }

    fn is_end_stream(&self) -> bool {
        self.is_over || self.body.is_end_stream()
    }

    fn size_hint(&self) -> http_body::SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use tonic::Code;

    use super::*;

    #[test]
    fn a_timeout_is_read_as_the_protocol_has_it() {
        let parse = |text: &'static str| parse(&HeaderValue::from_static(text));
        assert_eq!(parse("7H"), Some(Duration::from_hours(7)));
        assert_eq!(parse("2M"), Some(Duration::from_mins(2)));
        assert_eq!(parse("99999999S"), Some(Duration::from_secs(99_999_999)));
        assert_eq!(parse("50m"), Some(Duration::from_millis(50)));
        assert_eq!(parse("0u"), Some(Duration::ZERO));
        assert_eq!(parse("3n"), Some(Duration::from_nanos(3)));
        for text in ["", "5", "S", "123456789S", "-1S", "1.5S", "5s", "5 S"] {
            assert_eq!(parse(text), None, "{text}");
        }
    }

    /// What a client with a limit of 50 ms receives when `next` produces the body.
    async fn answer(next: impl Future<Output = Response<Body>>) -> Response<Body> {
        let headers = HeaderMap::from_iter([(GRPC_TIMEOUT, HeaderValue::from_static("50m"))]);
        kept(of(&headers).expect("it is well formed").expect("a limit"), next).await
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_waits_no_longer_than_its_client() {
        let response = answer(std::future::pending()).await;
        let status = Status::from_header_map(response.headers()).expect("a status");
        assert_eq!((status.code(), status.message()), (Code::DeadlineExceeded, "context deadline exceeded"));

        let mut body = answer(async { Response::new(Body::new(NeverEnds)) }).await.into_body();
        let frame = std::future::poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await;
        let trailers = frame.expect("a frame").expect("no error").into_trailers().expect("trailers");
        assert_eq!(Status::from_header_map(&trailers).expect("a status").code(), Code::DeadlineExceeded);
        assert!(std::future::poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await.is_none());

        let at_once = async { Response::new(Body::new("done".to_owned())) };
        let mut body = answer(at_once).await.into_body();
        let frame = std::future::poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await;
        assert_eq!(frame.expect("a frame").expect("no error").into_data().expect("data"), "done");
    }

    struct NeverEnds;

    impl HttpBody for NeverEnds {
        type Data = Bytes;
        type Error = Status;

        fn poll_frame(
            self: Pin<&mut Self>,
            _: &mut Context<'_>,
        ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
            Poll::Pending
        }
    }
}
