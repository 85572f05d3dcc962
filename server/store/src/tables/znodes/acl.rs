//! Access control lists. Each znode has its own; nothing is inherited.

use core::cell::LazyCell;
use core::net::IpAddr;

use bytes::Bytes;

use crate::wire::{DecodeError, Reader, put_bytes, put_signed};

/// The bits of [`AclEntry::perms`].
pub mod perms {
    /// Permission to read the data and list the children.
    pub const READ: i32 = 1;
    /// Permission to set the data.
    pub const WRITE: i32 = 2;
    /// Permission to create a child.
    pub const CREATE: i32 = 4;
    /// Permission to delete a child.
    pub const DELETE: i32 = 8;
    /// Permission to set the ACL.
    pub const ADMIN: i32 = 16;
    /// All five permissions.
    pub const ALL: i32 = 31;
}

/// An authentication scheme of ZooKeeper: the way in which an identity is established.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scheme {
    /// No authentication: the id `anyone` matches every client.
    World,
    /// Authentication by password; the id is the user name, a colon and a hash.
    Digest,
    /// Authentication by the client's IP address; in an ACL the id may be a network.
    Ip,
    /// Authentication by SASL; the id is the user name.
    Sasl,
    /// Authentication by a TLS certificate; the id is the certificate's subject.
    X509,
    /// The superuser, who passes every check.
    Super,
}

impl Scheme {
    const ALL: [Scheme; 6] =
        [Scheme::World, Scheme::Digest, Scheme::Ip, Scheme::Sasl, Scheme::X509, Scheme::Super];

    /// The scheme's name in ZooKeeper.
    pub fn name(self) -> &'static str {
        ["world", "digest", "ip", "sasl", "x509", "super"][self as usize]
    }

    /// Returns the scheme with this name, if there is one.
    pub fn from_name(name: &[u8]) -> Option<Scheme> {
        Scheme::ALL.into_iter().find(|scheme| scheme.name().as_bytes() == name)
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<Scheme, DecodeError> {
        let number = reader.byte("scheme")?;
        Scheme::ALL
            .get(usize::from(number))
            .copied()
            .ok_or(DecodeError::UnknownTag("scheme", number))
    }
}

/// An authenticated identity of a connection's client.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Identity {
    /// The scheme by which the client authenticated.
    pub scheme: Scheme,
    /// The client's id within the scheme.
    pub id: Bytes,
}

/// An entry of an ACL, which grants permissions to an identity.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct AclEntry<'a> {
    /// The granted permissions, as a bit set of [`perms`].
    pub perms: i32,
    /// The authentication scheme of the identity.
    pub scheme: Scheme,
    /// The id of the identity within its scheme.
    pub id: &'a [u8],
}

impl AclEntry<'_> {
    /// The entry that grants all permissions to every client.
    pub const OPEN: AclEntry<'static> =
        AclEntry { perms: perms::ALL, scheme: Scheme::World, id: b"anyone" };
}

/// An access control list, in encoded form. The default is [`AclEntry::OPEN`] alone, which most
/// znodes have, and which takes no memory.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Acl(pub(super) Bytes);

impl Acl {
    /// Encodes an ACL with these entries. No entries give the default, open ACL.
    pub fn new<'a>(entries: impl IntoIterator<Item = AclEntry<'a>>) -> Acl {
        let mut out = Vec::new();
        let mut is_open = true;
        for entry in entries {
            is_open = out.is_empty() && entry == AclEntry::OPEN;
            put_signed(entry.perms.into(), &mut out);
            out.push(entry.scheme as u8);
            put_bytes(entry.id, &mut out);
        }
        if is_open { Acl::default() } else { Acl(out.into()) }
    }

    /// Returns the ACL's entries, in order.
    pub fn entries(&self) -> impl Iterator<Item = AclEntry<'_>> {
        entries(&self.0)
    }
}

pub(super) fn entries(encoded: &[u8]) -> impl Iterator<Item = AclEntry<'_>> {
    let mut reader = Reader::copying(encoded);
    let next = move || {
        let perms = reader.signed().ok()? as i32;
        let scheme = Scheme::decode(&mut reader).ok()?;
        Some(AclEntry { perms, scheme, id: reader.slice().ok()? })
    };
    encoded.is_empty().then_some(AclEntry::OPEN).into_iter().chain(std::iter::from_fn(next))
}

/// Returns the subset of the `wanted` permissions that the encoded ACL grants to any of the
/// `identities`, which must be sorted.
pub(super) fn granted(encoded: &[u8], identities: &[Identity], wanted: i32) -> i32 {
    if identities.last().is_some_and(|identity| identity.scheme == Scheme::Super) {
        return wanted;
    }
    let address = LazyCell::new(|| {
        let first = identities.get(identities.partition_point(|it| it.scheme < Scheme::Ip));
        Some(parse_network(&first.filter(|it| it.scheme == Scheme::Ip)?.id)?.0)
    });
    let matches = |entry: AclEntry<'_>| match entry.scheme {
        Scheme::World => true,
        Scheme::Ip => address.is_some_and(|address| is_in_network(address, entry.id)),
        scheme => {
            identities.binary_search_by_key(&(scheme, entry.id), |it| (it.scheme, &it.id)).is_ok()
        }
    };
    let mut missing = wanted;
    for entry in entries(encoded) {
        if entry.perms & missing != 0 && matches(entry) {
            missing &= !entry.perms;
        }
        if missing == 0 {
            break;
        }
    }
    wanted & !missing
}

/// Parses `address` or `address/bits` into an IP address and a prefix length; `None` if `id` is
/// invalid.
pub fn parse_network(id: &[u8]) -> Option<(IpAddr, u32)> {
    let id = std::str::from_utf8(id).ok()?;
    let (address, bits) =
        id.split_once('/').map_or((id, None), |(address, bits)| (address, Some(bits)));
    let address: IpAddr = address.parse().ok()?;
    let width = if address.is_ipv4() { 32 } else { 128 };
    let bits = bits.map_or(Some(width), |bits| bits.parse().ok())?;
    (bits <= width).then_some((address, bits))
}

fn is_in_network(address: IpAddr, network: &[u8]) -> bool {
    // Parsing takes most of the time of a check, and only IPv6 addresses have colons.
    if network.contains(&b':') != address.is_ipv6() {
        return false;
    }
    match (address, parse_network(network)) {
        (IpAddr::V4(one), Some((IpAddr::V4(other), bits))) => {
            (one.to_bits() ^ other.to_bits()).leading_zeros() >= bits
        }
        (IpAddr::V6(one), Some((IpAddr::V6(other), bits))) => {
            (one.to_bits() ^ other.to_bits()).leading_zeros() >= bits
        }
        _ => false,
    }
}
