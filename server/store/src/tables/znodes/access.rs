//! Checks ACLs for a series of operations of one client, and for many clients of one znode.

use core::net::IpAddr;
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use super::acl::{self, Identity, Scheme, parse_network, perms};
use super::node::Node;

/// The encoded size from which an ACL is cached or indexed. Checking a shorter ACL is faster than
/// looking up a cached result.
const MIN_REMEMBERED_BYTES: usize = 256;

/// Maximum total size of the ACLs that one request may have checked. The check cannot be
/// interrupted, and this much takes up to 50 ms. A member enforces the limit before it proposes a
/// request.
pub const MAX_CHECKED_ACL_BYTES: usize = 8 << 20;

/// An ACL checker for the operations of one client. Both an ACL and a multi can be nearly as large
/// as a request, so the checker caches its result for each long ACL instead of scanning it for each
/// operation.
#[derive(Debug, Default)]
pub struct Access<'a> {
    /// The client's identities, sorted.
    identities: Cow<'a, [Identity]>,
    /// The cached permissions, by the memory address of the encoded ACL. Each entry holds its
    /// znode, which prevents the address from being reused.
    known: BTreeMap<usize, (Node, i32)>,
    checked_bytes: usize,
}

impl<'a> Access<'a> {
    /// Creates the access checker for a client with these authenticated identities.
    pub fn new(identities: &'a [Identity]) -> Access<'a> {
        let mut identities = Cow::from(identities);
        if !identities.is_sorted() {
            identities.to_mut().sort_unstable();
        }
        Access { identities, ..Access::default() }
    }

    /// Whether the client has any of the `wanted` [permissions](perms) for a znode.
    pub fn permits(&mut self, node: &Node, wanted: i32) -> bool {
        let encoded = node.encoded_acl();
        if encoded.len() < MIN_REMEMBERED_BYTES {
            self.checked_bytes += encoded.len();
            return node.permits(&self.identities, wanted);
        }
        let (_, granted) = self.known.entry(encoded.as_ptr().addr()).or_insert_with(|| {
            self.checked_bytes += encoded.len();
            (node.clone(), acl::granted(encoded, &self.identities, perms::ALL))
        });
        *granted & wanted != 0
    }

    /// The total size of the ACLs that this checker has scanned, in bytes: a measure of its work.
    pub fn checked_bytes(&self) -> usize {
        self.checked_bytes
    }
}

/// A checker of the read permission on one znode, for many clients. A long ACL is indexed once, and
/// each client then takes a few lookups.
#[derive(Debug)]
pub struct Readers<'a> {
    node: &'a Node,
    /// The identities that the znode's ACL allows to read, indexed for lookups; `None` if the ACL
    /// is short enough to be scanned.
    index: Option<ReaderIndex<'a>>,
}

#[derive(Debug, Default)]
struct ReaderIndex<'a> {
    is_public: bool,
    ids: BTreeSet<(Scheme, &'a [u8])>,
    /// The networks that may read, by prefix length, each in the form that [`prefix`] returns.
    networks: BTreeMap<u32, BTreeSet<(bool, u128)>>,
}

/// Returns whether `address` is IPv4, and its first `bits` bits.
fn prefix(address: IpAddr, bits: u32) -> (bool, u128) {
    let aligned = match address {
        IpAddr::V4(address) => u128::from(address.to_bits()) << 96,
        IpAddr::V6(address) => address.to_bits(),
    };
    (address.is_ipv4(), aligned.checked_shr(128 - bits).unwrap_or(0))
}

impl<'a> Readers<'a> {
    /// Creates the checker for `node`.
    pub fn new(node: &'a Node) -> Readers<'a> {
        let index = (node.acl_bytes() >= MIN_REMEMBERED_BYTES).then(|| {
            let mut index = ReaderIndex::default();
            for entry in
                acl::entries(node.encoded_acl()).filter(|entry| entry.perms & perms::READ != 0)
            {
                match (entry.scheme, entry.id) {
                    (Scheme::World, _) => index.is_public = true,
                    (Scheme::Ip, id) => {
                        if let Some((address, bits)) = parse_network(id) {
                            index.networks.entry(bits).or_default().insert(prefix(address, bits));
                        }
                    }
                    id => drop(index.ids.insert(id)),
                }
            }
            index
        });
        Readers { node, index }
    }

    /// Whether a client with these identities, which must be sorted, may read the znode. The result
    /// is that of [`Node::permits`].
    pub fn include(&self, identities: &[Identity]) -> bool {
        let Some(index) = &self.index else { return self.node.permits(identities, perms::READ) };
        let is_listed = |Identity { scheme, id }: &Identity| match scheme {
            Scheme::Super => true,
            Scheme::Ip => parse_network(id).is_some_and(|(address, _)| {
                index
                    .networks
                    .iter()
                    .any(|(&bits, networks)| networks.contains(&prefix(address, bits)))
            }),
            _ => index.ids.contains(&(*scheme, &id[..])),
        };
        index.is_public || identities.iter().any(is_listed)
    }
}
