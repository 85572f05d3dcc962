//! ZooKeeper's quotas: limits on the number of znodes in a subtree, and on the size of their data.
//!
//! A path has a quota while the znodes `zookeeper_limits` and `zookeeper_stats` exist below
//! `/zookeeper/quota/PATH`. A znode counts towards the innermost quota at or above its path.
//!
//! The usage is derived from the znodes, like any other index: it is in no hash and no checkpoint,
//! and the data of `zookeeper_stats` is computed when a client reads it
//! (`docs/internals/design/zookeeper.md`).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use bytes::Bytes;
use imbl::{OrdMap, OrdSet};

use super::index::Index;
use super::node::Node;
use super::path::{self, QUOTA_PATH, parent_path};

const LIMITS: &[u8] = b"/zookeeper_limits";
const STATS: &[u8] = b"/zookeeper_stats";

/// The maximum size of the limits' text, which bounds the time to parse it. All four limits take at
/// most 125 bytes.
const MAX_LIMITS_BYTES: usize = 1 << 10;

/// The maximum number of components in a path that has a quota. It bounds the lookups that find a
/// znode's quota, which would otherwise take quadratic time in the length of the znode's path.
const MAX_DEPTH: usize = 64;

/// The treatment of quotas in a batch. The proposing member chooses it, so that all members apply
/// the batch alike, whatever their flags.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QuotaMode {
    /// Quotas can be set, but no limit is checked. This is ZooKeeper's default.
    Counted,
    /// Hard limits reject writes, and soft limits are reported, as with `enforceQuota=true`.
    Enforced,
}

/// A limit on the number of znodes, or on the bytes of their data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limit {
    /// The highest usage that is within the limit.
    pub max: i64,
    /// Whether a write beyond the limit is rejected, rather than only reported.
    pub is_hard: bool,
}

/// The size of a set of znodes, or a change of that size.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Usage {
    /// The number of znodes, of any kind.
    pub count: i64,
    /// The total length of their data, in bytes.
    pub bytes: i64,
}

impl Usage {
    /// The usage of one znode with this data.
    pub(super) fn of(data: Option<&[u8]>) -> Usage {
        Usage { count: 1, bytes: data.unwrap_or_default().len() as i64 }
    }

    pub(super) fn plus(self, other: Usage) -> Usage {
        Usage { count: self.count + other.count, bytes: self.bytes + other.bytes }
    }

    pub(super) fn minus(self, other: Usage) -> Usage {
        Usage { count: self.count - other.count, bytes: self.bytes - other.bytes }
    }
}

/// The limits and the usage of a subtree.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Quota {
    /// The path of the subtree's root, which need not exist.
    pub path: Bytes,
    /// The limit on the number of znodes, if any.
    pub count_limit: Option<Limit>,
    /// The limit on the bytes of data, if any.
    pub byte_limit: Option<Limit>,
    /// The usage of the subtree, with its root, and without subtrees that have their own quota.
    pub usage: Usage,
}

/// A usage above a limit of a quota.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Excess {
    /// The path that has the quota.
    pub path: Bytes,
    /// The exceeded limit.
    pub limit: Limit,
    usage: i64,
    pub(super) unit: &'static str,
}

impl fmt::Display for Excess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Excess { path, limit: Limit { max, is_hard }, usage, unit } = self;
        let path = String::from_utf8_lossy(path);
        let kind = if *is_hard { "hard" } else { "soft" };
        write!(f, "{usage} {unit} in {path:.256} exceed the {kind} limit of {max}")
    }
}

impl Quota {
    /// Computes the quotas of a tree from the path and the data of each of its znodes.
    pub fn of_znodes<'a>(
        znodes: impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)> + Clone,
    ) -> Vec<Quota> {
        let with_stats: BTreeSet<_> =
            znodes.clone().filter_map(|(path, _)| subject_of(path, STATS)).collect();
        let mut quotas = BTreeMap::new();
        for (path, data) in znodes.clone() {
            if let Some(path) = subject_of(path, LIMITS).filter(|it| with_stats.contains(it)) {
                let quota = Quota::new(Bytes::copy_from_slice(path), data, Usage::default());
                quotas.insert(path, quota);
            }
        }
        for (path, data) in znodes {
            let innermost = upwards(path).find(|path| quotas.contains_key(path));
            if let Some(quota) = innermost.and_then(|path| quotas.get_mut(path)) {
                quota.usage = quota.usage.plus(Usage::of(data));
            }
        }
        quotas.into_values().collect()
    }

    /// Creates a quota with the `limits` that zkCli has written, such as
    /// `count=9,bytes=-1=;byteHardLimit=-1;countHardLimit=5`. A hard limit replaces the soft limit
    /// of its kind. A negative or malformed number sets no limit.
    fn new(path: Bytes, limits: Option<&[u8]>, usage: Usage) -> Quota {
        let limits = limits.filter(|text| text.len() <= MAX_LIMITS_BYTES).unwrap_or_default();
        let text = String::from_utf8_lossy(limits);
        let limit = |name: &str, is_hard| {
            let mut fields = text.rsplit([',', ';']);
            let value = fields.find_map(|field| field.strip_prefix(name)?.strip_prefix('='))?;
            let max = value.trim_end_matches('=').parse().ok()?;
            (max >= 0).then_some(Limit { max, is_hard })
        };
        Quota {
            path,
            count_limit: limit("countHardLimit", true).or_else(|| limit("count", false)),
            byte_limit: limit("byteHardLimit", true).or_else(|| limit("bytes", false)),
            usage,
        }
    }

    /// Returns the limits that a change of the usage from `before` to `after` violates. A usage
    /// that does not grow violates nothing, so a subtree above its limits can always shrink.
    pub fn excesses(&self, before: Usage, after: Usage) -> impl Iterator<Item = Excess> + use<> {
        let excess = |limit: Option<Limit>, before, usage, unit| {
            let limit = limit.filter(|limit| usage > limit.max && usage > before)?;
            Some(Excess { path: self.path.clone(), limit, usage, unit })
        };
        let of_count = excess(self.count_limit, before.count, after.count, "znodes");
        of_count.into_iter().chain(excess(self.byte_limit, before.bytes, after.bytes, "bytes"))
    }
}

/// The index of a tree's quotas. A clone only increments reference counts.
#[derive(Clone, Default)]
pub(super) struct Quotas {
    by_path: OrdMap<Bytes, Quota>,
    /// The paths whose quota may have been set, changed or removed since the last
    /// [`Quotas::refresh`].
    stale: OrdSet<Bytes>,
}

impl Quotas {
    pub(super) fn iter(&self) -> impl Iterator<Item = &Quota> {
        self.by_path.values()
    }

    /// Returns the quota towards which a znode at `path` counts.
    pub(super) fn innermost(&self, path: &[u8]) -> Option<&Quota> {
        if self.by_path.is_empty() {
            return None;
        }
        upwards(path).find_map(|path| self.by_path.get(path))
    }

    /// Returns the data that clients see at `path`, if that is the `zookeeper_stats` of a quota.
    pub(super) fn stats(&self, path: &[u8]) -> Option<String> {
        let Usage { count, bytes } = self.by_path.get(subject_of(path, STATS)?)?.usage;
        Some(format!("count={count},bytes={bytes}"))
    }

    /// Records that the znode at `path` was created, replaced or removed.
    pub(super) fn on_change(&mut self, path: &[u8], old: Option<&Node>, new: Option<&Node>) {
        if let Some(subject) = defined_by(path) {
            self.stale.insert(Bytes::copy_from_slice(subject));
        }
        if !self.by_path.is_empty() {
            let usage =
                |node: Option<&Node>| node.map(|it| Usage::of(it.data())).unwrap_or_default();
            self.charge(path, usage(new).minus(usage(old)));
        }
    }

    /// Puts changed quotas into force, and counts the subtrees of new ones. Call it after each
    /// transaction, and after each part of a checkpoint, whose znodes come in no particular order.
    /// Returns the number of znodes that were counted.
    pub(super) fn refresh(&mut self, nodes: &Index) -> u64 {
        let mut counted = 0;
        // Inner quotas come first, so that no znode is counted twice.
        while let Some(path) = self.stale.remove_max() {
            let old_usage = self.by_path.remove(&path).map(|quota| quota.usage);
            let znode = |name| nodes.get(&[QUOTA_PATH, &path, name].concat());
            let quota = znode(STATS).and(znode(LIMITS)).map(|limits| {
                let usage = old_usage.unwrap_or_else(|| self.count_subtree(nodes, &path));
                counted += if old_usage.is_none() { usage.count as u64 } else { 0 };
                Quota::new(path.clone(), limits.data(), usage)
            });
            // The znodes move to or from the enclosing quota.
            let new_usage = quota.as_ref().map(|quota| quota.usage);
            self.charge(&path, old_usage.unwrap_or_default().minus(new_usage.unwrap_or_default()));
            self.by_path.extend(quota.map(|quota| (path, quota)));
        }
        counted
    }

    fn charge(&mut self, path: &[u8], change: Usage) {
        if change != Usage::default()
            && let Some(path) = self.innermost(path).map(|quota| quota.path.clone())
        {
            let quota = &mut self.by_path[&path];
            quota.usage = quota.usage.plus(change);
        }
    }

    /// Counts the znodes at and below `root`, except for the subtrees that have a quota.
    fn count_subtree(&self, nodes: &Index, root: &[u8]) -> Usage {
        let mut usage = Usage::default();
        let mut pending = Vec::from_iter(nodes.get(root));
        while let Some(node) = pending.pop() {
            usage = usage.plus(Usage::of(node.data()));
            if node.fields().num_children > 0 {
                let children = nodes.paths_below(node.path(), path::depth(node.path()) + 1, b"");
                let counted = children.filter(|&path| !self.by_path.contains_key(path));
                pending.extend(counted.filter_map(|path| nodes.get(path)));
            }
        }
        usage
    }
}

/// Returns the path whose quota the znode at `path` defines, together with its sibling.
pub(super) fn defined_by(path: &[u8]) -> Option<&[u8]> {
    subject_of(path, LIMITS).or_else(|| subject_of(path, STATS))
}

/// Whether a znode at `path` is meant to define a quota on a path that is too deep to have one.
pub(super) fn is_too_deep(path: &[u8]) -> bool {
    let subject = [LIMITS, STATS].into_iter().find_map(|name| named_subject(path, name));
    subject.is_some_and(|subject| truncate(subject) != subject)
}

/// Returns the [`named_subject`] unless it is too deep, which is possible after an import.
fn subject_of<'a>(path: &'a [u8], name: &[u8]) -> Option<&'a [u8]> {
    named_subject(path, name).filter(|&subject| truncate(subject) == subject)
}

/// Returns the part of `path` between `/zookeeper/quota` and `name`. As in ZooKeeper, the root
/// cannot have a quota.
fn named_subject<'a>(path: &'a [u8], name: &[u8]) -> Option<&'a [u8]> {
    path.strip_prefix(QUOTA_PATH)?.strip_suffix(name).filter(|subject| subject.starts_with(b"/"))
}

/// Returns the first [`MAX_DEPTH`] components of `path`.
fn truncate(path: &[u8]) -> &[u8] {
    let mut slashes = path.iter().enumerate().filter(|&(_, &byte)| byte == b'/');
    slashes.nth(MAX_DEPTH).map_or(path, |(at, _)| &path[..at])
}

/// Returns those of `path` and its ancestors that can have a quota, innermost first.
fn upwards(path: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::successors(Some(truncate(path)), |path| parent_path(path))
        .take_while(|path| path.len() > 1)
}
