//! Serves a ZooKeeper read from one version of the tree, and sets the watches that it requests.

use std::sync::Arc;

use bytes::Bytes;
use tenure_store::znodes::{Access, Code, EventType, MAX_CHECKED_ACL_BYTES, Node, Tree, perms};

use super::request::{Read, Response, SetWatches};
use super::watches::{WatchKinds, Watches};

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
            Read::SetWatches(watches) => {
                self.set_watches(*watches);
                Response::Empty
            }
            Read::Sync | Read::Ping => Response::Empty,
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

    /// Restores the watches of a client that has reconnected.
    ///
    /// A one-shot watch whose znode has changed since `zxid` triggers immediately. Persistent and
    /// recursive watches do not report missed events.
    fn set_watches(
        &mut self,
        SetWatches { zxid, data, exist, child, persistent, recursive }: SetWatches,
    ) {
        for path in data {
            let changed =
                |node: &Node| (node.stat().mzxid > zxid).then_some(EventType::DataChanged);
            self.resume(
                self.tree.get(&path).map_or(Some(EventType::Deleted), changed),
                path,
                WatchKinds::DATA,
            );
        }
        for path in exist {
            self.resume(self.tree.get(&path).map(|_| EventType::Created), path, WatchKinds::DATA);
        }
        for path in child {
            let changed =
                |node: &Node| (node.stat().pzxid > zxid).then_some(EventType::ChildrenChanged);
            self.resume(
                self.tree.get(&path).map_or(Some(EventType::Deleted), changed),
                path,
                WatchKinds::CHILD,
            );
        }
        for (paths, kind) in
            [(persistent, WatchKinds::PERSISTENT), (recursive, WatchKinds::RECURSIVE)]
        {
            for path in paths {
                self.resume(None, path, kind);
            }
        }
    }

    fn resume(&mut self, missed: Option<EventType>, path: Bytes, kind: WatchKinds) {
        match missed {
            None => self.watches.add(self.connection, &path, kind),
            Some(event) => {
                if self.tree.get(&path).is_none_or(|node| self.access.permits(node, perms::READ)) {
                    self.missed.push((event, path));
                }
            }
        }
    }
}
