//! Charges each response to its client's memory budget until the response has been sent.
//!
//! The HTTP/2 library buffers a response until the client's flow-control window has space for it,
//! and a client may keep that window closed indefinitely.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use axum::body::{Bytes, HttpBody};
use axum::http::Response;
use http_body::{Frame, SizeHint};
use tenure_service::admission::memory_budget::Reservation;
use tenure_service::admission::runtime_time::Turn;
use tonic::Status;
use tonic::body::Body;

use crate::convert::to_status;

/// The fixed overhead in bytes that is charged to the client's memory budget for each chunk of a
/// response.
const CHUNK_BYTES: usize = 512;
/// The bytes of each response that are not charged to the client's memory budget, because the
/// memory reserved for the request covers them. Nearly all responses to writes fit.
const INCLUDED_BYTES: usize = 1 << 10;

/// The future that produces the response to a request.
pub(crate) type Call = Pin<Box<dyn Future<Output = Result<Response<Body>, Infallible>> + Send>>;

/// A future that produces a response. It is polled in the turn of the requesting client.
///
/// A response with an [`h2::Reason`] as an extension is not sent, and resets the stream instead.
pub(crate) struct PendingResponse {
    call: Call,
    reserved: Option<Arc<Reservation>>,
    turn: Turn,
}

impl PendingResponse {
    /// Wraps a call. `reserved` is the request's memory reservation, which is held until the
    /// response has been sent; it is `None` if admission control has rejected the request.
    pub(crate) fn new(call: Call, reserved: Option<Arc<Reservation>>) -> PendingResponse {
        PendingResponse { call, reserved, turn: Turn::default() }
    }
}

impl Future for PendingResponse {
    type Output = Result<Response<ResponseBody>, h2::Error>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let PendingResponse { call, reserved, turn } = &mut *self;
        let mut poll = |cx: &mut Context<'_>| {
            let Ok(response) = ready!(call.as_mut().poll(cx));
            if let Some(&reason) = response.extensions().get::<h2::Reason>() {
                return Poll::Ready(Err(reason.into()));
            }
            Poll::Ready(Ok(response.map(|body| ResponseBody::new(body, reserved.clone(), cx))))
        };
        let result = match &*reserved {
            Some(reserved) => reserved.client().poll_fairly(turn, cx, poll),
            None => poll(cx),
        };
        if result.is_ready() {
            *reserved = None;
        }
        result
    }
}

type Next = Option<Result<Frame<Bytes>, Status>>;

/// A response body that charges each chunk to the client's memory budget.
pub(crate) struct ResponseBody {
    body: Body,
    /// The body's first frame, which is polled eagerly. Only encoded frames are charged to the
    /// client's memory budget, so a response that waited unencoded would not be counted.
    first: Option<Next>,
    reserved: Option<Arc<Reservation>>,
    included_bytes: usize,
    turn: Turn,
}

impl ResponseBody {
    fn new(body: Body, reserved: Option<Arc<Reservation>>, cx: &mut Context<'_>) -> ResponseBody {
        let mut response = ResponseBody {
            body,
            first: None,
            reserved,
            included_bytes: INCLUDED_BYTES,
            turn: Turn::default(),
        };
        if !response.body.is_end_stream()
            && let Poll::Ready(first) = response.poll_next(cx)
        {
            response.first = Some(first);
        }
        response
    }

    /// Polls for the next frame in the client's turn, because encoding or compressing it takes
    /// time.
    fn poll_next_fairly(&mut self, cx: &mut Context<'_>) -> Poll<Next> {
        let Some(reserved) = self.reserved.clone() else { return self.poll_next(cx) };
        let mut turn = std::mem::take(&mut self.turn);
        let next = reserved.client().poll_fairly(&mut turn, cx, |cx| self.poll_next(cx));
        self.turn = turn;
        next
    }

    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Next> {
        let frame = match ready!(Pin::new(&mut self.body).poll_frame(cx)) {
            Some(Ok(frame)) => frame,
            end => return Poll::Ready(end),
        };
        Poll::Ready(Some(match frame.into_data() {
            Ok(data) => self.count(data).map(Frame::data),
            Err(trailers) => Ok(trailers),
        }))
    }

    /// Charges a chunk of the response to the client's memory budget. The charge lasts until the
    /// returned bytes have been sent and dropped.
    fn count(&mut self, data: Bytes) -> Result<Bytes, Status> {
        let Some(reserved) = &self.reserved else { return Ok(data) };
        // A growable buffer can have up to twice the capacity that its contents need.
        let needed = CHUNK_BYTES + 2 * data.len();
        let included = needed.min(self.included_bytes);
        self.included_bytes -= included;
        // If the client has left too much unread, this fails and the stream is reset.
        reserved.hold(data, needed - included).map_err(to_status)
    }
}

impl HttpBody for ResponseBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Next> {
        match self.first.take() {
            Some(first) => Poll::Ready(first),
            None => self.poll_next_fairly(cx),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.first.is_none() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let mut hint = self.body.size_hint();
        if let Some(Some(Ok(first))) = &self.first
            && let Some(data) = first.data_ref()
        {
            let bytes = data.len() as u64;
            if let Some(upper) = hint.upper() {
                hint.set_upper(upper + bytes);
            }
            hint.set_lower(hint.lower() + bytes);
        }
        hint
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use tenure_service::admission::memory_budget::MemoryBudget;

    use super::*;

    async fn respond(reserved: &Arc<Reservation>, bytes: usize) -> ResponseBody {
        let body = Body::new(axum::body::Body::from(vec![7; bytes]));
        let call = Box::pin(async { Ok(Response::new(body)) });
        let response = PendingResponse::new(call, Some(reserved.clone())).await.expect("no reset");
        response.into_body()
    }

    async fn chunk(response: &mut ResponseBody) -> Result<Bytes, Status> {
        let frame = poll_fn(|cx| Pin::new(&mut *response).poll_frame(cx)).await.expect("a chunk");
        Ok(frame?.into_data().expect("data"))
    }

    #[tokio::test]
    async fn request_and_response_memory_is_reserved_until_sent() {
        let all = Arc::new(MemoryBudget::new(512 << 20));
        let client = all.client(None);
        let before = client.reserved();
        for bytes in [10, 200_000] {
            let reserved = Reservation::begin(&client, []).expect("within the limit");
            let of_request = client.reserved() - before;
            let mut response = respond(&reserved, bytes).await;
            assert_eq!(response.size_hint().exact(), Some(bytes as u64));
            let unsent = chunk(&mut response).await.expect("within the limit");
            drop((reserved, response));
            assert_eq!(unsent.len(), bytes);
            let more = (CHUNK_BYTES + 2 * bytes).saturating_sub(INCLUDED_BYTES);
            assert_eq!(client.reserved() - before, of_request + more, "the library still has it");
            drop(unsent);
            assert_eq!(client.reserved(), before);
        }
    }

    #[tokio::test]
    async fn unread_responses_apply_backpressure() {
        let all = Arc::new(MemoryBudget::new(512 << 20));
        let greedy = all.client(None);
        let honest = all.client(Some([10, 0, 0, 2].into()));
        let mut unsent = Vec::new();
        let refusal = loop {
            let reserved = Reservation::begin(&greedy, []).expect("a request is small");
            match chunk(&mut respond(&reserved, 2_000_000).await).await {
                Ok(data) => unsent.push(data),
                Err(status) => break status,
            }
        };
        assert_eq!(refusal.code(), tonic::Code::ResourceExhausted);
        let reserved = Reservation::begin(&honest, []).expect("within the limit");
        assert!(chunk(&mut respond(&reserved, 2_000_000).await).await.is_ok());
    }
}
