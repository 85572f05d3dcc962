//! Limits the memory of requests that are arriving or in flight, and the pauses between their
//! chunks.
//!
//! tonic buffers a message until it is complete, and a client may send all but the last byte of any
//! number of messages. So the bytes read are charged to the client's budget until the response has
//! been sent ([`tenure_service::admission::memory_budget`]). A request is rejected if it exceeds
//! the budget, or if it stalls. (Backpressure is not an option: unread bytes would fill the
//! connection's flow-control window, and block the connection's other requests that are nearly
//! complete.)

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use axum::BoxError;
use axum::body::{Bytes, HttpBody};
use http_body::Frame;
use tenure_service::Error;
use tenure_service::admission::memory_budget::Reservation;
use tenure_service::admission::stall_timeout::MAX_STALL;
use tokio::time::{Sleep, sleep};
use tonic::Status;

use crate::convert::to_status;

/// The size of a gRPC message's prefix: the compression flag, and the length as four bytes,
/// big-endian.
pub(crate) const PREFIX_BYTES: usize = 5;
/// Maximum ratio of decompressed to compressed size with gzip.
const MAX_EXPANSION: usize = 1032;

/// The parser's position within the message that is arriving.
#[derive(Default)]
struct Message {
    prefix: [u8; PREFIX_BYTES],
    prefix_bytes: usize,
    missing_bytes: usize,
}

/// A request body that charges its bytes to the client's memory budget, and fails if it stalls.
pub(crate) struct Counted<B> {
    body: B,
    reserved: Arc<Reservation>,
    /// Maximum size of a message, in bytes. It caps the estimate of how much memory a compressed
    /// message needs once it is decompressed.
    max_message_bytes: usize,
    message: Message,
    /// The memory that the current message needs so far, in bytes.
    message_bytes: usize,
    /// The bytes reserved for this body: enough for its largest message so far. The reservation
    /// never shrinks, because that message or its buffer may still exist when the next message
    /// begins.
    reserved_bytes: usize,
    /// Whether the client may send any number of messages. Otherwise it has to end the request
    /// after the first message.
    is_stream: bool,
    /// Whether a message has begun to arrive.
    has_begun: bool,
    /// Whether at least one message has arrived completely.
    has_message: bool,
    /// The timer that fails the request if no data arrives for too long. Pauses between the
    /// messages of a streaming request are not limited.
    timer: Option<Pin<Box<Sleep>>>,
}

impl<B> Counted<B> {
    /// Wraps the body of a unary request, whose memory is charged to `reserved`.
    pub(crate) fn new(body: B, reserved: Arc<Reservation>, max_message_bytes: usize) -> Self {
        let message = Message::default();
        Counted {
            body,
            reserved,
            max_message_bytes,
            message,
            message_bytes: 0,
            reserved_bytes: 0,
            is_stream: false,
            has_begun: false,
            has_message: false,
            timer: None,
        }
    }

    /// Marks this body as a stream of requests.
    pub(crate) fn streaming(self) -> Self {
        Counted { is_stream: true, ..self }
    }

    fn count(&mut self, mut data: &[u8]) -> Result<(), Error> {
        // Once a unary request has its message, further bytes do not restart the stall timer.
        let is_complete = !self.is_stream && self.has_message;
        if !data.is_empty() && !is_complete {
            self.timer = None;
        }
        self.has_begun |= !data.is_empty();
        let message_bytes = &mut self.message_bytes;
        let mut largest_bytes = self.reserved_bytes;
        let Message { prefix, prefix_bytes, missing_bytes } = &mut self.message;
        while !data.is_empty() {
            if *prefix_bytes == PREFIX_BYTES {
                let bytes = data.len().min(*missing_bytes);
                *message_bytes += bytes;
                *missing_bytes -= bytes;
                data = &data[bytes..];
            } else {
                if *prefix_bytes == 0 {
                    *message_bytes = 0;
                }
                let bytes = data.len().min(PREFIX_BYTES - *prefix_bytes);
                prefix[*prefix_bytes..*prefix_bytes + bytes].copy_from_slice(&data[..bytes]);
                *prefix_bytes += bytes;
                data = &data[bytes..];
                if *prefix_bytes < PREFIX_BYTES {
                    continue;
                }
                let [compression, length @ ..] = *prefix;
                *missing_bytes = u32::from_be_bytes(length) as usize;
                if compression != 0 {
                    // Charge the largest size that the message can have once decompressed.
                    *message_bytes +=
                        missing_bytes.saturating_mul(MAX_EXPANSION).min(self.max_message_bytes);
                }
            }
            if *prefix_bytes == PREFIX_BYTES && *missing_bytes == 0 {
                *prefix_bytes = 0;
                self.has_message = true;
            }
            largest_bytes = largest_bytes.max(*message_bytes);
        }
        if largest_bytes > self.reserved_bytes {
            self.reserved.take(largest_bytes - self.reserved_bytes)?;
            self.reserved_bytes = largest_bytes;
        }
        Ok(())
    }

    fn is_amid_a_message(&self) -> bool {
        self.message.prefix_bytes > 0
    }
}

impl<B> HttpBody for Counted<B>
where
    B: HttpBody<Data = Bytes, Error: Into<BoxError>> + Unpin,
{
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        match Pin::new(&mut self.body).poll_frame(cx) {
            Poll::Ready(Some(Ok(frame))) => {
                let counted = frame.data_ref().map_or(Ok(()), |data| self.count(data));
                Poll::Ready(Some(counted.map(|()| frame).map_err(to_status)))
            }
            Poll::Ready(Some(Err(error))) => {
                Poll::Ready(Some(Err(Status::from_error(error.into()))))
            }
            Poll::Ready(None) => Poll::Ready(None),
            // Between two messages a stream may be idle for any time.
            Poll::Pending if self.is_stream && self.has_begun && !self.is_amid_a_message() => {
                Poll::Pending
            }
            Poll::Pending => {
                let timer = self.timer.get_or_insert_with(|| Box::pin(sleep(MAX_STALL)));
                std::task::ready!(timer.as_mut().poll(cx));
                self.reserved.on_stall();
                Poll::Ready(Some(Err(Status::deadline_exceeded(
                    "timed out waiting for the rest of the request",
                ))))
            }
        }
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
    use tenure_service::admission::memory_budget::{Client, MemoryBudget};
    use tonic::Code;
    use tonic::body::Body;

    use super::*;

    const MAX_MESSAGE_BYTES: usize = 2 << 20;

    fn clients() -> (Arc<MemoryBudget>, Arc<Client>) {
        let all = Arc::new(MemoryBudget::new(512 << 20));
        let client = all.client(None);
        (all, client)
    }

    fn counted<B>(client: &Arc<Client>, body: B) -> Counted<B> {
        Counted::new(
            body,
            Reservation::begin(client, []).expect("space for a request"),
            MAX_MESSAGE_BYTES,
        )
    }

    fn prefix(is_compressed: bool, length: u32) -> Vec<u8> {
        [&[u8::from(is_compressed)][..], &length.to_be_bytes()].concat()
    }

    #[test]
    fn half_sent_requests_of_one_client_leave_memory_to_others() {
        let (all, greedy) = clients();
        let half_sent = vec![7; 1_900_000];
        let mut bodies = Vec::new();
        let error = loop {
            let mut body = counted(&greedy, Body::empty());
            body.count(&prefix(false, 1_900_001)).expect("a prefix is nothing");
            match body.count(&half_sent) {
                Ok(()) => bodies.push(body),
                Err(error) => break error,
            }
        };
        assert_eq!(
            (bodies.len(), error),
            (139, Error::Overloaded(tenure_service::Limit::ClientMemory))
        );
        let mut of_other = counted(&all.client(Some([10, 0, 0, 2].into())), Body::empty());
        of_other.count(&prefix(false, 1_900_001)).expect("a prefix is nothing");
        of_other.count(&half_sent).expect("there is space");
        drop((bodies, of_other));
        assert_eq!(greedy.reserved(), 0, "all is given back");
    }

    #[test]
    fn messages_are_delimited_across_chunk_boundaries() {
        let (_, client) = clients();
        let stream =
            [prefix(false, 3), vec![1; 3], prefix(false, 0), prefix(false, 9), vec![2; 9]].concat();
        for chunk_bytes in 1..=stream.len() {
            let mut body = counted(&client, Body::empty());
            let of_request = client.reserved();
            for chunk in stream.chunks(chunk_bytes) {
                body.count(chunk).expect("there is space");
            }
            assert!(!body.is_amid_a_message());
            assert_eq!(client.reserved(), of_request + 9, "only the largest counts");
            body.count(&[0]).expect("there is space");
            assert!(body.is_amid_a_message());
            assert_eq!(client.reserved(), of_request + 9, "also when another one follows");
        }
        assert_eq!(client.reserved(), 0);
    }

    #[test]
    fn compressed_messages_count_at_their_maximum_size() {
        let (_, client) = clients();
        for (bytes, counts) in [(100, 100 * MAX_EXPANSION), (100_000, MAX_MESSAGE_BYTES)] {
            let mut body = counted(&client, Body::empty());
            let of_request = client.reserved();
            body.count(&prefix(true, bytes)).expect("there is space");
            assert_eq!(client.reserved(), of_request + counts);
        }
    }

    /// A body that yields these chunks, last first, and then stays pending.
    struct Chunks(Vec<Vec<u8>>);

    impl HttpBody for Chunks {
        type Data = Bytes;
        type Error = axum::Error;

        fn poll_frame(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
        ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
            self.0
                .pop()
                .map_or(Poll::Pending, |chunk| Poll::Ready(Some(Ok(Frame::data(chunk.into())))))
        }
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_message_times_out_but_an_idle_stream_does_not() {
        let (_, client) = clients();
        let of = |chunks| counted(&client, Chunks(chunks));
        let mut stopped = of(vec![vec![1; 3], prefix(false, 4)]);
        let mut next =
            async || std::future::poll_fn(|cx| Pin::new(&mut stopped).poll_frame(cx)).await;
        assert!(next().await.expect("the prefix").is_ok());
        assert!(next().await.expect("most of it").is_ok());
        let status = next().await.expect("an end").expect_err("it did not come");
        assert_eq!(status.code(), Code::DeadlineExceeded);

        let mut empty = of(Vec::new());
        let end = std::future::poll_fn(|cx| Pin::new(&mut empty).poll_frame(cx)).await;
        assert_eq!(end.expect("an end").expect_err("nothing came").code(), Code::DeadlineExceeded);

        let mut unended = of(vec![prefix(false, 0)]);
        let mut next =
            async || std::future::poll_fn(|cx| Pin::new(&mut unended).poll_frame(cx)).await;
        assert!(next().await.expect("a message").is_ok());
        assert_eq!(
            next().await.expect("an end").expect_err("it is unary").code(),
            Code::DeadlineExceeded
        );

        let mut resting = of(vec![prefix(false, 0)]).streaming();
        let mut next =
            async || std::future::poll_fn(|cx| Pin::new(&mut resting).poll_frame(cx)).await;
        assert!(next().await.expect("a message").is_ok());
        assert!(tokio::time::timeout(MAX_STALL * 100, next()).await.is_err(), "it waits on");
    }
}
