//! Relayed connections: opens and accepts a connection inside a tunnel of the mesh.
//!
//! TLS and the handshake run between the two ends, as on a socket. Only the checks of the source
//! address, which the relay alone sees, and of the certificate's hosts are left to the relay.

use std::io;
use std::sync::Arc;

use tenure_net::tls::{self, Stream};
use tenure_net::{ReasonThrottle, Url, socket};
use tenure_peer::{FrameDecoder, Lane};
use tenure_raft::NodeId;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tracing::Instrument;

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
        let own = Encryption::new(&transport.listen_urls, &transport.listed_urls());
        let stream = if uses_tls(url, peer_has_tls, own)? {
            tls::connect(url, socket, &transport.tls).await?
        } else {
            Stream::Plain(socket)
        };
        Ok((relay, initiate_relayed(stream, peer, lane, transport).await?))
    };
    timeout(HANDSHAKE_TIMEOUT, connect).await?
}

/// The place where the connections to a member's listed URLs are decrypted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Encryption {
    Nowhere,
    Member,
    Proxy,
}

impl Encryption {
    fn new(bound_urls: &[Url], listed_urls: &[Url]) -> Encryption {
        let listens = |with_tls| bound_urls.iter().any(|url| url.is_encrypted() == with_tls);
        let is_listed_only = |with_tls| {
            !listed_urls.is_empty() && listed_urls.iter().all(|url| url.is_encrypted() == with_tls)
        };
        if listens(false) && is_listed_only(false) {
            Encryption::Nowhere
        } else if listens(true) {
            Encryption::Member
        } else if is_listed_only(true) {
            Encryption::Proxy
        } else {
            Encryption::Nowhere
        }
    }
}

/// Decides whether a tunnel to the peer at `url` is encrypted. The relay could forge
/// `peer_has_tls`, so only a member that is behind a proxy itself drops TLS for that reason.
fn uses_tls(url: &Url, peer_has_tls: bool, own: Encryption) -> io::Result<bool> {
    let is_behind_tls_proxies = !peer_has_tls && own == Encryption::Proxy;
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

/// Receives messages on the tunnels that peers open on `lane`. Their handshakes run on
/// `handshake_runtime`, where TLS cannot delay the event loop.
pub(crate) async fn accept_tunnels(
    mut tunnels: mpsc::UnboundedReceiver<Tunnel>,
    lane: Lane,
    handshake_runtime: Handle,
    transport: Arc<TransportContext>,
) {
    let mut handshakes = JoinSet::<(String, io::Result<Option<(Stream, Receiver)>>)>::new();
    let mut connections = JoinSet::new();
    let mut rejections = ReasonThrottle::default();
    loop {
        tokio::select! {
            biased;
            Some(_) = connections.join_next() => {}
            Some(done) = handshakes.join_next() => match done {
                Ok((_, Ok(Some((stream, receiver))))) => {
                    let receive = receiver.receive(stream, transport.clone());
                    connections.spawn(receive.in_current_span());
                }
                Ok((peer, Err(error))) if !is_end(&error) => {
                    if let Some(times) = rejections.record(format!("{peer} {error}")) {
                        tracing::warn!(%peer, %error, times, "rejected a relayed connection");
                    }
                }
                Ok(_) | Err(_) => {}
            },
            Some(tunnel) = tunnels.recv() => {
                let peer = format!("{:x}", tunnel.peer().as_u64());
                let transport = transport.clone();
                let task = async move { (peer, accept(tunnel, lane, &transport).await) };
                handshakes.spawn_on(task.in_current_span(), &handshake_runtime);
            }
            else => return,
        }
    }
}

/// Runs the handshake in an inbound tunnel. Returns `None` if the peer only wanted the member list.
async fn accept(
    mut tunnel: Tunnel,
    lane: Lane,
    transport: &TransportContext,
) -> io::Result<Option<(Stream, Receiver)>> {
    let peer = tunnel.peer();
    let address = format!("relay {:x}", tunnel.relay().as_u64());
    let mut decoder = FrameDecoder::new();
    let handshake = async {
        let own = Encryption::new(&transport.listen_urls, &transport.listed_urls());
        let has_tls = own == Encryption::Member;
        tunnel.write_u8(has_tls.into()).await?;
        let socket = socket::other(tunnel);
        let mut stream =
            if has_tls { transport.tls.accept(socket).await? } else { Stream::Plain(socket) };
        let accepted = respond(&mut stream, &mut decoder, Some((peer, lane)), transport).await?;
        io::Result::Ok((stream, accepted))
    };
    let (stream, accepted) = timeout(HANDSHAKE_TIMEOUT, handshake).await??;
    Ok(accepted.map(|(connection, urls)| (stream, Receiver { decoder, connection, urls, address })))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn url(scheme: &str) -> Url {
        format!("{scheme}://127.0.0.1:2380").parse().unwrap()
    }

    fn member(listening: &str, listed: &str) -> Encryption {
        let urls = |schemes: &str| schemes.split_whitespace().map(url).collect::<Vec<_>>();
        Encryption::new(&urls(listening), &urls(listed))
    }

    #[test]
    fn a_relay_cannot_make_a_member_drop_tls() {
        let url = url("https");
        for (listening, listed) in
            [("https", "https"), ("http", "http"), ("http", ""), ("http", "http https")]
        {
            assert!(uses_tls(&url, true, member(listening, listed)).unwrap());
            uses_tls(&url, false, member(listening, listed)).unwrap_err();
        }
        assert!(!uses_tls(&url, false, member("http", "https")).unwrap(), "proxies terminate TLS");
    }

    #[test]
    fn a_member_with_both_kinds_of_listener_expects_the_listed_scheme() {
        assert_eq!(member("http https", "http"), Encryption::Nowhere);
        for listed in ["https", "http https", ""] {
            assert_eq!(member("http https", listed), Encryption::Member);
        }
        assert_eq!(member("https", "http"), Encryption::Member);
    }
}
