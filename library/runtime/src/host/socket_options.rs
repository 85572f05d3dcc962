//! The TCP options of peer connections.

use std::io;
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use tenure_net::socket::Socket;
use tokio_util::either::Either;

/// The time after which a connection fails if the peer has disappeared without closing it, because
/// its machine or the network failed. By default TCP would wait for minutes, even after the peer is
/// back.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(3);
/// The interval between TCP keepalive probes on an idle connection.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);
/// The limit on the unsent data in a socket's buffer (`TCP_NOTSENT_LOWAT`). Tunnels and messages
/// take turns only before the socket, which would otherwise hold a tunnel's whole window.
#[cfg(target_os = "linux")]
const MAX_UNSENT_BYTES: u32 = 64 << 10;

/// Configures a peer socket: disables Nagle's algorithm, and enables the timeouts that detect a
/// dead connection.
pub(crate) fn prepare(socket: &Socket) -> io::Result<()> {
    // Only TCP needs these options. On a Unix socket, the kernel detects that the other end is
    // gone.
    let Either::Left(stream) = socket else { return Ok(()) };
    stream.set_nodelay(true)?;
    let socket = SockRef::from(stream);
    let keepalive =
        TcpKeepalive::new().with_time(KEEPALIVE_INTERVAL).with_interval(KEEPALIVE_INTERVAL);
    let probes = SILENCE_TIMEOUT.as_secs() / KEEPALIVE_INTERVAL.as_secs();
    socket.set_tcp_keepalive(&keepalive.with_retries(probes as u32))?;
    // On other systems, the system's longer default timeout applies to unacknowledged data.
    #[cfg(target_os = "linux")]
    socket.set_tcp_user_timeout(Some(SILENCE_TIMEOUT))?;
    #[cfg(target_os = "linux")]
    socket.set_tcp_notsent_lowat(MAX_UNSENT_BYTES)?;
    Ok(())
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use tokio::io::AsyncWriteExt;
    use tokio::net::{TcpListener, TcpStream};
    use tokio::time::timeout;

    use super::*;

    #[tokio::test]
    async fn a_congested_socket_holds_far_less_than_the_window_of_a_tunnel() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        SockRef::from(&listener).set_recv_buffer_size(32 << 10).unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let mut socket = Either::Left(stream);
        prepare(&socket).unwrap();
        let data = vec![0; tenure_peer::TUNNEL_WINDOW_BYTES / 4];
        timeout(Duration::from_millis(100), socket.write_all(&data)).await.unwrap_err();
    }
}
