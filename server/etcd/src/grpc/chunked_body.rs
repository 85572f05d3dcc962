//! Sends a large response message in chunks, as fast as the client reads them.
//!
//! tonic encodes a message as a whole. So a handler returns an empty message with a
//! [`LargeResponse`] as an extension, and [`unfold`], which wraps all services, replaces the body
//! with the chunks. The client receives the same bytes, under HTTP/2's flow control. If it stops
//! reading, its stream is reset after the stall timeout.

use std::pin::Pin;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::http::Response;
use bytes::Bytes;
use http_body::{Frame, SizeHint};
use tenure_service::admission::blocking_pool::BlockingPool;
use tenure_service::admission::response_stream::{self, ResponseStream, Source};
use tenure_service::admission::stall_timeout::MAX_STALL;
use tenure_service::{Error, RequestContext, Service};
use tonic::Status;
use tonic::body::Body;

use crate::convert::{Chunks, ReadValue, to_status};
use crate::grpc::unary::{ok_trailers, put_prefix};

/// The size of a chunk: much larger than a packet, but small enough to take little memory.
const CHUNK_BYTES: usize = 128 << 10;

/// A write-once cell for an encoded body that identical requests share. It is set to `None` if the
/// response cannot be shared.
pub(crate) type SharedBody = Arc<OnceLock<Option<Bytes>>>;

/// A response extension that carries a chunked body from a handler to [`unfold`].
#[derive(Clone)]
pub(crate) struct LargeResponse(Arc<Mutex<Option<LargeBody>>>);

impl LargeResponse {
    /// Creates a response whose chunks are encoded on the blocking pool, unless they are `shared`.
    pub(crate) fn new(
        service: &Service,
        chunks: Chunks,
        shared: Option<SharedBody>,
    ) -> LargeResponse {
        let values = service.values().clone();
        let message = Message::new(chunks, Box::new(move |value| values.read(value)), shared);
        let body = LargeBody::new(service.pool(), service.context(), message, MAX_STALL);
        LargeResponse(Arc::new(Mutex::new(Some(body))))
    }

    /// Returns an empty placeholder response that carries `self` as an extension. [`unfold`] later
    /// replaces its body with the real, chunked one.
    pub(crate) fn respond<T: Default>(self) -> tonic::Response<T> {
        let mut response = tonic::Response::new(T::default());
        response.extensions_mut().insert(self);
        response
    }
}

/// Replaces the body of a response with the body in its [`LargeResponse`] extension, if it has one.
pub(crate) fn unfold(mut response: Response<Body>) -> Response<Body> {
    if let Some(large) = response.extensions_mut().remove::<LargeResponse>()
        && let Some(body) = large.0.lock().unwrap_or_else(PoisonError::into_inner).take()
    {
        *response.body_mut() = Body::new(body);
    }
    response
}

/// The unsent remainder of a message, with the function that reads its values from disk.
struct Message {
    chunks: Chunks,
    read: ReadValue,
    /// The most memory that `chunks` has held. The start of a buffer is freed only with its end.
    peak_bytes: usize,
    /// The cell that the chunks are from. Its holders divide the charge for them.
    shared: Option<SharedBody>,
}

impl Message {
    fn new(chunks: Chunks, read: ReadValue, shared: Option<SharedBody>) -> Message {
        Message { peak_bytes: chunks.held_bytes(), chunks, read, shared }
    }
}

impl Source for Message {
    type Chunk = Bytes;

    fn next_chunk(&mut self) -> Result<Option<Bytes>, Error> {
        let chunk = self.chunks.next_chunk(CHUNK_BYTES, &self.read);
        self.peak_bytes = self.peak_bytes.max(self.chunks.held_bytes());
        chunk
    }

    fn held_bytes(&self) -> usize {
        match &self.shared {
            Some(shared) => self.peak_bytes / Arc::strong_count(shared),
            None => self.peak_bytes + CHUNK_BYTES,
        }
    }

    fn is_ready(&self) -> bool {
        self.chunks.is_encoded()
    }

    fn left_bytes(&self) -> usize {
        self.chunks.len()
    }
}

/// The kind of frame that a `LargeBody` yields next.
enum Next {
    /// gRPC's prefix, which contains the length of the message.
    Prefix,
    /// A chunk, or the trailers after the last one.
    Chunk,
    Nothing,
}

struct LargeBody {
    chunks: ResponseStream<Bytes>,
    next: Next,
    /// The number of bytes of the message that have not been sent yet.
    left_bytes: usize,
}

impl LargeBody {
    fn new(
        pool: &Arc<BlockingPool>,
        context: &RequestContext,
        message: Message,
        stall_timeout: Duration,
    ) -> LargeBody {
        let left_bytes = message.left_bytes();
        let chunks = response_stream::send(message, pool, context, stall_timeout);
        LargeBody { chunks, next: Next::Prefix, left_bytes }
    }

    fn poll_chunk(&mut self, context: &mut Context<'_>) -> Poll<Result<Bytes, Status>> {
        let chunk = ready!(self.chunks.poll_recv(context));
        // A closed channel means that the threads that encode the chunks have stopped.
        let chunk = chunk.unwrap_or(Err(Error::STOPPED)).map_err(to_status)?;
        self.left_bytes -= chunk.len();
        Poll::Ready(Ok(chunk))
    }
}

impl http_body::Body for LargeBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let (frame, next) = match self.next {
            Next::Prefix => {
                let mut prefix = Vec::new();
                put_prefix(self.left_bytes, &mut prefix);
                (Ok(Frame::data(prefix.into())), Next::Chunk)
            }
            Next::Chunk if self.left_bytes > 0 => match ready!(self.poll_chunk(context)) {
                Ok(chunk) => (Ok(Frame::data(chunk)), Next::Chunk),
                Err(status) => (Err(status), Next::Nothing),
            },
            Next::Chunk => (Ok(Frame::trailers(ok_trailers())), Next::Nothing),
            Next::Nothing => return Poll::Ready(None),
        };
        self.next = next;
        Poll::Ready(Some(frame))
    }

    fn is_end_stream(&self) -> bool {
        matches!(self.next, Next::Nothing)
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::default()
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use http_body::Body as _;
    use prost::Message as _;
    use tenure_service::admission::memory_budget::{Client, MemoryBudget};
    use tenure_store::{Command, PutRequest, RangeRequest, Selection, Store};

    use super::*;
    use crate::convert::Responder;

    const RESPONDER: Responder = Responder { cluster_id: 1, member_id: 2, raft_term: 3 };
    const SOON: Duration = Duration::from_millis(50);

    /// Returns the result of a range read: 1,000 key-value pairs, about one megabyte in total.
    fn selection() -> Selection {
        let mut store = Store::new();
        for number in 1..=1_000 {
            let key = format!("{number:08}").into();
            let put = PutRequest { key, value: vec![7; 1_000].into(), ..PutRequest::default() };
            assert!(store.apply(number, &Command::put(put)).result.is_ok());
        }
        let all =
            RangeRequest { key: "0".into(), range_end: "1".into(), ..RangeRequest::default() };
        store.snapshot().select(&all).expect("the latest revision")
    }

    fn body(
        pool: &Arc<BlockingPool>,
        context: &RequestContext,
        stall_timeout: Duration,
    ) -> LargeBody {
        let chunks = Chunks::range(RESPONDER, selection()).expect("it is short enough");
        let read = Box::new(|_: &_| unreachable!("all values are in memory"));
        LargeBody::new(pool, context, Message::new(chunks, read, None), stall_timeout)
    }

    async fn frame(body: &mut LargeBody) -> Option<Result<Frame<Bytes>, Status>> {
        poll_fn(|context| Pin::new(&mut *body).poll_frame(context)).await
    }

    #[tokio::test]
    async fn frames_form_one_grpc_message_followed_by_trailers() {
        let pool = BlockingPool::start().expect("threads");
        let mut body = body(&pool, &RequestContext::default(), MAX_STALL);
        let mut data = Vec::new();
        let mut frames = 0;
        let mut trailers = None;
        while let Some(next) = frame(&mut body).await {
            match next.expect("no error").into_data() {
                Ok(chunk) => {
                    assert!(chunk.len() < 2 * CHUNK_BYTES);
                    data.extend_from_slice(&chunk);
                    frames += 1;
                }
                Err(last) => trailers = last.into_trailers().ok(),
            }
        }
        let message = RESPONDER.range(selection().into_response()).encode_to_vec();
        let length = u32::try_from(message.len()).expect("a megabyte").to_be_bytes();
        assert_eq!(data[..5], [&[0], &length[..]].concat());
        assert!(data[5..] == message, "the same bytes as in one chunk");
        assert!(frames > 5);
        assert_eq!(
            trailers.expect("an end").get("grpc-status").map(axum::http::HeaderValue::as_bytes),
            Some(&b"0"[..])
        );
        assert!(body.is_end_stream());
    }

    fn client() -> Arc<Client> {
        Arc::new(MemoryBudget::new(0)).client(None)
    }

    async fn until_released(client: &Client) {
        while client.reserved() > 0 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    #[tokio::test]
    async fn unread_response_times_out_and_releases_its_memory() {
        let pool = BlockingPool::start().expect("threads");
        let client = client();
        let mut body = body(&pool, &RequestContext::new(client.clone()), SOON);
        assert!(frame(&mut body).await.is_some_and(|prefix| prefix.is_ok()));
        assert!(frame(&mut body).await.is_some_and(|chunk| chunk.is_ok()));
        assert!(client.reserved() >= CHUNK_BYTES);
        until_released(&client).await;
        assert!(frame(&mut body).await.is_some_and(|made_before| made_before.is_ok()));
        let late =
            frame(&mut body).await.expect("an end").map(drop).map_err(|status| status.code());
        assert_eq!(late, Err(tonic::Code::DeadlineExceeded));
        assert!(frame(&mut body).await.is_none());
    }

    #[tokio::test]
    async fn unread_responses_block_no_other_and_release_their_memory_when_cancelled() {
        let pool = BlockingPool::start().expect("threads");
        let client = client();
        let context = RequestContext::new(client.clone());
        let mut unread = Vec::new();
        for _ in 0..100 {
            let mut body = body(&pool, &context, MAX_STALL);
            assert!(frame(&mut body).await.is_some_and(|prefix| prefix.is_ok()));
            assert!(frame(&mut body).await.is_some_and(|chunk| chunk.is_ok()));
            unread.push(body);
        }
        assert!(client.reserved() >= 100 * CHUNK_BYTES);
        drop(unread);
        until_released(&client).await;
    }
}
