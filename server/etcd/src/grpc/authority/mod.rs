//! Accepts HTTP/2 requests whatever their `:authority` is.
//!
//! gRPC clients send their target in this field: a list of addresses, the path of a Unix socket, or
//! `#initially=[127.0.0.1:2379]` (etcd's Go client 3.5.0). etcd ignores the field. h2, however,
//! resets the stream before any handler sees it, unless the field is a host and a port. The server
//! does not need the field, so its value is overwritten as the bytes are read.

mod masker;

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use self::masker::Masker;

/// A connection that replaces the `:authority` of each incoming HTTP/2 request with a valid
/// placeholder.
pub(crate) struct MaskedAuthority<S> {
    stream: S,
    masker: Masker,
}

impl<S> MaskedAuthority<S> {
    pub(crate) fn new(stream: S) -> MaskedAuthority<S> {
        MaskedAuthority { stream, masker: Masker::default() }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for MaskedAuthority<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(cx, buffer))?;
        self.masker.mask(&mut buffer.filled_mut()[before..]);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for MaskedAuthority<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, data)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, data)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
