//! The table of znodes and sessions, with its indexes and running totals.

use std::fmt;

use bytes::Bytes;
use imbl::{OrdMap, OrdSet, Vector};

use super::acl::{Acl, AclEntry, perms};
use super::index::Index;
use super::migration::{Migration, Password, zookeeper_password};
use super::node::{Fields, Key, Kind, Meta, Node};
use super::path::{self, BUILT_IN, CONFIG_PATH};
use super::quota::{Quota, Quotas};
use crate::hash::Hasher;

/// The zxid of a new tree: the beginning of epoch 1.
pub(super) const FIRST_ZXID: i64 = 1 << 32;
/// The bound on the zxid of an import or a restore, which leaves enough room that incrementing
/// never overflows.
pub(super) const MAX_ZXID: i64 = 1 << 62;

/// The approximate memory of a session, in bytes.
pub(super) const SESSION_BYTES: u64 = 160;
/// The approximate memory needed to remember one deleted znode for the next incremental checkpoint,
/// in bytes, not counting its path.
const DELETION_BYTES: u64 = 64;
/// The minimum memory limit for the list of deleted znodes that is kept for the next incremental
/// checkpoint, in bytes. The limit is a quarter of the znodes' size if that is more.
const MIN_DELETIONS_BYTES: u64 = 4 << 10;

/// The minimum number of ephemeral znodes for which the end of a session may rebuild the indexes
/// instead of removing each znode.
const MIN_BULK_EPHEMERALS: usize = 64;

const SESSION_DOMAIN: u64 = 21;

/// The only entry in the ACL that `/zookeeper/config` has at first.
const READ_ONLY: AclEntry<'static> = AclEntry { perms: perms::READ, ..AclEntry::OPEN };

/// Returns the grace period of a session, in microseconds: a quarter of its timeout, and at most
/// one second.
///
/// After a renewal, a session lasts for its timeout plus this period. During the period, a member
/// may serve the session's reads without another renewal.
pub fn grace_us(timeout_ms: u32) -> u64 {
    (u64::from(timeout_ms) * 1000 / 4).min(1_000_000)
}

/// A ZooKeeper session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Session {
    /// The session's id, which is never 0.
    pub id: i64,
    /// The session timeout in milliseconds: how long the session lasts without a request.
    pub timeout_ms: u32,
    /// The password for resuming the session. `None` after an import, a restore or a forced new
    /// cluster: the session then cannot be resumed unless it is claimable.
    pub password: Option<Password>,
    /// Whether a `Claim` resumes the session without its password. Only the entries of feature
    /// level 2 set this.
    pub is_claimable: bool,
    /// The zxid at which the session was attached to its current connection.
    pub generation: i64,
    /// The time at which the session expires unless it is renewed, in microseconds of cluster time
    /// (the clock of the log entries' timestamps). The session lasts longer if a Raft term has
    /// begun since its last renewal, since each term restarts the timeouts.
    pub end_us: u64,
}

impl Session {
    #[must_use]
    pub(super) fn renewed(self, now_us: u64) -> Session {
        let end_us =
            now_us.saturating_add(u64::from(self.timeout_ms) * 1000 + grace_us(self.timeout_ms));
        Session { end_us, ..self }
    }

    pub(super) fn hash(&self) -> u64 {
        let hasher = Hasher::new(SESSION_DOMAIN).word(self.id as u64).word(self.timeout_ms.into());
        let password = self.password.as_ref().map_or(&[][..], |password| password);
        // The hash of any other session is that of feature level 1.
        let hasher = if self.is_claimable { hasher.word(1) } else { hasher };
        hasher.word(self.generation as u64).word(self.end_us).bytes(password).finish()
    }
}

/// The recent deletions of znodes, for incremental checkpoints. They are local to a member, and may
/// be discarded at any time.
#[derive(Clone)]
pub(super) struct Deletions {
    /// The zxid after which all deletions are in the list.
    pub(super) complete_above: i64,
    /// The zxid and the path of each deletion, oldest first.
    pub(super) list: Vector<(i64, Bytes)>,
    bytes: u64,
}

impl Deletions {
    pub(super) fn complete_above(zxid: i64) -> Deletions {
        Deletions { complete_above: zxid, list: Vector::new(), bytes: 0 }
    }
}

/// The tree of znodes, with its sessions. A clone only increments a few reference counts, and later
/// changes do not affect it.
#[derive(Clone)]
pub struct Tree {
    pub(super) zxid: i64,
    /// The Raft term in which the sessions' timeouts were last restarted.
    pub(super) term: u64,
    /// The cluster time at which a new Raft term last restarted the timeouts of all sessions, in
    /// microseconds. No session expires earlier than its timeout after this time.
    pub(super) restarted_us: u64,
    /// The id of the session that is importing data from ZooKeeper, or 0 if no import is in
    /// progress.
    pub(super) importer: i64,
    pub(super) migration: Migration,
    pub(super) nodes: Index,
    pub(super) sessions: OrdMap<i64, Session>,
    /// The index of ephemeral znodes, by session id and path.
    pub(super) ephemerals: OrdSet<(i64, Bytes)>,
    /// The containers and TTL nodes without children, by the time of their deletion.
    pub(super) due: OrdSet<(u64, Key)>,
    /// The session ids, ordered by expiry time.
    pub(super) by_end: OrdSet<(u64, i64)>,
    pub(super) quotas: Quotas,
    /// The sum of the hashes of all znodes and sessions.
    pub(super) sum: u64,
    pub(super) node_bytes: u64,
    /// The number of znodes that are [protected](is_protected).
    pub(super) protected_count: usize,
    pub(super) deletions: Deletions,
    /// The cumulative size of the znode versions that this member has replaced or removed, in
    /// bytes.
    replaced_bytes: u64,
    /// The size of the largest ACL that this member has seen since its start.
    pub(super) max_acl_bytes: usize,
}

impl Default for Tree {
    fn default() -> Tree {
        let mut tree = Tree::without_root(FIRST_ZXID);
        let read_only = Acl::new([READ_ONLY]);
        for (path, num_children) in BUILT_IN.into_iter().zip([1, 2, 0, 0]) {
            let (acl, version) =
                if path == CONFIG_PATH { (&read_only.0[..], -1) } else { (&[][..], 0) };
            let meta = Meta { version, aversion: version, ..Meta::default() };
            tree.put(&Node::new(
                path,
                Some(b""),
                acl,
                Fields { meta, num_children, ..Fields::default() },
            ));
        }
        tree
    }
}

impl fmt::Debug for Tree {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Tree({} znodes at {:x})", self.nodes.len(), self.zxid)
    }
}

/// Methods that read the tree.
impl Tree {
    /// The zxid of the last transaction.
    pub fn zxid(&self) -> i64 {
        self.zxid
    }

    /// The stage of the move from ZooKeeper.
    pub fn migration(&self) -> Migration {
        self.migration
    }

    /// Whether ZooKeeper could resume every session, including any that begins from now on.
    pub fn has_zookeepers_passwords(&self) -> bool {
        let is_derived = |it: &Session| it.password == Some(zookeeper_password(it.id));
        self.migration == Migration::Reversible && self.sessions().all(is_derived)
    }

    /// Whether the tree has had any transaction. An unused tree is left out of the state's hash,
    /// size and checkpoints.
    pub fn is_used(&self) -> bool {
        self.zxid != FIRST_ZXID
    }

    /// Returns the znode at `path`, which need not be a valid path. As in ZooKeeper, the empty path
    /// is the root.
    pub fn get(&self, path: &[u8]) -> Option<&Node> {
        self.nodes.get(if path.is_empty() { b"/" } else { path })
    }

    /// Returns a znode of this tree as a client reads it: the `zookeeper_stats` of a quota has the
    /// current usage as its data.
    pub fn for_reading(&self, node: &Node) -> Node {
        match self.quotas.stats(node.path()) {
            Some(stats) => node.with_data(Some(stats.as_bytes()), node.fields()),
            None => node.clone(),
        }
    }

    /// All quotas, in the order of their paths.
    pub fn quotas(&self) -> impl Iterator<Item = &Quota> {
        self.quotas.iter()
    }

    /// The names of a znode's children, ascending.
    pub fn children(&self, parent: &Node) -> impl Iterator<Item = &[u8]> + use<'_> {
        self.children_from(parent, b"")
    }

    /// The names of a znode's children from `first` on, ascending.
    pub fn children_from(
        &self,
        parent: &Node,
        first: &[u8],
    ) -> impl Iterator<Item = &[u8]> + use<'_> {
        let name_at = if parent.path() == b"/" { 1 } else { parent.path().len() + 1 };
        self.nodes
            .paths_below(parent.path(), path::depth(parent.path()) + 1, first)
            .map(move |path| &path[name_at..])
    }

    /// Counts the descendants of `node`. Except for the root, this visits each of them.
    pub fn descendant_count(&self, node: &Node) -> usize {
        if node.path() == b"/" {
            return self.nodes.len() - 1;
        }
        let levels = (path::depth(node.path()) + 1..)
            .map(|depth| self.nodes.paths_below(node.path(), depth, b"").count());
        levels.take_while(|&count| count > 0).sum()
    }

    /// Returns the znodes whose paths begin with `prefix`, parents first. Scans the whole tree.
    pub fn with_prefix<'a>(&self, prefix: &'a [u8]) -> impl Iterator<Item = Node> + use<'a> {
        self.nodes.top_down().filter(move |node| node.path().starts_with(prefix))
    }

    /// The paths of a session's ephemeral znodes, ascending.
    pub fn ephemerals(&self, session: i64) -> impl Iterator<Item = &Bytes> {
        self.ephemerals_from(session, Bytes::new())
    }

    /// The paths of a session's ephemeral znodes from `first` on, ascending.
    pub fn ephemerals_from(&self, session: i64, first: Bytes) -> impl Iterator<Item = &Bytes> {
        let rest = self.ephemerals.range((session, first)..);
        rest.take_while(move |(owner, _)| *owner == session).map(|(_, path)| path)
    }

    /// The session with this id, if it exists.
    pub fn session(&self, id: i64) -> Option<&Session> {
        self.sessions.get(&id)
    }

    /// All sessions, in the order of their ids.
    pub fn sessions(&self) -> impl Iterator<Item = &Session> {
        self.sessions.values()
    }

    /// The number of znodes, including the built-in znodes.
    pub fn node_count(&self) -> usize {
        self.nodes.len()
    }

    /// Whether a client has given any znode an ACL other than the open one.
    pub fn has_protected_nodes(&self) -> bool {
        self.protected_count > 0
    }

    /// The number of ephemeral znodes.
    pub fn ephemeral_count(&self) -> usize {
        self.ephemerals.len()
    }

    /// The number of sessions.
    pub fn session_count(&self) -> usize {
        self.sessions.len()
    }

    /// The approximate size of the tree in memory, in bytes; the same on all members.
    pub fn size_bytes(&self) -> u64 {
        if self.is_used() {
            self.node_bytes + self.sessions.len() as u64 * SESSION_BYTES
        } else {
            0
        }
    }

    /// The cumulative size of the znode versions that this member has replaced or removed, in
    /// bytes. The growth of this counter since the tree was cloned bounds the memory that only the
    /// clone keeps alive.
    pub fn replaced_bytes(&self) -> u64 {
        self.replaced_bytes
    }

    /// The earliest cluster time at which [`TreeCommand::Expire`](super::TreeCommand::Expire) may
    /// have something to do, in microseconds.
    pub fn next_expiry_us(&self) -> Option<u64> {
        if self.migration == Migration::HandedBack {
            return None;
        }
        // No znode expires during an import.
        let node_us =
            if self.is_importing() { None } else { self.due.get_min().map(|(due_us, _)| *due_us) };
        self.by_end.get_min().map(|(end_us, _)| *end_us).into_iter().chain(node_us).min()
    }
}

/// Changes of single znodes and sessions. These methods maintain the indexes and totals; the caller
/// must update the parent znodes.
impl Tree {
    pub(super) fn without_root(zxid: i64) -> Tree {
        let (nodes, sessions, ephemerals, due, by_end) = Default::default();
        let deletions = Deletions::complete_above(zxid);
        Tree {
            zxid,
            term: 0,
            restarted_us: 0,
            importer: 0,
            migration: Migration::NotBegun,
            nodes,
            sessions,
            ephemerals,
            due,
            by_end,
            quotas: Quotas::default(),
            sum: 0,
            node_bytes: 0,
            protected_count: 0,
            replaced_bytes: 0,
            max_acl_bytes: 0,
            deletions,
        }
    }

    /// Adds or replaces a znode.
    pub(super) fn put(&mut self, node: &Node) {
        let old = self.nodes.insert(node);
        self.quotas.on_change(node.path(), old.as_ref(), Some(node));
        if let Some(old) = old {
            self.unindex(&old);
        }
        self.sum = self.sum.wrapping_add(node.hash());
        self.node_bytes += node.size_bytes();
        self.protected_count += usize::from(is_protected(node));
        self.max_acl_bytes = self.max_acl_bytes.max(node.acl_bytes());
        if let Kind::Ephemeral(session) = node.kind() {
            self.ephemerals.insert((session, Bytes::copy_from_slice(node.path())));
        }
        if let Some(due_us) = node.due_us() {
            self.due.insert((due_us, node.key().for_index()));
        }
    }

    /// Removes a znode, if it exists.
    pub(super) fn remove(&mut self, path: &[u8]) {
        if let Some(old) = self.nodes.remove(path) {
            self.quotas.on_change(path, Some(&old), None);
            self.unindex(&old);
        }
    }

    /// Removes the ephemeral znodes of a session, and returns them in the order of their paths.
    pub(super) fn remove_ephemerals(&mut self, session: i64) -> Vec<Node> {
        let count = self.ephemerals(session).count();
        if count < MIN_BULK_EPHEMERALS || count < self.nodes.len() - count + self.sessions.len() {
            let owned: Vec<_> =
                self.ephemerals(session).filter_map(|path| self.get(path).cloned()).collect();
            for node in &owned {
                self.remove(node.path());
            }
            return owned;
        }
        // More znodes are removed than znodes and sessions remain, so indexing the remaining ones
        // again is less work. The old indexes are freed with the last copy of the tree.
        let (owned, others) = self.nodes.partition(self.ephemerals(session).map(|path| &path[..]));
        let before_bytes = std::mem::take(&mut self.node_bytes);
        (self.nodes, self.ephemerals, self.due, self.protected_count) = Default::default();
        self.sum = self.sessions.values().fold(0, |sum, session| sum.wrapping_add(session.hash()));
        // The quotas have counted the remaining znodes already.
        let quotas = std::mem::take(&mut self.quotas);
        for node in &others {
            self.put(node);
        }
        self.quotas = quotas;
        for node in &owned {
            self.quotas.on_change(node.path(), Some(node), None);
        }
        self.replaced_bytes += before_bytes - self.node_bytes;
        // The next checkpoint writes the remaining znodes, instead of all deletions.
        self.deletions = Deletions::complete_above(self.zxid);
        owned
    }

    /// Puts the quotas into force whose znodes have changed since the last call.
    pub(super) fn refresh_quotas(&mut self) -> u64 {
        self.quotas.refresh(&self.nodes)
    }

    fn unindex(&mut self, node: &Node) {
        self.sum = self.sum.wrapping_sub(node.hash());
        self.node_bytes -= node.size_bytes();
        self.protected_count -= usize::from(is_protected(node));
        self.replaced_bytes += node.size_bytes();
        if let Kind::Ephemeral(session) = node.kind() {
            self.ephemerals.remove(&(session, Bytes::copy_from_slice(node.path())));
        }
        if let Some(due_us) = node.due_us() {
            self.due.remove(&(due_us, node.key().clone()));
        }
    }

    /// Adds or replaces a session.
    pub(super) fn put_session(&mut self, session: Session) {
        if let Some(old) = self.sessions.insert(session.id, session) {
            self.unindex_session(old);
        }
        self.by_end.insert((session.end_us, session.id));
        self.sum = self.sum.wrapping_add(session.hash());
    }

    pub(super) fn remove_session(&mut self, id: i64) {
        if let Some(old) = self.sessions.remove(&id) {
            self.unindex_session(old);
        }
    }

    fn unindex_session(&mut self, session: Session) {
        self.by_end.remove(&(session.end_us, session.id));
        self.sum = self.sum.wrapping_sub(session.hash());
    }

    /// Remembers a znode's deletion for the next incremental checkpoint. Discards all remembered
    /// deletions once writing the whole tree is about as cheap as writing them.
    pub(super) fn remember_deletion(&mut self, zxid: i64, path: &[u8]) {
        if zxid <= self.deletions.complete_above {
            return;
        }
        self.deletions.list.push_back((zxid, Bytes::copy_from_slice(path)));
        self.deletions.bytes += DELETION_BYTES + path.len() as u64;
        if self.deletions.bytes > MIN_DELETIONS_BYTES.max(self.node_bytes / 4) {
            self.deletions = Deletions::complete_above(zxid);
        }
    }

    /// Discards the deletions up to the zxid `through`, which were remembered for incremental
    /// checkpoints. Call it once no future checkpoint part will begin before that zxid.
    pub(crate) fn forget_deletions(&mut self, through: i64) {
        let Deletions { complete_above, list, bytes } = &mut self.deletions;
        *complete_above = through.max(*complete_above);
        while let Some((_, path)) = list.front().filter(|(zxid, _)| *zxid <= through) {
            *bytes -= DELETION_BYTES + path.len() as u64;
            list.pop_front();
        }
    }
}

/// Whether a znode has an ACL other than the open one, or than the one it was built in with. What
/// the ACL grants is not examined, because that takes time in proportion to its length.
fn is_protected(node: &Node) -> bool {
    node.acl_bytes() > 0 && !(node.path() == CONFIG_PATH && node.acl().eq([READ_ONLY]))
}
