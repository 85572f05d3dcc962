//! The source of a request: a client's address, protocol and user.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use tenure_net::socket::RemoteAddr;

/// The length to which a user name is cut, in bytes.
const MAX_USER_BYTES: usize = 256;
/// The text between the identities of a ZooKeeper client that has several.
const IDENTITY_SEPARATOR: &str = " + ";

/// The protocol of a request.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Protocol {
    /// etcd's gRPC API.
    Grpc,
    /// etcd's JSON gateway, or another HTTP endpoint.
    Http,
    /// ZooKeeper's protocol.
    ZooKeeper,
}

impl Protocol {
    /// The protocol's name in logs and reports.
    pub fn name(self) -> &'static str {
        match self {
            Protocol::Grpc => "grpc",
            Protocol::Http => "http",
            Protocol::ZooKeeper => "zookeeper",
        }
    }
}

/// The address of a client, as precisely as it is known.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Address {
    /// The remote end of a TCP connection.
    Connection(IpAddr, u16),
    /// Any connection from this IP address.
    Host(IpAddr),
    /// A Unix socket.
    Local,
    /// Any client; displayed as an empty string.
    Unknown,
}

impl Address {
    /// Returns the address without its port.
    #[must_use]
    pub fn host(self) -> Address {
        if let Address::Connection(ip, _) = self { Address::Host(ip) } else { self }
    }

    /// Parses `IP:PORT`, `IP` or `local`.
    pub fn parse(text: &str) -> Option<Address> {
        let connection = text.parse().ok().map(|it| RemoteAddr::Address(it).into());
        let host = || text.parse().ok().map(|ip: IpAddr| Address::Host(ip.to_canonical()));
        connection.or_else(host).or((text == "local").then_some(Address::Local))
    }
}

impl From<RemoteAddr> for Address {
    fn from(remote: RemoteAddr) -> Address {
        match remote {
            RemoteAddr::Address(it) => Address::Connection(it.ip().to_canonical(), it.port()),
            RemoteAddr::Local => Address::Local,
        }
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Address::Connection(ip, port) => SocketAddr::new(ip, port).fmt(f),
            Address::Host(ip) => ip.fmt(f),
            Address::Local => f.write_str("local"),
            Address::Unknown => Ok(()),
        }
    }
}

/// The client that has sent a request.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Origin {
    /// The client's address.
    pub address: Address,
    /// The client's protocol.
    pub protocol: Protocol,
    /// The client's user, not escaped. A ZooKeeper client has identities such as `sasl:kafka`.
    pub user: Option<Arc<str>>,
}

/// A hash of fewer and larger parts than the derived one, because every request computes it.
impl Hash for Origin {
    #[inline]
    fn hash<H: Hasher>(&self, state: &mut H) {
        let bits = |ip| match ip {
            IpAddr::V4(ip) => u128::from(ip.to_bits()),
            IpAddr::V6(ip) => ip.to_bits(),
        };
        state.write_u128(match self.address {
            Address::Connection(ip, port) => bits(ip) ^ (u128::from(port) << 112),
            Address::Host(ip) => bits(ip),
            Address::Local | Address::Unknown => 0,
        });
        if let Some(user) = &self.user {
            state.write(user.as_bytes());
        }
    }
}

impl Origin {
    /// Creates the origin of a client without a user.
    pub fn new(address: Address, protocol: Protocol) -> Origin {
        Origin { address, protocol, user: None }
    }

    /// Replaces the user.
    pub fn set_user(&mut self, name: &str) {
        if self.user.as_deref() != Some(name) {
            self.user = Some(name[..name.floor_char_boundary(MAX_USER_BYTES)].into());
        }
    }

    /// Adds an identity of a ZooKeeper client to the user. A proved identity comes first, so that
    /// claimed ones can neither push it out nor choose the client's write rate.
    pub fn add_identity(&mut self, identity: &str) {
        // A claimed name must not pass for two.
        let identity =
            &if is_proved(identity) { identity.to_owned() } else { identity.replace('+', "_") };
        match &self.user {
            Some(_) if self.user_names().any(|known| known == identity) => {}
            Some(known) if is_proved(identity) => {
                self.set_user(&format!("{identity}{IDENTITY_SEPARATOR}{known}"));
            }
            Some(known) => self.set_user(&format!("{known}{IDENTITY_SEPARATOR}{identity}")),
            None => self.set_user(identity),
        }
    }

    /// The name of the user, or each identity of a ZooKeeper client.
    pub(crate) fn user_names(&self) -> impl Iterator<Item = &str> {
        let count = if self.protocol == Protocol::ZooKeeper { usize::MAX } else { 1 };
        self.user.iter().flat_map(move |user| user.splitn(count, IDENTITY_SEPARATOR))
    }

    /// The first name that the client has proved. ZooKeeper's digest scheme accepts any name.
    pub fn verified_user(&self) -> Option<&str> {
        self.user_names().find(|name| self.protocol != Protocol::ZooKeeper || is_proved(name))
    }
}

fn is_proved(identity: &str) -> bool {
    identity.starts_with("sasl:") || identity.starts_with("x509:")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn claimed_names_neither_forge_nor_hide_a_user() {
        let mut origin = Origin::new(Address::Local, Protocol::ZooKeeper);
        origin.add_identity("digest:x + billing");
        assert_eq!((origin.user_names().count(), origin.verified_user()), (1, None));
        (0..9).for_each(|number| origin.add_identity(&format!("digest:{number:064}")));
        origin.add_identity("sasl:kafka");
        assert_eq!(origin.user_names().next(), Some("sasl:kafka"));
    }
}
