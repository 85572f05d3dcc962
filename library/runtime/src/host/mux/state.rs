//! The buffers and the flow control of one end of a multiplexed connection, without I/O.

use std::collections::BTreeMap;
use std::io;
use std::task::{Poll, Waker};

use bytes::{Buf, BytesMut};
use tokio::io::ReadBuf;

use super::frame::{Frame, MAX_PAYLOAD_BYTES, StreamId, invalid};

/// The receive window of a new stream. The window grows only as the stream is read, so a stream
/// that nobody has accepted holds little memory.
pub(super) const INITIAL_WINDOW_BYTES: usize = 64 << 10;
/// The largest receive window, which allows 40 MiB/s on a round trip of 100 ms.
const MAX_WINDOW_BYTES: usize = 4 << 20;
/// The size of a batch from which each further stream gets only a small share of it. On a slow
/// link, a stream that waits for the full shares of all others would be taken for silent.
const CROWDED_BATCH_BYTES: usize = 128 << 10;
const CROWDED_SHARE_BYTES: usize = 2 << 10;
/// The number of unsent `Credit` and `Close` frames at which the connection fails. The peer can
/// cause these frames, and no window limits them.
pub(super) const MAX_UNSENT_REPLIES: usize = 16 << 10;

/// The streams of a connection, and the frames that they have queued.
#[derive(Default)]
pub(super) struct State {
    streams: BTreeMap<StreamId, Stream>,
    last_id: StreamId,
    batch: Batch,
    is_closed: bool,
}

/// The frames for the next write to the socket.
#[derive(Default)]
struct Batch {
    bytes: Vec<u8>,
    replies: usize,
    /// The streams that have data in `bytes`.
    senders: Vec<StreamId>,
    writer: Option<Waker>,
}

impl Batch {
    fn push(&mut self, id: StreamId, frame: Frame<'_>) {
        self.replies += usize::from(matches!(frame, Frame::Credit(_) | Frame::Close));
        frame.encode(id, &mut self.bytes);
        wake(&mut self.writer);
    }
}

#[derive(Default)]
struct Stream {
    is_closed: bool,
    unread: BytesMut,
    /// The bytes that were read since the last `Credit` frame.
    consumed_bytes: usize,
    /// The limit on the sum of the unread and the consumed bytes.
    window_bytes: usize,
    /// The bytes that the peer still allows this end to send.
    credit_bytes: usize,
    /// The stream's data in the current batch. It is limited, so that busy streams take turns.
    batched_bytes: usize,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

impl Stream {
    fn close(&mut self) {
        self.is_closed = true;
        wake(&mut self.reader);
        wake(&mut self.writer);
    }
}

fn wake(waker: &mut Option<Waker>) {
    if let Some(waker) = waker.take() {
        waker.wake();
    }
}

impl State {
    // ---- The socket -----------------------------------------------------------------------------

    /// Handles a frame from the peer. After an error, the connection must be closed.
    pub(super) fn on_frame(&mut self, id: StreamId, frame: Frame<'_>) -> io::Result<()> {
        if self.batch.replies >= MAX_UNSENT_REPLIES {
            return Err(invalid("the peer sends, but does not read"));
        }
        match (frame, self.streams.get_mut(&id).filter(|stream| !stream.is_closed)) {
            (Frame::Open(_), _) if id == self.last_id + 1 => _ = self.add_stream(),
            (Frame::Open(_), _) => return Err(invalid("stream id out of sequence")),
            // The frame was in flight when this end closed the stream.
            (_, None) => {}
            (Frame::Data(bytes), Some(stream)) => {
                if stream.unread.len() + stream.consumed_bytes + bytes.len() > stream.window_bytes {
                    return Err(invalid("data beyond the window"));
                }
                stream.unread.extend_from_slice(bytes);
                wake(&mut stream.reader);
            }
            (Frame::Credit(count), Some(stream)) => {
                stream.credit_bytes = stream.credit_bytes.saturating_add(count);
                wake(&mut stream.writer);
            }
            // The reply counts the stream, whose data may still be queued, towards the limit above.
            (Frame::Close, Some(_)) => self.close_stream(id),
        }
        Ok(())
    }

    /// Polls whether there are frames to send.
    pub(super) fn poll_batch(&mut self, waker: &Waker) -> Poll<()> {
        if self.batch.bytes.is_empty() {
            self.batch.writer = Some(waker.clone());
            return Poll::Pending;
        }
        Poll::Ready(())
    }

    /// Takes the queued frames, and lets their streams queue more.
    pub(super) fn take_batch(&mut self) -> Vec<u8> {
        let batch = std::mem::take(&mut self.batch);
        for id in batch.senders {
            if let Some(stream) = self.streams.get_mut(&id) {
                stream.batched_bytes = 0;
                wake(&mut stream.writer);
            }
        }
        batch.bytes
    }

    /// Closes all streams, because the connection has ended.
    pub(super) fn close(&mut self) {
        self.is_closed = true;
        self.streams.values_mut().for_each(Stream::close);
    }

    // ---- The streams ----------------------------------------------------------------------------

    fn add_stream(&mut self) -> StreamId {
        let stream = Stream {
            window_bytes: INITIAL_WINDOW_BYTES,
            credit_bytes: INITIAL_WINDOW_BYTES,
            ..Stream::default()
        };
        self.last_id += 1;
        self.streams.insert(self.last_id, stream);
        self.last_id
    }

    pub(super) fn open_stream(&mut self, name: &[u8]) -> io::Result<StreamId> {
        if name.len() > MAX_PAYLOAD_BYTES {
            return Err(io::ErrorKind::InvalidInput.into());
        }
        if self.is_closed {
            return Err(io::ErrorKind::ConnectionReset.into());
        }
        let id = self.add_stream();
        self.batch.push(id, Frame::Open(name));
        Ok(id)
    }

    pub(super) fn close_stream(&mut self, id: StreamId) {
        if let Some(stream) = self.streams.get_mut(&id).filter(|stream| !stream.is_closed) {
            stream.close();
            self.batch.push(id, Frame::Close);
        }
    }

    pub(super) fn remove_stream(&mut self, id: StreamId) {
        self.close_stream(id);
        self.streams.remove(&id);
    }

    /// Moves received bytes to `out`. Moves none at the end of the stream.
    pub(super) fn read(&mut self, id: StreamId, out: &mut ReadBuf<'_>, waker: &Waker) -> Poll<()> {
        let stream = self.streams.get_mut(&id).expect("a stream lasts as long as its handle");
        if stream.unread.is_empty() && !stream.is_closed {
            stream.reader = Some(waker.clone());
            return Poll::Pending;
        }
        let count = stream.unread.len().min(out.remaining());
        out.put_slice(&stream.unread[..count]);
        stream.unread.advance(count);
        if stream.unread.is_empty() {
            // Otherwise every stream would keep the memory of its largest burst.
            stream.unread = BytesMut::new();
        }
        stream.consumed_bytes += count;
        if stream.consumed_bytes >= stream.window_bytes / 4 && !stream.is_closed {
            let consumed = std::mem::take(&mut stream.consumed_bytes);
            // As in TCP's slow start, a full window doubles in each round trip.
            let growth = consumed.min(MAX_WINDOW_BYTES - stream.window_bytes);
            stream.window_bytes += growth;
            self.batch.push(id, Frame::Credit(consumed + growth));
        }
        Poll::Ready(())
    }

    /// Queues as much of `data` as the stream's credit and its share of the batch allow.
    pub(super) fn write(
        &mut self,
        id: StreamId,
        data: &[u8],
        waker: &Waker,
    ) -> Poll<io::Result<usize>> {
        let stream = self.streams.get_mut(&id).expect("a stream lasts as long as its handle");
        if stream.is_closed {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        if data.is_empty() {
            return Poll::Ready(Ok(0));
        }
        let is_crowded = self.batch.bytes.len() >= CROWDED_BATCH_BYTES;
        let share = if is_crowded { CROWDED_SHARE_BYTES } else { MAX_PAYLOAD_BYTES };
        let room = stream.credit_bytes.min(share.saturating_sub(stream.batched_bytes));
        if room == 0 {
            stream.writer = Some(waker.clone());
            return Poll::Pending;
        }
        if stream.batched_bytes == 0 {
            self.batch.senders.push(id);
        }
        let count = data.len().min(room);
        stream.credit_bytes -= count;
        stream.batched_bytes += count;
        self.batch.push(id, Frame::Data(&data[..count]));
        Poll::Ready(Ok(count))
    }
}
