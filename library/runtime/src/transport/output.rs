//! The writing half of a connection, which its sender task and the event loop share.

use std::io;
use std::pin::pin;
use std::task::{Context, Poll, Waker};

use bytes::BytesMut;
use tenure_net::tls::Stream;
use tenure_peer::encode_frame;
use tenure_replica::PeerMessage;
use tokio::io::{AsyncWriteExt, WriteHalf};
use tokio::sync::Mutex;

use crate::metrics::Link;

/// The maximum capacity that the buffer keeps. A buffer that has grown beyond it in a burst is
/// freed.
const MAX_KEPT_BYTES: usize = 1 << 20;

/// An [`Output`] behind its lock. The sender task holds the lock while it waits for the socket, so
/// the event loop never waits for the lock.
pub(super) type SharedOutput = Mutex<Output>;

/// The writing half of a connection, with the frames that are not written yet.
pub(super) struct Output {
    writer: WriteHalf<Stream>,
    buffer: BytesMut,
    /// Whether a write has begun and not finished. TLS may then hold bytes, although `buffer` is
    /// empty.
    is_writing: bool,
    link: Link,
    /// The connection's protocol version.
    version: u32,
}

impl Output {
    pub(super) fn new(writer: WriteHalf<Stream>, link: Link, version: u32) -> Output {
        Output { writer, buffer: BytesMut::new(), is_writing: false, link, version }
    }

    /// Whether the socket has accepted all earlier frames.
    pub(super) fn is_idle(&self) -> bool {
        !self.is_writing
    }

    pub(super) fn encode(&mut self, message: &PeerMessage) {
        if !tenure_peer::is_in_version(message, self.version) {
            return;
        }
        let before_bytes = self.buffer.len();
        if let Err(error) = encode_frame(message, &mut self.buffer) {
            tracing::error!(%error, "dropped an oversized peer message");
        }
        self.link.sent_bytes.inc_by((self.buffer.len() - before_bytes) as u64);
    }

    /// Moves frames that are encoded already out of `frames`.
    pub(super) fn append(&mut self, frames: &mut BytesMut) {
        self.buffer.extend_from_slice(frames);
        frames.clear();
    }

    /// Writes all buffered frames. If the future is dropped, the next call continues the write.
    pub(super) async fn write(&mut self) -> io::Result<()> {
        let is_burst = self.buffer.len() > MAX_KEPT_BYTES;
        self.is_writing = true;
        self.writer.write_all_buf(&mut self.buffer).await?;
        // Without a flush, TLS may keep the last bytes in its buffer.
        self.writer.flush().await?;
        self.is_writing = false;
        if is_burst {
            self.buffer = BytesMut::new();
        }
        Ok(())
    }

    /// Writes as much as the socket accepts at once, and returns whether that was everything.
    /// Otherwise [`Self::write`] must follow, which also reports a broken connection.
    pub(super) fn try_write(&mut self) -> bool {
        let written = pin!(self.write()).poll(&mut Context::from_waker(Waker::noop()));
        matches!(written, Poll::Ready(Ok(())))
    }

    pub(super) async fn shutdown(&mut self) -> io::Result<()> {
        self.writer.shutdown().await
    }
}
