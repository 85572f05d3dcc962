//! Observes the server's connection preface (RFC 9113, §3.4), which tonic does not wait for.
//!
//! The kernel accepts a TCP connection even for a server that is frozen, or that expects another
//! protocol. Such an endpoint must count as unreachable, so that a write can safely be sent to the
//! next endpoint, and so that a command that retries lost connections does not retry forever.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::oneshot;
use tokio_util::either::Either;

use crate::dial::Stream;

/// The error message for a connection that the server closes before it has sent its HTTP/2 preface.
pub(super) const CLOSED: &str = "the server has closed the connection";
/// The content type of a TLS record with an alert.
const TLS_ALERT: u8 = 21;

/// The channel that reports whether the first bytes from a server look like HTTP/2: success, or the
/// reason why the server cannot be used.
type Sender = oneshot::Sender<Result<(), String>>;

/// A stream that reports through `sender` whether its first read looks like an HTTP/2 preface.
pub(super) struct Observed {
    pub(super) stream: Stream,
    pub(super) sender: Option<Sender>,
}

impl AsyncRead for Observed {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let start = buffer.filled().len();
        let read = ready!(Pin::new(&mut self.stream).poll_read(context, buffer));
        let Some(sender) = self.sender.take() else { return Poll::Ready(read) };
        let read = read.map_err(tenure_tls::explain_error);
        let _ = sender.send(match (&read, buffer.filled().get(start)) {
            (Err(error), _) if error.kind() != io::ErrorKind::ConnectionReset => {
                Err(error.to_string())
            }
            (_, None) if matches!(self.stream, Either::Right(_)) => Err(CLOSED.to_owned()),
            (_, None) => Err(format!("{CLOSED}; if it uses TLS, use https:// or --cacert")),
            // The preface is a SETTINGS frame, which begins with the high byte of its length.
            (_, Some(0)) => Ok(()),
            (_, Some(&TLS_ALERT)) => {
                Err("the server expects TLS: use https:// or --cacert".to_owned())
            }
            (_, Some(_)) => Err("the server does not speak HTTP/2".to_owned()),
        });
        Poll::Ready(read)
    }
}

impl Observed {
    /// Passes on `written`, the result of a write. Until the first read from the server, an error
    /// is replaced by `success`, so that the read can report the real reason for the failure.
    ///
    /// In TLS 1.3 a server rejects a client certificate only after the client has finished its
    /// handshake and begun to write. The write fails, but the server's alert can still be read.
    fn until_read<T>(&self, written: io::Result<T>, success: T) -> Poll<io::Result<T>> {
        Poll::Ready(if self.sender.is_some() { written.or(Ok(success)) } else { written })
    }
}

impl AsyncWrite for Observed {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.stream).poll_write(context, bytes));
        self.until_read(written, bytes.len())
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = ready!(Pin::new(&mut self.stream).poll_flush(context));
        self.until_read(flushed, ())
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
