//! The IP address of a run. Each run has its own loopback address, so that no other program takes a
//! member's port while the member is down.

use std::net::{Ipv4Addr, SocketAddrV4};

/// Returns this run's loopback address, which is derived from the process id.
pub(crate) fn own() -> Ipv4Addr {
    let [_, high, middle, low] = std::process::id().to_be_bytes();
    // In 127.0.0.0/8, outside the addresses that other programs usually use.
    Ipv4Addr::new(127, 128 | high, middle, low)
}

/// Returns the socket address of `port` on this run's loopback address.
pub(crate) fn at(port: u16) -> SocketAddrV4 {
    SocketAddrV4::new(own(), port)
}
