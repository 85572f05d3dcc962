//! Relayed connections: opens and accepts a connection inside a tunnel of the mesh.
//!
//! TLS and the handshake run between the two ends, as on a socket. Only the check of the source
//! address is left to the relay, which alone sees that address.

use std::io;
use std::sync::Arc;

use tenure_net::tls::{self, Stream};
use tenure_net::{ReasonThrottle, Url, socket};
use tenure_peer::{FrameDecoder, Lane};
use tenure_raft::NodeId;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::connection::{invalid, is_end};
use super::handshake::{Established, HANDSHAKE_TIMEOUT, initiate_relayed, respond};
use super::member_list::TransportContext;
use super::mesh::Tunnel;
use super::receiver::Receiver;

/// Connects to `peer` through a relay, and returns that relay too. `url` is one of the peer's URLs,
/// for which its certificate must be valid.
pub(super) async fn connect(
    peer: NodeId,
    lane: Lane,
    url: &Url,
    transport: &TransportContext,
) -> io::Result<(NodeId, Established)> {
    let connect = async {
        let (tunnel, peer_has_tls) = open_fastest(peer, lane, transport).await?;
        let relay = tunnel.relay();
        let socket = socket::other(tunnel);
        let stream = if uses_tls(url, peer_has_tls, transport.terminates_tls())? {
            tls::connect(url, socket, &transport.tls).await?
        } else {
            Stream::Plain(socket)
        };
        Ok((relay, initiate_relayed(stream, peer, lane, transport).await?))
    };
    timeout(HANDSHAKE_TIMEOUT, connect).await?
}

/// Decides whether a tunnel to the peer at `url` is encrypted. The relay could forge
/// `peer_has_tls`, so a member that has TLS itself never drops it for that reason.
fn uses_tls(url: &Url, peer_has_tls: bool, has_tls: bool) -> io::Result<bool> {
    let is_behind_tls_proxies = !peer_has_tls && !has_tls;
    if peer_has_tls == url.is_encrypted() || is_behind_tls_proxies {
        return Ok(peer_has_tls);
    }
    Err(invalid(format!("the peer does not listen with the scheme of its URL {url}")))
}

/// Opens a tunnel through each relay, and keeps the one on which the peer responds first. Also
/// returns whether the peer expects TLS.
async fn open_fastest(
    peer: NodeId,
    lane: Lane,
    transport: &TransportContext,
) -> io::Result<(Tunnel, bool)> {
    let mesh = transport.mesh(lane);
    let relays: Vec<NodeId> = mesh.routes().borrow().relays(peer).collect();
    let mut attempts = JoinSet::new();
    for relay in relays {
        let mut tunnel = mesh.open(relay, peer, transport.host.random());
        attempts.spawn(async move { tunnel.read_u8().await.map(|byte| (tunnel, byte != 0)) });
    }
    while let Some(attempt) = attempts.join_next().await {
        if let Ok(Ok(opened)) = attempt {
            return Ok(opened);
        }
    }
    Err(io::ErrorKind::ConnectionReset.into())
}

/// Receives messages on the tunnels that peers open on `lane`.
pub(crate) async fn accept_tunnels(
    mut tunnels: mpsc::UnboundedReceiver<Tunnel>,
    lane: Lane,
    transport: Arc<TransportContext>,
) {
    let mut connections = JoinSet::new();
    let mut rejections = ReasonThrottle::default();
    loop {
        tokio::select! {
            biased;
            Some(ended) = connections.join_next() => {
                if let Ok((peer, Err(error))) = ended
                    && !is_end(&error)
                    && let Some(times) = rejections.record(error.to_string())
                {
                    tracing::warn!(%peer, %error, times, "rejected a relayed connection");
                }
            }
            Some(tunnel) = tunnels.recv() => {
                let peer = format!("{:x}", tunnel.peer().as_u64());
                let transport = transport.clone();
                connections.spawn(async move { (peer, serve(tunnel, lane, transport).await) });
            }
            else => return,
        }
    }
}

/// Receives messages until the tunnel is closed. Fails if the handshake does.
async fn serve(mut tunnel: Tunnel, lane: Lane, transport: Arc<TransportContext>) -> io::Result<()> {
    let peer = tunnel.peer();
    let address = format!("relay {:x}", tunnel.relay().as_u64());
    let mut decoder = FrameDecoder::new();
    let handshake = async {
        let has_tls = transport.terminates_tls();
        tunnel.write_u8(has_tls.into()).await?;
        let socket = socket::other(tunnel);
        let mut stream =
            if has_tls { transport.tls.accept(socket).await? } else { Stream::Plain(socket) };
        let accepted = respond(&mut stream, &mut decoder, Some((peer, lane)), &transport).await?;
        io::Result::Ok((stream, accepted))
    };
    if let (stream, Some((connection, urls))) = timeout(HANDSHAKE_TIMEOUT, handshake).await?? {
        Receiver { decoder, connection, urls, address }.receive(stream, transport).await;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_relay_cannot_make_a_member_drop_tls() {
        let url = "https://127.0.0.1:2380".parse().unwrap();
        assert!(uses_tls(&url, true, true).unwrap());
        uses_tls(&url, false, true).unwrap_err();
        assert!(!uses_tls(&url, false, false).unwrap(), "proxies terminate TLS");
    }
}
