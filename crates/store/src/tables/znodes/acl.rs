//! Access control lists. Each znode has its own; nothing is inherited.

use core::cell::LazyCell;
use core::net::IpAddr;

use bytes::Bytes;

use crate::wire::{DecodeError, Reader, put_bytes, put_signed};

/// The largest encoded list. Every request on a znode may look at all of it.
pub const MAX_ACL_BYTES: usize = 16 << 10;
const MAX_ACL_ENTRIES: usize = 128;

/// The bits of [`AclEntry::perms`].
pub mod perms {
    /// Read the data and list the children.
    pub const READ: i32 = 1;
    /// Set the data.
    pub const WRITE: i32 = 2;
    /// Create a child.
    pub const CREATE: i32 = 4;
    /// Delete a child.
    pub const DELETE: i32 = 8;
    /// Set the ACL.
    pub const ADMIN: i32 = 16;
    /// All of them.
    pub const ALL: i32 = 31;
}

/// How an identity was established.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scheme {
    /// Not at all: the id `anyone` matches every client.
    World,
    /// By a password; the id is `user:` and a hash.
    Digest,
    /// By the client's address; in an ACL the id may be a network.
    Ip,
    /// By SASL; the id is the user name.
    Sasl,
    /// By a TLS certificate; the id is its subject.
    X509,
    /// The superuser, who passes every check.
    Super,
}

impl Scheme {
    const ALL: [Scheme; 6] =
        [Scheme::World, Scheme::Digest, Scheme::Ip, Scheme::Sasl, Scheme::X509, Scheme::Super];

    /// Its name in ZooKeeper.
    pub fn name(self) -> &'static str {
        ["world", "digest", "ip", "sasl", "x509", "super"][self as usize]
    }

    /// The scheme of this name.
    pub fn named(name: &[u8]) -> Option<Scheme> {
        Scheme::ALL.into_iter().find(|scheme| scheme.name().as_bytes() == name)
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<Scheme, DecodeError> {
        let number = reader.byte("scheme")?;
        Scheme::ALL.get(usize::from(number)).copied().ok_or(DecodeError::UnknownTag("scheme", number))
    }
}

/// Something that a connection has proved about its client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    /// How.
    pub scheme: Scheme,
    /// The id within that scheme.
    pub id: Bytes,
}

/// Grants permissions to an identity.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct AclEntry<'a> {
    /// A set of [`perms`].
    pub perms: i32,
    /// The scheme of the id.
    pub scheme: Scheme,
    /// The id.
    pub id: &'a [u8],
}

impl AclEntry<'_> {
    /// Everything, for everybody.
    pub const OPEN: AclEntry<'static> = AclEntry { perms: perms::ALL, scheme: Scheme::World, id: b"anyone" };
}

/// How many bytes of ACLs the operations of one multi may check: some tens of milliseconds of work.
pub const MAX_CHECKED_ACL_BYTES: usize = 2 << 20;

/// An encoded list of entries. The default is [`AclEntry::OPEN`] alone, which most znodes have, and takes no memory.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Acl(pub(super) Bytes);

impl Acl {
    /// A list of these entries; none if it exceeds [`MAX_ACL_BYTES`] or 128 entries. An empty list is the open one.
    pub fn new<'a>(entries: impl IntoIterator<Item = AclEntry<'a>>) -> Option<Acl> {
        let (mut out, mut is_open) = (Vec::new(), true);
        for (at, entry) in entries.into_iter().enumerate() {
            is_open = out.is_empty() && entry == AclEntry::OPEN;
            put_signed(entry.perms.into(), &mut out);
            out.push(entry.scheme as u8);
            put_bytes(entry.id, &mut out);
            if out.len() > MAX_ACL_BYTES || at >= MAX_ACL_ENTRIES {
                return None;
            }
        }
        Some(if is_open { Acl::default() } else { Acl(out.into()) })
    }

    /// The entries, in their order.
    pub fn entries(&self) -> impl Iterator<Item = AclEntry<'_>> {
        entries(&self.0)
    }
}

/// Whether decoded bytes are within the limits of [`Acl::new`].
pub(super) fn is_bounded(encoded: &[u8]) -> bool {
    encoded.len() <= MAX_ACL_BYTES && entries(encoded).nth(MAX_ACL_ENTRIES).is_none()
}

pub(super) fn entries(encoded: &[u8]) -> impl Iterator<Item = AclEntry<'_>> {
    let mut reader = Reader::copying(encoded);
    let next = move || {
        let (perms, scheme) = (reader.signed().ok()? as i32, Scheme::decode(&mut reader).ok()?);
        Some(AclEntry { perms, scheme, id: reader.slice().ok()? })
    };
    encoded.is_empty().then_some(AclEntry::OPEN).into_iter().chain(std::iter::from_fn(next))
}

/// Whether the list grants any of the `wanted` permissions to any of the identities.
pub(super) fn permits(encoded: &[u8], identities: &[Identity], wanted: i32) -> bool {
    let address =
        LazyCell::new(|| Some(parse_network(&identities.iter().find(|it| it.scheme == Scheme::Ip)?.id)?.0));
    let grants = |entry: AclEntry<'_>| {
        entry.perms & wanted != 0
            && match entry.scheme {
                Scheme::World => true,
                Scheme::Ip => address.is_some_and(|address| is_in_network(address, entry.id)),
                scheme => identities.iter().any(|it| it.scheme == scheme && it.id == entry.id),
            }
    };
    entries(encoded).any(grants) || identities.iter().any(|identity| identity.scheme == Scheme::Super)
}

/// The address and the prefix length of `address` or `address/bits`.
pub fn parse_network(id: &[u8]) -> Option<(IpAddr, u32)> {
    let id = std::str::from_utf8(id).ok()?;
    let (address, bits) = id.split_once('/').map_or((id, None), |(address, bits)| (address, Some(bits)));
    let address: IpAddr = address.parse().ok()?;
    let width = if address.is_ipv4() { 32 } else { 128 };
    let bits = bits.map_or(Some(width), |bits| bits.parse().ok())?;
    (bits <= width).then_some((address, bits))
}

fn is_in_network(address: IpAddr, network: &[u8]) -> bool {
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
