//! Executes operations on znodes. Each operation makes its checks in ZooKeeper's order, which
//! decides the error that a client gets.

use std::borrow::Cow;

use super::access::Access;
use super::acl::perms;
use super::command::Op;
use super::node::{Fields, Kind, MAX_TTL_MS, Meta, Node};
use super::outcome::{Change, Code, Effect, EventType};
use super::path::{BUILT_IN, QUOTA_PATH, SYSTEM_PATH, is_valid_path, parent_path};
use super::quota::{self, Excess, Quota, QuotaMode, Usage};
use super::tree::Tree;

/// The time for which a container stays after its last child is deleted, in microseconds. ZooKeeper
/// looks for empty containers once a minute.
const EMPTY_CONTAINER_US: u64 = 30_000_000;
/// The time for which a container stays if it never had a child, in microseconds, as in ZooKeeper
/// 3.10.
const UNUSED_CONTAINER_US: u64 = 300_000_000;

/// The context of applying one command to the tree.
pub(super) struct Execution<'a> {
    pub(super) tree: &'a mut Tree,
    /// The cluster time of the entry, in microseconds: the timestamp that the leader gave it.
    pub(super) now_us: u64,
    /// The wall-clock time at the proposing member, in milliseconds since 1970.
    pub(super) time_ms: i64,
    pub(super) session: i64,
    pub(super) access: Access<'a>,
    /// The size of the tree beyond which nothing may be added, in bytes; `None` if there is no
    /// space left at all.
    pub(super) max_bytes: Option<u64>,
    /// Whether a corruption alarm forbids all writes.
    pub(super) is_corrupt: bool,
    pub(super) quota_mode: QuotaMode,
    /// Whether the current operation is a part of a multi, which checks the quotas itself.
    pub(super) is_in_multi: bool,
    pub(super) effects: Vec<Effect>,
    /// The number of znodes that were changed or counted, even if a multi was then rolled back.
    pub(super) visited_nodes: u64,
}

/// Returns the cluster time at which a container or a TTL node expires if it has no children from
/// `now_us` on; 0 for other kinds. `age_ms` is the age of a TTL node's data.
pub(super) fn due_us(meta: &Meta, now_us: u64, age_ms: i64) -> u64 {
    let lasts_us = match meta.kind {
        Kind::Persistent | Kind::Ephemeral(_) => return 0,
        Kind::Container if meta.created_children == 0 => UNUSED_CONTAINER_US,
        Kind::Container => EMPTY_CONTAINER_US,
        Kind::Ttl(ttl_ms) => {
            ttl_ms.saturating_sub(age_ms.max(0)).clamp(0, MAX_TTL_MS) as u64 * 1000
        }
    };
    now_us.saturating_add(lasts_us)
}

fn require(holds: bool, code: Code) -> Result<(), Code> {
    if holds { Ok(()) } else { Err(code) }
}

/// Returns the version after `current`, or fails if `current` is not the `expected` version.
/// Versions wrap around and skip -1, which matches any version.
fn next_version(current: i32, expected: i32) -> Result<i32, Code> {
    require(expected == -1 || expected == current, Code::BadVersion)?;
    Ok(if current == -2 { 0 } else { current.wrapping_add(1) })
}

impl Execution<'_> {
    /// Executes the operations atomically. On failure, rolls back and returns the index and the
    /// error of the failed operation.
    ///
    /// Quotas are checked at the end, so that the space which one operation frees is available to
    /// all others. The failed operation is then the first one that went beyond the limit.
    pub(super) fn multi(&mut self, ops: &[Op]) -> Result<Vec<Option<Node>>, (usize, Code)> {
        let before = self.tree.clone();
        let effects = self.effects.len();
        self.is_in_multi = true;
        let mut over_quota = Vec::new();
        let execute = |(at, op)| {
            let node = self.execute(op).map_err(|code| (at, code))?;
            if let Some(node) = &node {
                over_quota.extend(self.excesses_since(&before, node.path()).map(|it| (at, it)));
            }
            Ok(node)
        };
        let mut results: Result<Vec<_>, _> = ops.iter().enumerate().map(execute).collect();
        self.is_in_multi = false;
        let remaining = over_quota.iter().filter_map(|(at, excess)| {
            let mut now = self.excesses_since(&before, &excess.path);
            Some((*at, now.find(|it| it.unit == excess.unit)?))
        });
        let worst =
            if results.is_ok() { remaining.min_by_key(|(_, it)| !it.limit.is_hard) } else { None };
        if let Some((at, excess)) = &worst
            && excess.limit.is_hard
        {
            results = Err((*at, Code::QuotaExceeded));
        }
        if results.is_err() {
            *self.tree = before;
            self.effects.truncate(effects);
        }
        self.effects.extend(worst.map(|(_, excess)| Effect::OverQuota(Box::new(excess))));
        results
    }

    /// Returns the limits that the growth since `before` violates, in the quota that covers `path`.
    fn excesses_since(&self, before: &Tree, path: &[u8]) -> impl Iterator<Item = Excess> + use<> {
        let quotas = self.enforced_quota(path).zip(before.quotas.innermost(path));
        quotas.map(|(now, before)| now.excesses(before.usage, now.usage)).into_iter().flatten()
    }

    /// Checks that a single operation may change the usage at `path` by `change`.
    fn check_quota(&mut self, path: &[u8], change: Usage) -> Result<(), Code> {
        if self.is_in_multi {
            return Ok(());
        }
        let Some(quota) = self.enforced_quota(path) else {
            return Ok(());
        };
        for excess in quota.excesses(quota.usage, quota.usage.plus(change)) {
            let is_hard = excess.limit.is_hard;
            self.effects.push(Effect::OverQuota(Box::new(excess)));
            require(!is_hard, Code::QuotaExceeded)?;
        }
        Ok(())
    }

    fn enforced_quota(&self, path: &[u8]) -> Option<&Quota> {
        if self.quota_mode == QuotaMode::Enforced { self.tree.quotas.innermost(path) } else { None }
    }

    /// Executes an operation within the current zxid. After an error nothing has changed.
    pub(super) fn execute(&mut self, op: &Op) -> Result<Option<Node>, Code> {
        self.admit(op.needs_space())?;
        self.visited_nodes += u64::from(!matches!(op, Op::Delete { .. }));
        match op {
            Op::Create { path, data, acl, kind, is_sequential } => {
                self.create(path, data.as_deref(), &acl.0, *kind, *is_sequential).map(Some)
            }
            Op::Delete { path, version } => {
                require(!BUILT_IN.contains(&&path[..]), Code::BadArguments)?;
                self.parent(path, perms::DELETE)?;
                let node = self.tree.get(path).ok_or(Code::NoNode)?.clone();
                next_version(node.fields().meta.version, *version)?;
                require(node.fields().num_children == 0, Code::NotEmpty)?;
                self.delete(&node);
                Ok(None)
            }
            Op::SetData { path, data, version } => {
                let node = self.existing(path, perms::WRITE)?;
                self.check_quota(path, Usage::of(data.as_deref()).minus(Usage::of(node.data())))?;
                let version = next_version(node.fields().meta.version, *version)?;
                Ok(Some(self.set_data(&node, data.as_deref(), version)))
            }
            Op::SetAcl { path, acl, version } => {
                let node = self.existing(path, perms::ADMIN)?;
                let mut fields = Fields { changed: self.tree.zxid, ..node.fields() };
                fields.meta.aversion = next_version(fields.meta.aversion, *version)?;
                let node = node.with_acl(&acl.0, fields);
                self.tree.put(&node);
                Ok(Some(node))
            }
            Op::Check { path, version } => {
                next_version(self.existing(path, perms::READ)?.fields().meta.version, *version)
                    .map(|_| None)
            }
            Op::Fail(code) => Err(*code),
        }
    }

    /// Checks that no corruption alarm is active and, if the write `needs_space`, that the quota is
    /// not exceeded. As with puts, the last accepted write may exceed the quota by its own size.
    pub(super) fn admit(&self, needs_space: bool) -> Result<(), Code> {
        require(!self.is_corrupt, Code::SystemError)?;
        require(!needs_space || Some(self.tree.size_bytes()) <= self.max_bytes, Code::QuotaExceeded)
    }

    fn existing(&mut self, path: &[u8], wanted: i32) -> Result<Node, Code> {
        // The path of an existing znode is valid, and checking it costs more than the lookup.
        self.permitted(path, wanted)
            .map_err(|code| if is_valid_path(path) { code } else { Code::BadArguments })
    }

    /// Returns the parent of `path` if the client has a `wanted` permission on it. As in ZooKeeper,
    /// the parent is looked up before the path is fully validated.
    fn parent(&mut self, path: &[u8], wanted: i32) -> Result<Node, Code> {
        require(!path.contains(&0), Code::BadArguments)?;
        self.permitted(parent_path(path).ok_or(Code::BadArguments)?, wanted)
    }

    pub(super) fn permitted(&mut self, path: &[u8], wanted: i32) -> Result<Node, Code> {
        let node = self.tree.get(path).ok_or(Code::NoNode)?;
        require(self.access.permits(node, wanted), Code::NoAuth)?;
        let node = node.clone();
        if wanted != perms::READ && self.is_guarded_by_system_acl(path) {
            self.permitted(SYSTEM_PATH, wanted)?;
        }
        Ok(node)
    }

    /// Whether a write at `path` also needs its permission on `/zookeeper`. This keeps the open ACL
    /// of `/zookeeper/quota` from letting anybody into a tree that is otherwise protected.
    fn is_guarded_by_system_acl(&self, path: &[u8]) -> bool {
        matches!(path.strip_prefix(QUOTA_PATH), Some([] | [b'/', ..]))
            && self.tree.get(QUOTA_PATH).is_some_and(|node| node.encoded_acl().is_empty())
    }

    fn create(
        &mut self,
        path: &[u8],
        data: Option<&[u8]>,
        acl: &[u8],
        kind: Kind,
        is_sequential: bool,
    ) -> Result<Node, Code> {
        let parent = self.parent(path, perms::CREATE)?;
        let mut of_parent = parent.fields();
        let mut path = Cow::from(path);
        if is_sequential {
            path.to_mut()
                .extend_from_slice(format!("{:010}", of_parent.meta.created_children).as_bytes());
        }
        require(is_valid_path(&path), Code::BadArguments)?;
        require(self.tree.get(&path).is_none(), Code::NodeExists)?;
        require(!matches!(parent.kind(), Kind::Ephemeral(_)), Code::NoChildrenForEphemerals)?;
        require(!quota::is_too_deep(&path), Code::BadArguments)?;
        self.check_quota(&path, Usage::of(data))?;

        let zxid = self.tree.zxid;
        let time_ms = self.time_ms;
        let kind = if let Kind::Ephemeral(_) = kind { Kind::Ephemeral(self.session) } else { kind };
        let meta = Meta {
            kind,
            czxid: zxid,
            mzxid: zxid,
            pzxid: zxid,
            ctime: time_ms,
            mtime: time_ms,
            ..Meta::default()
        };
        let fields =
            Fields { meta, num_children: 0, due_us: due_us(&meta, self.now_us, 0), changed: zxid };
        let node = Node::new(&path, data, acl, fields);
        self.tree.put(&node);
        self.changed(EventType::Created, node.clone());
        of_parent.meta.created_children = of_parent.meta.created_children.wrapping_add(1);
        of_parent.num_children += 1;
        let parent = self.put_parent(&parent, of_parent);
        self.changed(EventType::ChildrenChanged, parent);
        Ok(node)
    }

    /// Deletes a znode without children.
    pub(super) fn delete(&mut self, node: &Node) {
        self.tree.remove(node.path());
        self.on_deleted(std::slice::from_ref(node));
    }

    /// Updates the parent of the removed `siblings`, and records each deletion with its watch
    /// events.
    pub(super) fn on_deleted(&mut self, siblings: &[Node]) {
        let parent = parent_path(siblings[0].path()).and_then(|path| self.tree.get(path)).cloned();
        let parent = parent.map(|parent| {
            let mut fields = parent.fields();
            fields.num_children = fields.num_children.saturating_sub(siblings.len() as u32);
            if fields.meta.kind == Kind::Container {
                fields.due_us = due_us(&fields.meta, self.now_us, 0);
            }
            self.put_parent(&parent, fields)
        });
        self.visited_nodes += siblings.len() as u64;
        for node in siblings {
            self.tree.remember_deletion(self.tree.zxid, node.path());
            self.changed(EventType::Deleted, node.clone());
            if let Some(parent) = &parent {
                self.changed(EventType::ChildrenChanged, parent.clone());
            }
        }
    }

    pub(super) fn set_data(&mut self, node: &Node, data: Option<&[u8]>, version: i32) -> Node {
        let mut fields = Fields { changed: self.tree.zxid, ..node.fields() };
        fields.meta = Meta { mzxid: self.tree.zxid, mtime: self.time_ms, version, ..fields.meta };
        fields.due_us = due_us(&fields.meta, self.now_us, 0);
        let node = node.with_data(data, fields);
        self.tree.put(&node);
        self.changed(EventType::DataChanged, node.clone());
        node
    }

    /// Stores a new version of a znode whose children have changed, with the current zxid as its
    /// `pzxid`.
    fn put_parent(&mut self, parent: &Node, mut fields: Fields) -> Node {
        (fields.meta.pzxid, fields.changed) = (self.tree.zxid, self.tree.zxid);
        let parent = parent.with(fields);
        self.tree.put(&parent);
        parent
    }

    fn changed(&mut self, event: EventType, node: Node) {
        self.effects.push(Effect::Changed(Change { zxid: self.tree.zxid, event, node }));
    }
}
