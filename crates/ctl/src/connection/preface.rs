//! Observes the server's connection preface (RFC 9113, §3.4), which tonic does not wait for.
//!
//! The kernel accepts a TCP connection also for a server that is frozen, or that expects another protocol. Such an endpoint must count as
//! unreachable: then a write can safely go to the next one, and a command that retries lost connections does not do so forever.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, Join, ReadBuf, ReadHalf, WriteHalf};
use tokio::sync::oneshot;

use crate::dial::Stream;

/// The reason if the connection ends before the preface.
pub(super) const CLOSED: &str =
    "the server has closed the connection; if it uses TLS, use https:// or --cacert";
/// The content type of a TLS record with an alert.
const TLS_ALERT: u8 = 21;

/// Gets the result of the first read: success, or why the server cannot be used.
type Sender = oneshot::Sender<Result<(), String>>;

/// The reading half of a connection.
pub(super) struct Reader {
    half: ReadHalf<Stream>,
    sender: Option<Sender>,
}

/// Wraps a connection, so that its first read is reported.
pub(super) fn observe(stream: Stream, sender: Option<Sender>) -> Join<Reader, WriteHalf<Stream>> {
    let (half, writer) = tokio::io::split(stream);
    tokio::io::join(Reader { half, sender }, writer)
}

impl AsyncRead for Reader {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let start = buffer.filled().len();
        let read = ready!(Pin::new(&mut self.half).poll_read(context, buffer));
        let Some(sender) = self.sender.take() else { return Poll::Ready(read) };
        let read = read.map_err(tenure_tls::in_words);
        let _ = sender.send(match (&read, buffer.filled().get(start)) {
            (Err(error), _) if error.kind() != io::ErrorKind::ConnectionReset => Err(error.to_string()),
            (_, None) => Err(CLOSED.to_owned()),
            // The high byte of the length of a SETTINGS frame.
            (_, Some(0)) => Ok(()),
            (_, Some(&TLS_ALERT)) => Err("the server expects TLS: use https:// or --cacert".to_owned()),
            (_, Some(_)) => Err("the server does not speak HTTP/2".to_owned()),
        });
        Poll::Ready(read)
    }
}
