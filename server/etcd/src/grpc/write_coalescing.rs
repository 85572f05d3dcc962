//! Buffers the output of a connection, so that the frames of many small responses are written with
//! one system call.
//!
//! h2 collects small frames in a buffer of its own, and writes them together. Which frames count as
//! small depends on the stream. If the stream supports vectored writes, the limit is 256 bytes,
//! since h2 can then write a frame's header and payload without copying the payload; otherwise it
//! is 1 KiB. With the lower limit, most responses to a `Range` would need their own system call,
//! which costs more than the rest of a small read. So this stream reports no support for vectored
//! writes, and itself joins the chunks of a larger frame.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Maximum number of bytes that are buffered until the connection flushes.
const MAX_HELD_BYTES: usize = 16 << 10;
/// Maximum size of a write that is copied into the buffer. A longer write is sent at once, after
/// the buffered data.
const MAX_COPIED_BYTES: usize = 4 << 10;

/// A stream that buffers small writes until it is flushed.
pub(crate) struct Coalescing<S> {
    stream: S,
    /// Buffered data that has not been written yet.
    held: BytesMut,
}

impl<S> Coalescing<S> {
    pub(crate) fn new(stream: S) -> Coalescing<S> {
        Coalescing { stream, held: BytesMut::new() }
    }
}

impl<S: AsyncWrite + Unpin> Coalescing<S> {
    /// Writes all buffered data.
    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.held.is_empty() {
            match ready!(Pin::new(&mut self.stream).poll_write(cx, &self.held))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                sent => self.held.advance(sent),
            }
        }
        // Free the buffer, so that an idle connection holds no memory.
        self.held = BytesMut::new();
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Coalescing<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        let Coalescing { stream, held } = &mut *self;
        loop {
            if data.len() <= MAX_COPIED_BYTES && held.len() + data.len() <= MAX_HELD_BYTES {
                held.extend_from_slice(data);
                return Poll::Ready(Ok(data.len()));
            }
            if held.is_empty() {
                return Pin::new(stream).poll_write(cx, data);
            }
            let both = [IoSlice::new(held), IoSlice::new(data)];
            let sent = ready!(Pin::new(&mut *stream).poll_write_vectored(cx, &both))?;
            if sent == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            let of_data = sent.saturating_sub(held.len());
            held.advance(sent - of_data);
            if of_data > 0 {
                return Poll::Ready(Ok(of_data));
            }
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_send(cx))?;
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_send(cx))?;
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Coalescing<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    use super::*;

    #[tokio::test]
    async fn small_writes_wait_for_the_flush_and_memory_is_released() {
        let (mut client, server) = duplex(1 << 20);
        let mut server = Coalescing::new(server);
        for _ in 0..100 {
            server.write_all(&[7; 100]).await.expect("it is held");
        }
        let mut received = [0; 10_000];
        let nothing = std::future::poll_fn(|cx| {
            Poll::Ready(
                Pin::new(&mut client).poll_read(cx, &mut ReadBuf::new(&mut [0])).is_pending(),
            )
        });
        assert!(nothing.await, "nothing has left");
        server.flush().await.expect("there is space");
        client.read_exact(&mut received).await.expect("all of it");
        assert_eq!(server.held.capacity(), 0);
    }

    #[tokio::test]
    async fn everything_arrives_in_order_however_it_was_written() {
        // Tests writes with lengths around the limits, through a pipe that takes a few bytes at a
        // time.
        let small = [MAX_COPIED_BYTES; 2 * MAX_HELD_BYTES / MAX_COPIED_BYTES];
        let odd = [1, MAX_COPIED_BYTES - 1, 7, MAX_COPIED_BYTES + 1, 5, 3 * MAX_HELD_BYTES, 0, 9];
        let sizes = [&small[..], &odd].concat();
        let sent: Vec<u8> = (0..sizes.iter().sum::<usize>()).map(|at| (at % 251) as u8).collect();
        for pipe_bytes in [1, 1000, MAX_HELD_BYTES, 1 << 20] {
            let (mut client, server) = duplex(pipe_bytes);
            let mut server = Coalescing::new(server);
            let write = async {
                let mut rest = &sent[..];
                for &size in &sizes {
                    let (chunk, behind) = rest.split_at(size);
                    server.write_all(chunk).await.expect("the other side reads");
                    rest = behind;
                }
                server.shutdown().await.expect("the other side reads");
            };
            let mut received = Vec::new();
            let ((), read) = tokio::join!(write, client.read_to_end(&mut received));
            read.expect("an end");
            assert!(received == sent, "through {pipe_bytes} bytes");
        }
    }
}
