//! Checks ACLs for a series of operations of one client.

use std::borrow::Cow;
use std::collections::BTreeMap;

use super::acl::{self, Identity, perms};
use super::node::Node;

/// A shorter ACL is checked faster than its result is looked up.
const MIN_REMEMBERED_BYTES: usize = 256;

/// What a client may do. An ACL can be as long as a request, and so can a multi; so each long ACL is read only once.
#[derive(Debug, Default)]
pub struct Access<'a> {
    /// Sorted.
    identities: Cow<'a, [Identity]>,
    /// The permissions, by the address of the encoded ACL. The znode keeps that address from being used again.
    known: BTreeMap<usize, (Node, i32)>,
    checked_bytes: usize,
}

impl<'a> Access<'a> {
    /// For a client that has proved these.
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

    /// How many bytes of ACLs it has read: a measure of its work.
    pub fn checked_bytes(&self) -> usize {
        self.checked_bytes
    }
}
