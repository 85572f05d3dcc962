//! Multiplexes byte streams over one connection.
//!
//! The client opens streams, each to a named destination, without waiting for the server. Each
//! stream has its own flow control, so one that is not read holds up no other. A connection ends
//! after five seconds in which no data arrives: the streams must carry keepalives.

mod frame;
mod state;

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use tenure_net::socket::Socket;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf, ReadHalf, WriteHalf};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, MissedTickBehavior, interval_at, timeout};

use self::frame::{Frame, StreamId, invalid};
use self::state::State;

/// The first bytes from the client, which end with the version of the format.
const PREFACE: &[u8; 5] = b"\0MUX1";
/// The time without data after which a connection is either broken or unused.
const MAX_SILENCE: Duration = Duration::from_secs(5);
const SILENCE_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The minimum free space in the buffer before each read from the socket.
const READ_BYTES: usize = 64 << 10;

/// Starts the client's end of a connection. The future does the I/O, and resolves to the reason for
/// the connection's end. Dropping it closes all streams.
pub(super) fn connect(mut socket: Socket) -> (Client, impl Future<Output = io::Result<()>>) {
    let driver = Driver::default();
    let client = Client(driver.0.clone());
    let running = async move {
        timeout(MAX_SILENCE, socket.write_all(PREFACE)).await??;
        driver.run(socket, |_, _| Err(invalid("the server has opened a stream"))).await
    };
    (client, running)
}

/// Runs the server's end of a connection, until the client closes it. `accept` gets each new stream
/// with the name of its destination, and must limit the number of streams that it keeps.
///
/// # Errors
///
/// Fails if the connection breaks or is silent, and with `InvalidData` on a protocol violation.
pub(super) async fn serve(
    mut socket: Socket,
    mut accept: impl FnMut(&[u8], Stream),
) -> io::Result<()> {
    let mut preface = [0; PREFACE.len()];
    timeout(MAX_SILENCE, socket.read_exact(&mut preface)).await??;
    if preface != *PREFACE {
        return Err(invalid("not a multiplexed connection"));
    }
    let accept = |name: &[u8], stream| {
        accept(name, stream);
        Ok(())
    };
    Driver::default().run(socket, accept).await
}

/// A handle for opening streams on a connection.
#[derive(Clone)]
pub(super) struct Client(Shared);

impl Client {
    /// Opens a stream to the destination `name`. If the server has none, it closes the stream.
    ///
    /// # Errors
    ///
    /// Fails if the connection has ended, or `name` exceeds 32 KiB.
    pub(super) fn open(&self, name: &[u8]) -> io::Result<Stream> {
        let id = self.0.lock().open_stream(name)?;
        Ok(Stream { shared: self.0.clone(), id, permit: None })
    }
}

#[derive(Clone, Default)]
struct Shared(Arc<Mutex<State>>);

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The I/O of one end of a connection.
#[derive(Default)]
struct Driver(Shared);

impl Driver {
    async fn run(
        self,
        socket: Socket,
        accept: impl FnMut(&[u8], Stream) -> io::Result<()>,
    ) -> io::Result<()> {
        let (reader, writer) = tokio::io::split(socket);
        tokio::select! {
            biased;
            // The writer comes first, because it yields after each batch. A busy reader would use
            // up the task's budget.
            result = self.write(writer) => result,
            result = self.read(reader, accept) => result,
        }
    }

    async fn write(&self, mut writer: WriteHalf<Socket>) -> io::Result<()> {
        loop {
            poll_fn(|context| self.0.lock().poll_batch(context.waker())).await;
            // Let the tasks that are ready add their frames, so that they share a system call.
            tokio::task::yield_now().await;
            let batch = self.0.lock().take_batch();
            writer.write_all(&batch).await?;
        }
    }

    async fn read(
        &self,
        mut reader: ReadHalf<Socket>,
        mut accept: impl FnMut(&[u8], Stream) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut buffer = Vec::new();
        // Intervals are counted, rather than timed, so that a pause of this process is no silence.
        let mut checks =
            interval_at(Instant::now() + SILENCE_CHECK_INTERVAL, SILENCE_CHECK_INTERVAL);
        checks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        let mut silence = Duration::ZERO;
        while silence <= MAX_SILENCE {
            buffer.reserve(READ_BYTES);
            tokio::select! {
                biased;
                count = reader.read_buf(&mut buffer) => {
                    if count? == 0 {
                        return Ok(());
                    }
                    if self.dispatch(&mut buffer, &mut accept)? {
                        silence = Duration::ZERO;
                    }
                }
                _ = checks.tick() => silence += SILENCE_CHECK_INTERVAL,
            }
        }
        Err(io::ErrorKind::TimedOut.into())
    }

    /// Handles and removes the complete frames in `buffer`. Returns whether they show that the
    /// connection is in use. Refusals do not: the server's name may lead elsewhere by now.
    fn dispatch(
        &self,
        buffer: &mut Vec<u8>,
        accept: &mut impl FnMut(&[u8], Stream) -> io::Result<()>,
    ) -> io::Result<bool> {
        let mut rest = &buffer[..];
        let mut is_in_use = false;
        while let Some((id, frame)) = Frame::decode(&mut rest)? {
            self.0.lock().on_frame(id, frame)?;
            is_in_use |= !matches!(frame, Frame::Close);
            if let Frame::Open(name) = frame {
                accept(name, Stream { shared: self.0.clone(), id, permit: None })?;
            }
        }
        buffer.drain(..buffer.len() - rest.len());
        // On a slow link, a single frame can take seconds.
        Ok(is_in_use || !buffer.is_empty())
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        self.0.lock().close();
    }
}

/// A byte stream in a multiplexed connection. Dropping it or shutting it down closes both
/// directions, but the bytes that were written are still delivered.
pub(super) struct Stream {
    shared: Shared,
    id: StreamId,
    permit: Option<OwnedSemaphorePermit>,
}

impl Stream {
    /// Makes the stream hold `permit` until it is dropped, even if the peer closes it earlier.
    pub(super) fn holding(mut self, permit: OwnedSemaphorePermit) -> Stream {
        self.permit = Some(permit);
        self
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.shared.lock().read(self.id, out, context.waker()).map(Ok)
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.shared.lock().write(self.id, data, context.waker())
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.shared.lock().close_stream(self.id);
        Poll::Ready(Ok(()))
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.shared.lock().remove_stream(self.id);
    }
}

#[cfg(test)]
mod tests;
