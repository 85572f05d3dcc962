//! Keepalives, which both ends of a connection send.
//!
//! TCP's own keepalives end at a proxy. The proxy would close a connection that has no messages,
//! which looks like a failed leader, and would keep one open whose other end is gone.

use std::io;
use std::time::Duration;

use bytes::BytesMut;
use tenure_peer::encode_keepalive;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at};

use crate::connections::PeerConnection;

/// The interval between the keepalives of the end that sends messages.
pub(super) const SENDER_INTERVAL: Duration = Duration::from_millis(500);
/// The interval between the keepalives of the end that receives messages.
pub(super) const RECEIVER_INTERVAL: Duration = Duration::from_secs(1);
/// The silence after which a relay is preferred to a connection, which stays open.
const SUSPICIOUS_SILENCE: Duration = Duration::from_millis(1500);
/// The silence after which a connection counts as broken.
const MAX_SILENCE: Duration = Duration::from_secs(5);
/// The same for a relayed connection. Its packets may wait behind large messages, and each link of
/// its path is monitored anyway.
const MAX_RELAYED_SILENCE: Duration = Duration::from_secs(30);

/// The timer for one direction of a connection.
pub(super) struct Keepalive {
    ticks: Interval,
    interval: Duration,
    max_silence: Duration,
}

impl Keepalive {
    pub(super) fn new(connection: &PeerConnection, interval: Duration) -> Keepalive {
        let mut ticks = interval_at(Instant::now() + interval, interval);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        let max_silence = if connection.is_relayed() { MAX_RELAYED_SILENCE } else { MAX_SILENCE };
        Keepalive { ticks, interval, max_silence }
    }

    /// Waits until the next keepalive is due.
    pub(super) async fn due(&mut self) {
        self.ticks.tick().await;
    }

    /// Appends the next bytes from `reader` to `buffer`. Fails if the connection is closed, or
    /// stays silent. Before that, `set_silent` is told whether keepalives are overdue.
    pub(super) async fn fill(
        &mut self,
        reader: &mut (impl AsyncRead + Unpin),
        buffer: &mut BytesMut,
        mut set_silent: impl FnMut(bool),
    ) -> io::Result<()> {
        // Whole intervals are counted, rather than timed, so that a pause of this process breaks no
        // connection.
        let mut silence = Duration::ZERO;
        while silence <= self.max_silence {
            tokio::select! {
                biased;
                count = reader.read_buf(buffer) => {
                    if count? == 0 {
                        return Err(io::ErrorKind::UnexpectedEof.into());
                    }
                    set_silent(false);
                    return Ok(());
                }
                () = self.due() => set_silent(silence >= SUSPICIOUS_SILENCE),
            }
            silence += self.interval;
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
