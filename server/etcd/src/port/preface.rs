//! Delivers the HTTP/2 connection preface in one piece.
//!
//! Since 0.1.22, hyper-util detects HTTP/2 with its HTTP/1 parser, and responds 400 if a read ends
//! within the preface (`findings/hyper-util-split-preface.sh`). TCP and proxies may split it
//! anywhere.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};

/// The first bytes of an HTTP/2 client (RFC 9113 §3.4).
const PREFACE: &[u8; 24] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// The size of a frame's header, and the type of the frame that begins a request (RFC 9113 §4.1).
const FRAME_HEADER_BYTES: usize = 9;
const HEADERS: u8 = 1;
/// Maximum number of bytes that are read ahead in search of a request.
const MAX_HELD_BYTES: usize = 1 << 10;

/// A connection whose first read returns the whole preface, if the client has sent one.
pub(super) struct WholePreface<S> {
    stream: S,
    /// The bytes that were read from `stream`, and are not delivered yet.
    held: Vec<u8>,
}

impl<S: AsyncRead + Unpin> WholePreface<S> {
    /// Reads from `stream` until the preface is complete, or will not come.
    pub(super) async fn read_from(mut stream: S) -> io::Result<WholePreface<S>> {
        let mut held = Vec::new();
        while held.len() < PREFACE.len() && PREFACE.starts_with(&held) {
            if stream.read_buf(&mut held).await? == 0 {
                break;
            }
        }
        Ok(WholePreface { stream, held })
    }

    /// Reads ahead until an HTTP/2 client begins a request, or closes the connection. Cancel safe.
    pub(super) async fn read_until_request(&mut self) -> io::Result<()> {
        let mut frame = PREFACE.len();
        while self.held.len() < MAX_HELD_BYTES {
            match self.held.get(frame..).and_then(<[u8]>::first_chunk) {
                Some([_, _, _, HEADERS]) => break,
                Some(&[high, middle, low, _]) => {
                    frame +=
                        FRAME_HEADER_BYTES + u32::from_be_bytes([0, high, middle, low]) as usize;
                }
                None => {
                    if self.stream.read_buf(&mut self.held).await? == 0 {
                        break;
                    }
                }
            }
        }
        Ok(())
    }

    /// Whether the client speaks HTTP/2. The result is valid until the first read.
    pub(super) fn is_http2(&self) -> bool {
        self.held.starts_with(PREFACE)
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for WholePreface<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.held.is_empty() {
            return Pin::new(&mut self.stream).poll_read(cx, buffer);
        }
        let count = self.held.len().min(buffer.remaining());
        buffer.put_slice(&self.held[..count]);
        self.held = self.held[count..].to_vec();
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for WholePreface<S> {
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

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the result of the first read, if `bytes` arrive in two parts.
    async fn first_read(bytes: &[u8], split: usize) -> Vec<u8> {
        let (head, tail) = bytes.split_at(split);
        let mut read = Vec::with_capacity(100);
        let mut stream = WholePreface::read_from(head.chain(tail)).await.unwrap();
        stream.read_buf(&mut read).await.unwrap();
        read
    }

    #[tokio::test]
    async fn only_an_incomplete_preface_is_held_back() {
        for split in 1..PREFACE.len() {
            assert_eq!(first_read(PREFACE, split).await, PREFACE);
        }
        assert_eq!(first_read(b"POST /", 2).await, b"PO");
        assert_eq!(first_read(b"PRI", 2).await, b"PRI");
    }
}
