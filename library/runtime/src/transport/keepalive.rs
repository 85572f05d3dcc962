//! Keepalives, which both ends of a connection send.
//!
//! TCP's own keepalives end at a proxy. The proxy would close a connection that has no messages,
//! which looks like a failed leader, and would keep one open whose other end is gone.

use std::future::pending;
use std::io;
use std::time::Duration;

use bytes::BytesMut;
use tenure_peer::encode_keepalive;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at};

use crate::connections::PeerConnection;

const INTERVAL: Duration = Duration::from_secs(1);
/// The number of whole intervals without data after which a connection counts as broken. Intervals
/// are counted, rather than timed, so that a pause of this process breaks no connection.
const MAX_SILENT_INTERVALS: u32 = 5;

/// The timer for one direction of a connection. It never fires if the peer has no keepalives.
pub(super) struct Keepalive(Option<Interval>);

impl Keepalive {
    pub(super) fn new(connection: &PeerConnection) -> Keepalive {
        Keepalive(connection.has_requests().then(|| {
            let mut ticks = interval_at(Instant::now() + INTERVAL, INTERVAL);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            ticks
        }))
    }

    /// Waits until the next keepalive is due.
    pub(super) async fn due(&mut self) {
        match &mut self.0 {
            Some(ticks) => _ = ticks.tick().await,
            None => pending().await,
        }
    }

    /// Appends the next bytes from `reader` to `buffer`. Fails if the connection is closed, or
    /// stays silent.
    pub(super) async fn fill(
        &mut self,
        reader: &mut (impl AsyncRead + Unpin),
        buffer: &mut BytesMut,
    ) -> io::Result<()> {
        for _ in 0..=MAX_SILENT_INTERVALS {
            tokio::select! {
                biased;
                count = reader.read_buf(buffer) => match count? {
                    0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                    _ => return Ok(()),
                },
                () = self.due() => {}
            }
        }
        Err(io::ErrorKind::TimedOut.into())
    }
}

pub(super) async fn write_keepalive(writer: &mut (impl AsyncWrite + Unpin)) -> io::Result<()> {
    let mut out = BytesMut::new();
    encode_keepalive(&mut out);
    writer.write_all(&out).await?;
    writer.flush().await
}
