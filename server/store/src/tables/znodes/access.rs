//! Checks ACLs for a series of operations of one client.

use std::borrow::Cow;
use std::collections::BTreeMap;

use super::acl::{self, Identity, perms};
use super::node::Node;

/// The encoded size from which an ACL is cached. Checking a shorter ACL is faster than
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

    /// Like [`Self::new`], without a pass over the identities, which must be sorted.
    pub fn sorted(identities: &'a [Identity]) -> Access<'a> {
        Access { identities: identities.into(), ..Access::default() }
    }

    /// Whether the client has any of the `wanted` [permissions](perms) for a znode.
    pub fn permits(&mut self, node: &Node, wanted: i32) -> bool {
        let encoded = node.encoded_acl();
        if encoded.len() < MIN_REMEMBERED_BYTES {
            self.checked_bytes += encoded.len();
            return node.permits(&self.identities, wanted);
        }
        let (_, granted) = self.known.entry(node.acl_address()).or_insert_with(|| {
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
