//! The response body of a watch stream.

use std::io::Write;
use std::pin::Pin;
use std::task::{Context, Poll};

use axum::http::HeaderMap;
use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use http_body::Frame;
use tenure_service::Error;
use tenure_service::admission::memory_budget::Reservation;
use tenure_service::watch::{Outgoing, Responses};
use tenure_store::watch::Events;
use tokio::task::AbortHandle;
use tonic::Status;

use super::codec::{self, CHUNK_BYTES};
use crate::convert::to_status;
use crate::grpc::request_body::PREFIX_BYTES;
use crate::grpc::unary::put_prefix;
use crate::handle::Handle;

/// The HTTP body of one Watch call, which encodes the responses as the client reads them.
pub(super) struct WatchStream {
    responses: Responses,
    handle: Handle,
    /// The task that reads the client's requests.
    reader: AbortHandle,
    is_compressed: bool,
    next: Next,
}

/// The state of a watch stream: the item that it sends next.
enum Next {
    Response,
    /// The remaining events of a large response, with the reservation that charges them to the
    /// client's memory budget until they are encoded.
    Chunk(Events, Option<Reservation>),
    /// A batch of events whose values are being read from disk, and the state of the stream after
    /// that batch.
    Loading(Pin<Box<dyn Future<Output = Result<Events, Error>> + Send>>, Box<Next>),
    Trailers(Status),
    Nothing,
}

impl WatchStream {
    pub(super) fn new(
        responses: Responses,
        handle: Handle,
        reader: AbortHandle,
        is_compressed: bool,
    ) -> Self {
        WatchStream { responses, handle, reader, is_compressed, next: Next::Response }
    }

    fn begin(&self, Outgoing { response, reserved }: Outgoing, out: &mut Vec<u8>) -> Next {
        let start = out.len();
        if let Some(rest) = codec::begin(self.handle.responder_now(), response, out) {
            // A chunked message is sent uncompressed, since its compressed length is not known in
            // advance. The compression flag is per message, so the client accepts that.
            return Next::Chunk(rest, reserved);
        }
        if self.is_compressed {
            let mut gzip = GzEncoder::new(Vec::new(), Compression::default());
            gzip.write_all(&out[start + PREFIX_BYTES..]).expect("a vector takes everything");
            let message = gzip.finish().expect("a vector takes everything");
            out.truncate(start);
            put_prefix(message.len(), out);
            out[start] = 1;
            out.extend(message);
        }
        Next::Response
    }

    /// Appends the first chunk of `events` to `out`, or starts to load its values from disk.
    /// Returns the next state.
    fn next_chunk(
        &self,
        mut events: Events,
        reserved: Option<Reservation>,
        out: &mut Vec<u8>,
    ) -> Next {
        let next = events
            .split_off(CHUNK_BYTES)
            .map_or(Next::Response, |rest| Next::Chunk(rest, reserved));
        let values = self.handle.service.values().for_events();
        if values.try_load(&mut events) {
            codec::put_events(&events, out);
            return next;
        }
        let client = self.handle.service.client_id();
        Next::Loading(Box::pin(async move { values.load(client, events).await }), Box::new(next))
    }
}

impl http_body::Body for WatchStream {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let mut out = Vec::new();
        while out.len() < CHUNK_BYTES / 2 {
            self.next = match std::mem::replace(&mut self.next, Next::Response) {
                Next::Response => match self.responses.poll_next(context) {
                    Poll::Ready(Ok(outgoing)) => self.begin(outgoing, &mut out),
                    Poll::Ready(Err(error)) => Next::Trailers(to_status(error)),
                    Poll::Pending if out.is_empty() => return Poll::Pending,
                    Poll::Pending => break,
                },
                Next::Chunk(events, reserved) => self.next_chunk(events, reserved, &mut out),
                Next::Loading(mut events, next) => match events.as_mut().poll(context) {
                    Poll::Ready(Ok(events)) => {
                        codec::put_events(&events, &mut out);
                        *next
                    }
                    // In the middle of a message there can be no trailers: the stream is reset, and
                    // the client resumes the watch.
                    Poll::Ready(Err(error)) => return Poll::Ready(Some(Err(to_status(error)))),
                    Poll::Pending => {
                        self.next = Next::Loading(events, next);
                        if out.is_empty() {
                            return Poll::Pending;
                        }
                        break;
                    }
                },
                Next::Trailers(status) if out.is_empty() => {
                    self.next = Next::Nothing;
                    let mut trailers = HeaderMap::new();
                    return Poll::Ready(Some(
                        status.add_header(&mut trailers).map(|()| Frame::trailers(trailers)),
                    ));
                }
                last @ (Next::Trailers(_) | Next::Nothing) => {
                    self.next = last;
                    break;
                }
            };
        }
        Poll::Ready((!out.is_empty()).then(|| Ok(Frame::data(out.into()))))
    }

    fn is_end_stream(&self) -> bool {
        matches!(self.next, Next::Nothing)
    }
}

impl Drop for WatchStream {
    fn drop(&mut self) {
        self.reader.abort();
    }
}
