//! Frame reading for both ends of a peer connection.

use std::io;

use bytes::Bytes;
use tenure_net::tls::Stream;
use tenure_peer::FrameDecoder;
use tokio::io::AsyncReadExt;

pub(crate) async fn read_frame(
    stream: &mut Stream,
    decoder: &mut FrameDecoder,
) -> io::Result<Bytes> {
    loop {
        if decoder.buffer().starts_with(b"HTTP") {
            return Err(invalid(
                "the peer responded with HTTP: it is etcd, or not a Tenure peer port. A proxy \
                 between members must run in TCP mode",
            ));
        }
        if let Some(frame) = decoder.next_frame().map_err(invalid)? {
            return Ok(frame);
        }
        if stream.read_buf(decoder.buffer()).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
}

pub(crate) fn invalid(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

/// Whether an error means that the connection was closed or timed out.
pub(super) fn is_end(error: &io::Error) -> bool {
    use io::ErrorKind::{ConnectionAborted, ConnectionReset, TimedOut, UnexpectedEof};
    matches!(error.kind(), UnexpectedEof | ConnectionReset | ConnectionAborted | TimedOut)
}
