//! The layout of a cluster's ports.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::Path;

use crate::error::Error;
use crate::member::Member;

/// The consecutive ports of a cluster: a client port and a peer port for each member in turn, and
/// then an extra port for each member.
#[derive(Clone, Copy, Debug)]
pub struct Ports {
    /// The address at which all members listen.
    pub host: Ipv4Addr,
    /// The client port of the first member.
    pub first: u16,
    /// The number of members.
    pub members: usize,
}

impl Ports {
    /// The number of ports of each member, including its extra port.
    pub const PER_MEMBER: u16 = 3;

    /// Returns the ports of `members` members at 127.0.0.1, from `first` on.
    pub fn localhost(first: u16, members: usize) -> Ports {
        Ports { host: Ipv4Addr::LOCALHOST, first, members }
    }

    /// Returns the members, with their data and logs in `directory`.
    pub fn members(self, directory: &Path) -> Vec<Member> {
        let member = |at| Member::new(directory, at, self.host, self.client(at).port());
        (0..self.members).map(member).collect()
    }

    /// The address at which the member at `position` serves etcd's clients.
    pub fn client(self, position: usize) -> SocketAddr {
        self.address(2 * position)
    }

    /// The address at which the member at `position` listens for its peers.
    pub fn peer(self, position: usize) -> SocketAddr {
        self.address(2 * position + 1)
    }

    /// An address that the caller may use for the member at `position`, such as for ZooKeeper's
    /// clients or for a proxy.
    pub fn extra(self, position: usize) -> SocketAddr {
        self.address(2 * self.members + position)
    }

    /// Checks that all ports are free. A conflict is then reported once instead of in a member's
    /// log, and no client writes to some other server that has one of the ports.
    pub fn check_free(self) -> Result<(), Error> {
        for offset in 0..self.members * usize::from(Ports::PER_MEMBER) {
            let address = self.address(offset);
            let port = address.port();
            TcpListener::bind(address).map_err(|cause| Error::Port { port, cause })?;
        }
        Ok(())
    }

    fn address(self, offset: usize) -> SocketAddr {
        (self.host, self.first + offset as u16).into()
    }
}
