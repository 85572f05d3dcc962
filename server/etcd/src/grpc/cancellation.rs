//! Cancels a call at its deadline (`grpc-timeout`), and a stream that requires a leader when this
//! member has lost its leader. With `Draining::All`, an unfit member also cancels other streams.

use std::convert::Infallible;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::{Bytes, HttpBody};
use axum::http::{HeaderMap, HeaderName, HeaderValue, Request, Response};
use http_body::Frame;
use tenure_api::ApiError;
use tenure_service::{Draining, Fitness};
use tokio::time::{Instant, Sleep, sleep_until, timeout, timeout_at};
use tonic::body::Body;
use tonic::{Status, Streaming};

use crate::grpc::framing::Messages;
use crate::methods::{WATCH_STREAM, is_leader_stream};

const GRPC_TIMEOUT: HeaderName = HeaderName::from_static("grpc-timeout");
const HAS_LEADER: HeaderName = HeaderName::from_static("hasleader");
/// Maximum number of digits in a `grpc-timeout` value.
const MAX_DIGITS: usize = 8;
/// Maximum time for which the refusal of a stream waits for the stream's first message.
const FIRST_MESSAGE_TIMEOUT: Duration = Duration::from_millis(250);

/// Whether the client wants a call to fail with [`ApiError::NoLeader`] if there is no leader.
pub(crate) fn requires_leader(headers: &HeaderMap) -> bool {
    headers.get(HAS_LEADER).is_some_and(|value| value == "true")
}

/// Responds with `status` to a call that is not executed.
///
/// A stream is refused only after its first message. If Python's `grpc.aio` fails to send that
/// message, it reports `INTERNAL` instead of the status, and the application does not resume the
/// stream (`findings/grpc-aio-loses-early-stream-status.sh`).
pub(crate) async fn refuse(
    request: Request<impl HttpBody>,
    status: Status,
) -> Result<Response<Body>, Infallible> {
    if is_leader_stream(request.uri().path()) {
        let mut body = pin!(request.into_body());
        let _ = timeout(FIRST_MESSAGE_TIMEOUT, poll_fn(|cx| body.as_mut().poll_frame(cx))).await;
    }
    Ok(status.into_http())
}

/// Like [`refuse`], for the handler of a stream. Returns `status`.
pub(crate) async fn refuse_stream<T>(mut requests: Streaming<T>, status: Status) -> Status {
    let _ = timeout(FIRST_MESSAGE_TIMEOUT, requests.message()).await;
    status
}

/// The conditions under which a call is cancelled: a deadline, the loss of the leader, or both.
pub(crate) struct Cancellation {
    pub(crate) deadline: Option<Instant>,
    stream_end: Option<StreamEnd>,
}

/// The conditions under which a member that cannot serve ends a stream.
struct StreamEnd {
    fitness: Fitness,
    requires_leader: bool,
    ends_by_draining: bool,
}

impl StreamEnd {
    /// The error of the stream. Clients resume after any `Unavailable` but `NoLeader`.
    fn error(&self) -> ApiError {
        if self.requires_leader { ApiError::NoLeader } else { ApiError::Draining }
    }

    async fn occurs(self) -> ApiError {
        if self.ends_by_draining {
            self.fitness.streams_end().await;
        } else {
            self.fitness.leader_lost().await;
        }
        self.error()
    }
}

impl Cancellation {
    /// Returns the conditions for a call of the method at `path`, or `None` if it has none.
    ///
    /// Fails if `grpc-timeout` is malformed, or if the call is a stream that would end at once.
    pub(crate) fn new(
        headers: &HeaderMap,
        path: &str,
        fitness: &Fitness,
    ) -> Result<Option<Cancellation>, Status> {
        let malformed = |text| Status::internal(format!("malformed grpc-timeout: {text:?}"));
        let timeout =
            headers.get(GRPC_TIMEOUT).map(|text| parse(text).ok_or_else(|| malformed(text)));
        let deadline = timeout.transpose()?.and_then(|timeout| Instant::now().checked_add(timeout));
        let requires_leader = requires_leader(headers);
        let ends_by_draining = fitness.draining() == Draining::All && is_leader_stream(path);
        let mut stream_end = (requires_leader || ends_by_draining).then(|| StreamEnd {
            fitness: fitness.clone(),
            requires_leader,
            ends_by_draining,
        });
        if let Some(end) = stream_end.as_ref().filter(|_| ends_by_draining && fitness.is_unfit()) {
            return Err(end.error().into());
        }
        // A watch stream ends itself, after it has reported the progress of its watches.
        stream_end.take_if(|_| ends_by_draining && path == WATCH_STREAM);
        Ok((deadline.is_some() || stream_end.is_some())
            .then_some(Cancellation { deadline, stream_end }))
    }

    /// Awaits a response until the call's deadline, and wraps its body so that the deadline or the
    /// loss of the leader can also cancel the call while the body is sent.
    pub(crate) async fn apply(
        self,
        response: impl Future<Output = Response<Body>>,
    ) -> Response<Body> {
        let response = match self.deadline {
            None => Ok(response.await),
            Some(deadline) => timeout_at(deadline, response).await,
        };
        let Ok(response) = response else { return expired().into_http() };
        response.map(|body| {
            let messages = Messages::default();
            Body::new(Cancellable {
                body,
                cancellation: self,
                messages,
                timer: None,
                leader_lost: None,
            })
        })
    }
}

/// Returns the time for which the client of a new call waits, if it has a deadline.
pub(crate) fn call_timeout(headers: &HeaderMap) -> Option<Duration> {
    parse(headers.get(GRPC_TIMEOUT)?)
}

/// Returns the status that a Go server sends when a request's deadline has passed.
fn expired() -> Status {
    Status::deadline_exceeded("context deadline exceeded")
}

/// Parses a `grpc-timeout` value: at most eight digits, followed by a unit.
fn parse(text: &HeaderValue) -> Option<Duration> {
    let text = text.to_str().ok()?;
    let (digits, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    if digits.is_empty()
        || digits.len() > MAX_DIGITS
        || !digits.bytes().all(|digit| digit.is_ascii_digit())
    {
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

/// A response body that ends early when its call is cancelled.
struct Cancellable {
    body: Body,
    cancellation: Cancellation,
    messages: Messages,
    /// The timer for the deadline. Like `leader_lost`, it is created only when the body is first
    /// pending, so a response that is ready at once allocates neither.
    timer: Option<Pin<Box<Sleep>>>,
    leader_lost: Option<Pin<Box<dyn Future<Output = ApiError> + Send>>>,
}

impl Cancellable {
    fn poll_cancelled(&mut self, cx: &mut Context<'_>) -> Poll<Status> {
        if let Some(deadline) = self.cancellation.deadline {
            let timer = self.timer.get_or_insert_with(|| Box::pin(sleep_until(deadline)));
            if timer.as_mut().poll(cx).is_ready() {
                return Poll::Ready(expired());
            }
        }
        // Losing the leader does not interrupt a partly sent message: the client is waiting for the
        // rest.
        if self.messages.is_incomplete() {
            return Poll::Pending;
        }
        if let Some(end) = self.cancellation.stream_end.take() {
            self.leader_lost = Some(Box::pin(end.occurs()));
        }
        let Some(lost) = &mut self.leader_lost else { return Poll::Pending };
        lost.as_mut().poll(cx).map(Status::from)
    }

    /// Ends the body with `status`: as trailers between messages, or as a stream reset within a
    /// message.
    fn end(&mut self, mut status: Status) -> Result<Frame<Bytes>, Status> {
        self.body = Body::empty();
        if self.messages.is_incomplete() {
            // Trailers here would be a protocol error. Clients read a reset with CANCEL after their
            // deadline as DEADLINE_EXCEEDED; hyper takes the code from the error's source.
            status.set_source(Arc::new(h2::Error::from(h2::Reason::CANCEL)));
            return Err(status);
        }
        let mut trailers = HeaderMap::new();
        status.add_header(&mut trailers).expect("the status fits into headers");
        Ok(Frame::trailers(trailers))
    }
}

impl HttpBody for Cancellable {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let Poll::Ready(next) = Pin::new(&mut self.body).poll_frame(cx) else {
            return self.poll_cancelled(cx).map(|status| Some(self.end(status)));
        };
        if let Some(Ok(frame)) = &next
            && let Some(data) = frame.data_ref()
        {
            // A body that always has data is never pending, so the timer alone would miss the
            // deadline.
            if self.cancellation.deadline.is_some_and(|deadline| Instant::now() >= deadline) {
                return Poll::Ready(Some(self.end(expired())));
            }
            self.messages.begun_in(data);
        }
        Poll::Ready(next)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> http_body::SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use std::error::Error;
    use std::future::pending;

    use tenure_raft::NodeId;
    use tenure_runtime::Leadership;
    use tokio::sync::mpsc::{Sender, channel};
    use tokio::sync::watch;
    use tonic::Code;
    use tonic::codegen::tokio_stream::wrappers::ReceiverStream;

    use super::*;

    #[test]
    fn grpc_timeout_is_parsed_as_specified() {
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

    const GRACE_PERIOD: Duration = Duration::from_secs(3);

    fn leadership(leader: u64) -> Leadership {
        let mut leadership = Leadership::default();
        (leadership.leader_id, leadership.term.0) = (NodeId::new(leader), 1);
        leadership
    }

    /// Starts a call with the given header. Returns a sender that sets the leadership, a sender for
    /// the response's data, and the response body.
    async fn call(
        draining: Draining,
        name: HeaderName,
        value: &'static str,
    ) -> (watch::Sender<Leadership>, Sender<Result<Bytes, Status>>, Body) {
        let (leader, leadership) = watch::channel(leadership(1));
        let headers = HeaderMap::from_iter([(name, HeaderValue::from_static(value))]);
        let (fitness, detection) = Fitness::new(leadership, async {}, GRACE_PERIOD / 3, draining);
        tokio::spawn(detection);
        let cancellation = Cancellation::new(&headers, crate::methods::KEEP_ALIVE, &fitness);
        let (sender, data) = channel(4);
        let response =
            Response::new(Body::new(axum::body::Body::from_stream(ReceiverStream::new(data))));
        let response = cancellation
            .expect("it is valid")
            .expect("it asks for it")
            .apply(async { response })
            .await;
        (leader, sender, response.into_body())
    }

    async fn next(body: &mut Body) -> Result<Frame<Bytes>, Status> {
        poll_fn(|cx| Pin::new(&mut *body).poll_frame(cx)).await.expect("a frame")
    }

    async fn status(body: &mut Body) -> Status {
        let trailers = next(body).await.expect("no reset").into_trailers().expect("trailers");
        Status::from_header_map(&trailers).expect("a status")
    }

    #[tokio::test(start_paused = true)]
    async fn a_stream_is_refused_after_its_first_message_or_a_timeout() {
        for (sends, wait) in [(true, Duration::ZERO), (false, FIRST_MESSAGE_TIMEOUT)] {
            let (sender, data) = channel::<Result<Bytes, Status>>(1);
            let body = axum::body::Body::from_stream(ReceiverStream::new(data));
            let request =
                Request::post(crate::methods::KEEP_ALIVE).body(body).expect("it is valid");
            if sends {
                sender.try_send(Ok(vec![0; 5].into())).expect("within the limit");
            }
            let began = Instant::now();
            let Ok(response) = refuse(request, ApiError::Draining.into()).await;
            let status = Status::from_header_map(response.headers()).expect("a status");
            assert_eq!((status.code(), began.elapsed()), (Code::Unavailable, wait));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_ends_at_the_client_deadline() {
        let cancellation =
            Cancellation { deadline: Some(Instant::now() + GRACE_PERIOD), stream_end: None };
        let status = Status::from_header_map(cancellation.apply(pending()).await.headers())
            .expect("a status");
        assert_eq!(
            (status.code(), status.message()),
            (Code::DeadlineExceeded, "context deadline exceeded")
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_deadline_gives_trailers_between_messages_and_a_reset_within_one() {
        let (_leader, sender, mut body) = call(Draining::NewCalls, GRPC_TIMEOUT, "50m").await;
        sender.try_send(Ok(vec![0, 0, 0, 0, 1, 7].into())).expect("within the limit");
        assert!(next(&mut body).await.is_ok_and(|frame| frame.is_data()));
        assert_eq!(status(&mut body).await.code(), Code::DeadlineExceeded);

        let (_leader, sender, mut body) = call(Draining::NewCalls, GRPC_TIMEOUT, "50m").await;
        sender.try_send(Ok(vec![0, 0, 0, 0, 2, 7].into())).expect("within the limit");
        assert!(next(&mut body).await.is_ok_and(|frame| frame.is_data()));
        let error = next(&mut body).await.expect_err("a reset");
        let reason = error.source().and_then(|source| source.downcast_ref::<h2::Error>()?.reason());
        assert_eq!(reason, Some(h2::Reason::CANCEL));
    }

    #[tokio::test(start_paused = true)]
    async fn a_stream_survives_an_election_but_not_quorum_loss() {
        for (draining, value, error) in [
            (Draining::Off, "true", ApiError::NoLeader),
            (Draining::All, "true", ApiError::NoLeader),
            (Draining::All, "false", ApiError::Draining),
        ] {
            let (leader, _sender, mut body) = call(draining, HAS_LEADER, value).await;
            for (leader_id, time) in [(0, GRACE_PERIOD / 2), (2, GRACE_PERIOD * 10)] {
                leader.send_replace(leadership(leader_id));
                assert!(timeout(time, next(&mut body)).await.is_err());
            }
            leader.send_replace(leadership(0));
            assert_eq!(ApiError::from_message(status(&mut body).await.message()), Some(error));
        }
    }
}
