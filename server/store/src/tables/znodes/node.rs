//! A znode: its path, data, ACL and metadata.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::fmt;

use bytes::Bytes;
use triomphe::{Arc, ThinArc};

use super::acl::{self, Acl, AclEntry, Identity};
use super::path::{self, DEPTH_BYTES};
use crate::hash::Hasher;

/// The maximum TTL of a znode, in milliseconds, as in ZooKeeper.
pub const MAX_TTL_MS: i64 = (1 << 40) - 1;

/// The approximate memory of a znode besides its path, ACL and data, in bytes.
pub(super) const OVERHEAD_BYTES: u64 = 232;

const CONTENT_DOMAIN: u64 = 20;

/// The kind of a znode, which determines when it is deleted automatically.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Kind {
    /// A znode that is never deleted automatically.
    #[default]
    Persistent,
    /// A znode that is deleted when the session with this id ends. It cannot have children.
    Ephemeral(i64),
    /// A znode that is deleted after it has had no children for some time.
    Container,
    /// A znode that is deleted when it has no children and its data is older than this TTL, in
    /// milliseconds.
    Ttl(i64),
}

/// The metadata that ZooKeeper stores for a znode. [`Stat`] documents the fields that both types
/// have.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[expect(missing_docs, reason = "see Stat")]
pub struct Meta {
    pub kind: Kind,
    pub czxid: i64,
    pub mzxid: i64,
    pub pzxid: i64,
    pub ctime: i64,
    pub mtime: i64,
    pub version: i32,
    pub aversion: i32,
    /// The number of children that were ever created, which is the suffix of the next sequential
    /// child.
    pub created_children: i32,
}

/// The metadata of a znode as clients see it: ZooKeeper's `Stat`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Stat {
    /// The zxid of the znode's creation.
    pub czxid: i64,
    /// The zxid of the last change of the znode's data.
    pub mzxid: i64,
    /// The time of the znode's creation, in milliseconds since 1970.
    pub ctime: i64,
    /// The time of the last change of the znode's data, in milliseconds since 1970.
    pub mtime: i64,
    /// The number of times that the znode's data was set.
    pub version: i32,
    /// The number of times that a child of the znode was created or deleted.
    pub cversion: i32,
    /// The number of times that the znode's ACL was set.
    pub aversion: i32,
    /// The id of the session that owns the znode if it is ephemeral; otherwise 0.
    pub ephemeral_owner: i64,
    /// The length of the znode's data, in bytes.
    pub data_length: i32,
    /// The number of the znode's children.
    pub num_children: i32,
    /// The zxid of the last creation or deletion of a child.
    pub pzxid: i64,
}

/// A znode outside a tree, in the form in which it is imported.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Record {
    /// The znode's path.
    pub path: Bytes,
    /// The znode's data; `None` for null, which ZooKeeper distinguishes from empty data.
    pub data: Option<Bytes>,
    /// The znode's ACL.
    pub acl: Acl,
    /// The znode's kind, zxids, times and versions.
    pub meta: Meta,
}

/// The fixed-size fields of a znode.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Fields {
    pub(super) meta: Meta,
    pub(super) num_children: u32,
    /// The cluster time at which a container or a TTL node is deleted if it has no children, in
    /// microseconds.
    pub(super) due_us: u64,
    /// The zxid of the znode's last change of any kind, for incremental checkpoints.
    pub(super) changed: i64,
}

/// The part of a znode that rarely changes: its [sort key](path::key) and its ACL. The header has
/// their hash and the length of the sort key. Order and equality depend only on the sort key.
#[derive(Clone)]
pub(super) struct Key(ThinArc<(u64, usize), u8>);

impl Key {
    fn new(path: &[u8], acl: &[u8]) -> Key {
        let hash = Hasher::new(CONTENT_DOMAIN).bytes(path).bytes(acl).finish();
        let bytes = [&path::depth(path).to_be_bytes(), path, acl].concat();
        Key(ThinArc::from_header_and_slice((hash, DEPTH_BYTES + path.len()), &bytes))
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.0.slice[..self.0.header.header.1]
    }

    pub(super) fn path(&self) -> &[u8] {
        &self.bytes()[DEPTH_BYTES..]
    }

    /// Returns a copy of this key (a znode's path and ACL) for use in an index, without the ACL if
    /// that is large; the copy still compares equal. The inner nodes of a B-tree retain removed
    /// keys, which must not keep a large ACL alive.
    pub(super) fn for_index(&self) -> Key {
        const MAX_SHARED_ACL_BYTES: usize = 128;
        if self.0.slice.len() - self.bytes().len() > MAX_SHARED_ACL_BYTES {
            Key::new(self.path(), &[])
        } else {
            self.clone()
        }
    }
}

/// Prefetches the znodes and their paths into the CPU cache, so that their cache misses overlap.
pub fn read_ahead<'a>(nodes: impl Iterator<Item = &'a Node>) {
    std::hint::black_box(nodes.fold(0, |sum, node| sum ^ node.path().len()));
}

/// A znode's data with its hash; `None` for null.
type Data = Option<ThinArc<u64, u8>>;

fn hashed(data: Option<&[u8]>) -> Data {
    data.map(|data| {
        ThinArc::from_header_and_slice(Hasher::new(CONTENT_DOMAIN).bytes(data).finish(), data)
    })
}

/// An immutable version of a znode. A clone only increments a reference count.
///
/// The versions of a znode share the parts that have not changed, so no write copies more than its
/// request contains.
#[derive(Clone)]
pub struct Node(Arc<(Fields, Key, Data)>);

impl Node {
    #[cfg(test)]
    pub(super) fn is_unique(&self) -> bool {
        self.0.is_unique()
    }

    pub(super) fn new(path: &[u8], data: Option<&[u8]>, acl: &[u8], fields: Fields) -> Node {
        Node(Arc::new((fields, Key::new(path, acl), hashed(data))))
    }

    /// Returns a version of this znode with other `fields`, which shares its path, data and ACL.
    pub(super) fn with(&self, fields: Fields) -> Node {
        Node(Arc::new((fields, self.0.1.clone(), self.0.2.clone())))
    }

    pub(super) fn with_data(&self, data: Option<&[u8]>, fields: Fields) -> Node {
        Node(Arc::new((fields, self.0.1.clone(), hashed(data))))
    }

    pub(super) fn with_acl(&self, acl: &[u8], fields: Fields) -> Node {
        Node(Arc::new((fields, Key::new(self.path(), acl), self.0.2.clone())))
    }

    pub(super) fn fields(&self) -> Fields {
        self.0.0
    }

    pub(super) fn key(&self) -> &Key {
        &self.0.1
    }

    pub(super) fn encoded_acl(&self) -> &[u8] {
        &self.key().0.slice[self.key().bytes().len()..]
    }

    /// The znode's path.
    pub fn path(&self) -> &[u8] {
        self.key().path()
    }

    /// The znode's data; `None` for null.
    pub fn data(&self) -> Option<&[u8]> {
        self.0.2.as_ref().map(|data| &data.slice)
    }

    /// The entries of the znode's ACL.
    pub fn acl(&self) -> impl Iterator<Item = AclEntry<'_>> {
        acl::entries(self.encoded_acl())
    }

    /// Returns this znode without its data. The result shares the memory of the path and the ACL.
    #[must_use]
    pub fn without_data(&self) -> Node {
        Node(Arc::new((self.fields(), self.key().clone(), None)))
    }

    /// The memory address of the znode's ACL, which the versions of a znode share until their ACL
    /// is changed.
    pub fn acl_address(&self) -> usize {
        self.encoded_acl().as_ptr().addr()
    }

    /// Whether `other` has the same ACL as this znode.
    pub fn has_same_acl(&self, other: &Node) -> bool {
        self.encoded_acl() == other.encoded_acl()
    }

    /// The encoded size of the znode's ACL, in bytes. [`Node::permits`] takes time in proportion to
    /// it.
    pub fn acl_bytes(&self) -> usize {
        self.encoded_acl().len()
    }

    /// Whether a client with these identities, which must be sorted, has any of the `wanted`
    /// [permissions](super::perms).
    pub fn permits(&self, identities: &[Identity], wanted: i32) -> bool {
        self.encoded_acl().is_empty() || acl::granted(self.encoded_acl(), identities, wanted) != 0
    }

    /// The znode's kind, which determines when it is deleted automatically.
    pub fn kind(&self) -> Kind {
        self.0.0.meta.kind
    }

    /// The znode's metadata, as ZooKeeper stores it.
    pub fn meta(&self) -> Meta {
        self.fields().meta
    }

    /// The znode's metadata, as clients see it.
    pub fn stat(&self) -> Stat {
        let Fields { meta, num_children, .. } = self.fields();
        let Meta { kind, czxid, mzxid, pzxid, ctime, mtime, version, aversion, created_children } =
            meta;
        Stat {
            czxid,
            mzxid,
            ctime,
            mtime,
            version,
            // An existing child counts once; a deleted child counts twice, for its creation and its
            // deletion.
            cversion: created_children.wrapping_mul(2).wrapping_sub(num_children as i32),
            aversion,
            ephemeral_owner: if let Kind::Ephemeral(session) = kind { session } else { 0 },
            data_length: self.data().unwrap_or_default().len() as i32,
            num_children: num_children as i32,
            pzxid,
        }
    }

    /// The approximate size of the znode in memory, in bytes.
    pub fn size_bytes(&self) -> u64 {
        // The index of ephemeral znodes has another copy of the path.
        let index_bytes =
            if let Kind::Ephemeral(_) = self.kind() { 64 + self.path().len() } else { 0 };
        OVERHEAD_BYTES
            + (self.key().0.slice.len() + self.data().unwrap_or_default().len() + index_bytes)
                as u64
    }

    /// The cluster time at which the znode expires; `None` unless it is a container or a TTL node
    /// without children.
    pub(super) fn due_us(&self) -> Option<u64> {
        let Fields { meta, num_children, due_us, .. } = &self.0.0;
        (*num_children == 0 && matches!(meta.kind, Kind::Container | Kind::Ttl(_)))
            .then_some(*due_us)
    }

    pub(super) fn hash(&self) -> u64 {
        let Fields { meta, num_children, due_us, changed } = self.fields();
        let Meta { kind, czxid, mzxid, pzxid, ctime, mtime, version, aversion, created_children } =
            meta;
        let (tag, argument) = kind.to_parts();
        let data_hash = self.0.2.as_ref().map_or(0, |data| data.header.header);
        let small =
            [version, aversion, created_children, num_children as i32, tag.into()].map(i64::from);
        let words = [argument, czxid, mzxid, pzxid, ctime, mtime, due_us as i64, changed]
            .into_iter()
            .chain(small);
        words
            .fold(Hasher::new(self.key().0.header.header.0).word(data_hash), |hasher, word| {
                hasher.word(word as u64)
            })
            .finish()
    }
}

impl Kind {
    pub(super) fn to_parts(self) -> (u8, i64) {
        match self {
            Kind::Persistent => (0, 0),
            Kind::Ephemeral(session) => (1, session),
            Kind::Container => (2, 0),
            Kind::Ttl(ttl_ms) => (3, ttl_ms),
        }
    }
}

impl Borrow<[u8]> for Key {
    fn borrow(&self) -> &[u8] {
        self.bytes()
    }
}

impl Ord for Key {
    fn cmp(&self, other: &Key) -> Ordering {
        self.bytes().cmp(other.bytes())
    }
}

impl PartialOrd for Key {
    fn partial_cmp(&self, other: &Key) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Key {
    fn eq(&self, other: &Key) -> bool {
        self.bytes() == other.bytes()
    }
}

impl Eq for Key {}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{:x}", self.path().escape_ascii(), self.fields().changed)
    }
}
