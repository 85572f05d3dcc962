//! Serves a ZooKeeper read from one version of the tree, and sets the watches that it requests.

use std::sync::Arc;

use bytes::Bytes;
use tenure_store::znodes::{Access, Code, EventType, MAX_CHECKED_ACL_BYTES, Node, Tree, perms};

use super::request::{DeferredReads, Read, Response, SetWatches};
use super::watches::{WatchKinds, Watches};

/// The number of watches that are restored in one step, which takes a few milliseconds.
const RESTORED_WATCHES: usize = 4 << 10;
/// The size of the checked ACLs that ends a step of restoring watches.
const RESTORED_ACL_BYTES: usize = 256 << 10;
/// The number of operations up to which a multi-read takes at most about a millisecond.
const MAX_IMMEDIATE_READS: usize = 1024;

/// A function that finds the event which a watch has missed, from the watch's znode and the last
/// zxid that the client has seen.
type MissedEvent = fn(Option<&Node>, i64) -> Option<EventType>;

/// Whether a multi-read takes long, and can be served later because it sets no watch.
pub(super) fn is_deferred(reads: &[Read]) -> bool {
    let is_pure = |read: &Read| {
        matches!(read, Read::GetData { watch: false, .. } | Read::GetChildren { watch: false, .. })
    };
    reads.len() > MAX_IMMEDIATE_READS && reads.iter().all(is_pure)
}

/// Returns the results of a [`Response::Deferred`], as they were when it was made.
///
/// # Errors
///
/// As for any multi-read, although its operations have their own results.
pub fn serve_deferred(deferred: DeferredReads) -> Result<Response, Code> {
    let mut reading = ReadContext {
        tree: &deferred.tree,
        watches: &mut Watches::default(),
        connection: 0,
        session: 0,
        access: &mut Access::new(&deferred.identities),
        missed: Vec::new(),
    };
    reading.serve(Read::Multi(deferred.reads))
}

/// The context in which one read is served.
pub(super) struct ReadContext<'a, 'b> {
    pub(super) tree: &'a Arc<Tree>,
    pub(super) watches: &'a mut Watches,
    pub(super) connection: u64,
    pub(super) session: i64,
    pub(super) access: &'a mut Access<'b>,
    /// The watch events that the client missed while it was disconnected, as found by `SetWatches`.
    pub(super) missed: Vec<(EventType, Bytes)>,
}

impl ReadContext<'_, '_> {
    /// Serves a read. [`Self::restore_watches`] must have finished a `SetWatches`.
    pub(super) fn serve(&mut self, read: Read) -> Result<Response, Code> {
        Ok(match read {
            Read::Exists { path, watch } => {
                let node = self.readable(&path, perms::READ);
                self.watch_if(watch && !matches!(node, Err(Code::NoAuth)), &path, WatchKinds::DATA);
                Response::Node(node?)
            }
            Read::GetData { path, watch } => {
                let node = self.readable(&path, perms::READ)?;
                self.watch_if(watch, &path, WatchKinds::DATA);
                Response::Node(node)
            }
            Read::GetChildren { path, watch } => {
                let node = self.readable(&path, perms::READ)?;
                self.watch_if(watch, &path, WatchKinds::CHILD);
                Response::Children(self.tree.clone(), node)
            }
            Read::GetAcl { path } => match self.readable(&path, perms::READ | perms::ADMIN)? {
                node if self.access.permits(&node, perms::ADMIN) => Response::Node(node),
                node => Response::MaskedAcl(node),
            },
            Read::GetAllChildrenNumber { path } => {
                Response::Descendants(self.tree.clone(), self.readable(&path, perms::READ)?)
            }
            Read::GetEphemerals { prefix } => {
                Response::Ephemerals(self.tree.clone(), self.session, prefix)
            }
            Read::Multi(reads) => {
                let limit = self.access.checked_bytes() + MAX_CHECKED_ACL_BYTES;
                let serve = |read| {
                    if self.access.checked_bytes() > limit {
                        Err(Code::BadArguments)
                    } else {
                        self.serve(read)
                    }
                };
                Response::Results(reads.into_iter().map(serve).collect())
            }
            Read::AddWatch { path, kind } => {
                if !Watches::supports(&path, kind) {
                    return Err(Code::BadArguments);
                }
                self.watch_if(true, &path, kind);
                Response::Empty
            }
            Read::CheckWatches { path, kinds, remove } => {
                if !self.watches.has(self.connection, &path, kinds) {
                    return Err(Code::NoWatcher);
                }
                if remove {
                    self.watches.remove(self.connection, &path, kinds);
                }
                Response::Empty
            }
            Read::SetWatches(_) | Read::Sync | Read::Ping => Response::Empty,
            Read::Reply(result) => result.map(|()| Response::Empty)?,
        })
    }

    fn readable(&mut self, path: &[u8], wanted: i32) -> Result<Node, Code> {
        let node = self.tree.get(path).ok_or(Code::NoNode)?;
        if self.access.permits(node, wanted) {
            Ok(self.tree.for_reading(node))
        } else {
            Err(Code::NoAuth)
        }
    }

    fn watch_if(&mut self, watch: bool, path: &[u8], kind: WatchKinds) {
        if watch {
            self.watches.add(self.connection, path, kind);
        }
    }

    /// Restores some of the watches of a client that has reconnected, and removes them from
    /// `watches`. Returns whether it has finished.
    ///
    /// A one-shot watch whose znode has changed since `zxid` triggers immediately. Persistent and
    /// recursive watches do not report missed events. The tree may change between two steps, as it
    /// does when a client divides its watches among several requests.
    pub(super) fn restore_watches(&mut self, watches: &mut SetWatches) -> bool {
        let SetWatches { zxid, data, exist, child, persistent, recursive } = watches;
        let lists: [(_, _, MissedEvent); 5] = [
            (data, WatchKinds::DATA, missed_change),
            (exist, WatchKinds::DATA, |node, _| node.map(|_| EventType::Created)),
            (child, WatchKinds::CHILD, missed_change_of_children),
            (persistent, WatchKinds::PERSISTENT, |_, _| None),
            (recursive, WatchKinds::RECURSIVE, |_, _| None),
        ];
        let max_checked_bytes = self.access.checked_bytes() + RESTORED_ACL_BYTES;
        let mut restored = 0;
        for (paths, kind, missed) in lists {
            for (at, path) in paths.iter().enumerate() {
                if restored == RESTORED_WATCHES || self.access.checked_bytes() > max_checked_bytes {
                    paths.drain(..at);
                    return false;
                }
                self.resume(missed(self.tree.get(path), *zxid), path, kind);
                restored += 1;
            }
            paths.clear();
        }
        true
    }

    fn resume(&mut self, missed: Option<EventType>, path: &Bytes, kind: WatchKinds) {
        match missed {
            None => self.watches.add(self.connection, path, kind),
            Some(event) => {
                if self.tree.get(path).is_none_or(|node| self.access.permits(node, perms::READ)) {
                    self.missed.push((event, path.clone()));
                }
            }
        }
    }
}

fn missed_change(node: Option<&Node>, zxid: i64) -> Option<EventType> {
    let Some(node) = node else { return Some(EventType::Deleted) };
    (node.stat().mzxid > zxid).then_some(EventType::DataChanged)
}

fn missed_change_of_children(node: Option<&Node>, zxid: i64) -> Option<EventType> {
    let Some(node) = node else { return Some(EventType::Deleted) };
    (node.stat().pzxid > zxid).then_some(EventType::ChildrenChanged)
}
