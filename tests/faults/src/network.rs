//! The network between the members. Each member has a proxy in front of its peer port, and the
//! other members know only the proxy's address.
//!
//! A connection carries messages in one direction, and its handshake has that direction and the
//! dialing member's address (docs/internals/protocol.md, "Connections"). So the proxy knows the
//! sender, and can treat the messages from n1 to n2 differently from those from n2 to n1: a link is
//! one direction between two members.

use std::io;
use std::sync::Arc;

use tenure_launcher::Ports;
use tenure_proxy::{Dialer, Direction, Handshake, Link, Network, Route};

use crate::hello;

/// Starts a proxy at the extra port of each member.
pub(crate) fn start(ports: Ports) -> io::Result<Network> {
    let route = |to| Route {
        listen: ports.extra(to),
        target: ports.peer(to),
        to,
        dialer: Dialer::ByHandshake(Arc::new(move |received| identify(received, ports))),
        waits_for_target: false,
    };
    Network::start(ports.members, (0..ports.members).map(route).collect(), Link::OPEN)
}

/// Finds the member that has sent the bytes `received`, by the address of its proxy. Other
/// connections are not restricted: garbage has to arrive, and a joining member is not known yet.
fn identify(received: &[u8], ports: Ports) -> Handshake {
    if hello::is_cut_off(received) {
        return Handshake::Incomplete;
    }
    let peer_urls = hello::peer_urls(received).unwrap_or_default();
    let is_dialer = |at: &usize| peer_urls.contains(&format!("http://{}", ports.extra(*at)));
    match (0..ports.members).find(is_dialer) {
        None => Handshake::Unknown,
        Some(at) if hello::is_request(received) => Handshake::Member(at, Direction::ToDialer),
        Some(at) => Handshake::Member(at, Direction::FromDialer),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hello::tests::hello;

    #[test]
    fn the_handshake_names_the_dialer_and_the_direction() {
        let ports = Ports::localhost(100, 3);
        let mut second = ports.members("".as_ref()).remove(1);
        let direct = hello(second.peer_url(), false);
        assert_eq!(identify(&direct, ports), Handshake::Unknown);
        assert_eq!(identify(&direct[..9], ports), Handshake::Incomplete);
        assert_eq!(identify(b"GET / HTTP/1.1", ports), Handshake::Unknown);

        second.proxy = Some(ports.extra(1));
        let identity = |is_request| identify(&hello(second.peer_url(), is_request), ports);
        assert_eq!(identity(false), Handshake::Member(1, Direction::FromDialer));
        assert_eq!(identity(true), Handshake::Member(1, Direction::ToDialer));
    }
}
