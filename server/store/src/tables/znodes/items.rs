//! The tree as one of the tables of the state.
//!
//! In a checkpoint part, the tree has a header, all sessions, and the deletions and changed znodes
//! after the header's `since`. If the deletions are no longer known, `since` is 0 and the part has
//! the whole tree, even if it is incremental for the keys.
//!
//! ```text
//! item = 1 since zxid term importer
//!      | 2 id timeout_ms generation end_us has_password:1 password:16
//!      | 3 zxid path
//!      | 4 record num_children due_us changed
//!      | 5 restarted_us                    after the header, unless it is 0
//!      | 6, like 2                         a claimable session
//!      | 7 stage:1 [rehearsal]             the stage of a move from ZooKeeper, unless it is 0
//! ```

use std::collections::BTreeMap;

use bytes::Bytes;

use super::codec::{put_numbers, put_record, take_numbers, take_record};
use super::migration::Migration;
use super::node::{Fields, Kind, Node, Record};
use super::path::{BUILT_IN, is_valid_path, parent_path};
use super::quota::Quota;
use super::tree::{FIRST_ZXID, MAX_ZXID, Session, Tree};
use crate::Cursor;
use crate::checkpoint::error::{CheckpointError, require};
use crate::checkpoint::part::{Header, Progress};
use crate::hash::Hasher;
use crate::table::{Items, Table};
use crate::wire::{DecodeError, Reader, put_bytes, take_flags};

const TREE_DOMAIN: u64 = 22;

enum Item {
    Header { since: i64, zxid: i64, term: u64, importer: i64 },
    Restarted(u64),
    Migration(Migration),
    Session(Session),
    Deletion(i64, Bytes),
    Node(Node),
}

impl Item {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            &Item::Header { since, zxid, term, importer } => {
                out.push(1);
                put_numbers([since, zxid, term as i64, importer], out);
            }
            &Item::Restarted(time_us) => {
                out.push(5);
                put_numbers([time_us as i64], out);
            }
            &Item::Migration(stage) => {
                out.push(7);
                stage.encode(out);
            }
            &Item::Session(Session {
                id,
                timeout_ms,
                password,
                is_claimable,
                generation,
                end_us,
            }) => {
                out.push(if is_claimable { 6 } else { 2 });
                put_numbers([id, timeout_ms.into(), generation, end_us as i64], out);
                out.push(password.is_some().into());
                out.extend_from_slice(&password.unwrap_or_default());
            }
            Item::Deletion(zxid, path) => {
                out.push(3);
                put_numbers([*zxid], out);
                put_bytes(path, out);
            }
            Item::Node(node) => {
                let Fields { meta, num_children, due_us, changed } = node.fields();
                out.push(4);
                put_record(node.path(), node.data(), node.encoded_acl(), &meta, out);
                put_numbers([num_children.into(), due_us as i64, changed], out);
            }
        }
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Item, DecodeError> {
        Ok(match reader.byte("znode tree item")? {
            1 => {
                let [since, zxid, term, importer] = take_numbers(reader)?;
                Item::Header { since, zxid, term: term as u64, importer }
            }
            tag @ (2 | 6) => {
                let [id, timeout_ms, generation, end_us] = take_numbers(reader)?;
                let password = take_flags::<1>(reader)?[0].then_some(reader.array("password")?);
                Item::Session(Session {
                    id,
                    timeout_ms: timeout_ms as u32,
                    password,
                    is_claimable: tag == 6,
                    generation,
                    end_us: end_us as u64,
                })
            }
            3 => Item::Deletion(reader.signed()?, reader.bytes()?),
            4 => {
                let Record { path, data, acl, meta } = take_record(reader)?;
                let [num_children, due_us, changed] = take_numbers(reader)?;
                let fields = Fields {
                    meta,
                    num_children: num_children as u32,
                    due_us: due_us as u64,
                    changed,
                };
                Item::Node(Node::new(&path, data.as_deref(), &acl.0, fields))
            }
            5 => Item::Restarted(reader.signed()? as u64),
            7 => Item::Migration(Migration::decode(reader)?),
            other => return Err(DecodeError::UnknownTag("znode tree item", other)),
        })
    }
}

struct TreeItems(Box<dyn Iterator<Item = Item> + Send + Sync>);

impl Items for TreeItems {
    fn put_next(&mut self, out: &mut Vec<u8>) -> bool {
        self.0.next().map(|item| item.encode(out)).is_some()
    }
}

impl Tree {
    /// Returns the tree's items for an incremental checkpoint of the changes after the zxid
    /// `since`. Returns the whole tree if the deletions since then are no longer known.
    ///
    /// Finding the changed znodes takes a pass over all znodes, on the checkpoint worker. An index
    /// of changes would slow down every write.
    fn items_after(
        &self,
        Cursor { zxid: since, .. }: Cursor,
    ) -> impl Iterator<Item = Item> + use<> {
        let since = if since >= self.deletions.complete_above { since } else { 0 };
        let Tree {
            zxid, term, restarted_us, importer, migration, nodes, sessions, deletions, ..
        } = self.clone();
        let deletions =
            deletions.list.into_iter().filter(move |(zxid, _)| since > 0 && *zxid > since);
        // The built-in znodes of a new tree have the zxid 0.
        let changed = nodes.changed_after(if since == 0 { -1 } else { since });
        std::iter::once(Item::Header { since, zxid, term, importer })
            .chain((restarted_us > 0).then_some(Item::Restarted(restarted_us)))
            .chain((migration != Migration::NotBegun).then_some(Item::Migration(migration)))
            .chain(sessions.into_iter().map(|(_, session)| Item::Session(session)))
            .chain(deletions.map(|(zxid, path)| Item::Deletion(zxid, path)))
            .chain(changed.take_while(move |_| since < zxid).map(Item::Node))
            .take(if self.is_used() { usize::MAX } else { 0 })
    }
}

impl Table for Tree {
    fn hash(&self) -> u64 {
        Hasher::new(TREE_DOMAIN)
            .word(
                self.sum.wrapping_add(self.restarted_us).wrapping_add(self.migration.tag().into()),
            )
            .word(self.zxid as u64)
            .word(self.term)
            .word(self.importer as u64)
            .finish()
    }

    fn size_bytes(&self) -> u64 {
        self.size_bytes()
    }

    fn part_bytes(&self, since: Cursor) -> u64 {
        let bytes = |item| match item {
            Item::Header { .. } | Item::Restarted(_) | Item::Migration(_) | Item::Session(_) => 48,
            Item::Deletion(_, path) => 8 + path.len() as u64,
            Item::Node(node) => {
                56 + (node.path().len() + node.encoded_acl().len()) as u64
                    + node.stat().data_length as u64
            }
        };
        self.items_after(since).map(bytes).sum()
    }

    fn checkpoint_bytes(&self) -> u64 {
        self.size_bytes()
    }

    fn items(&self, since: Cursor) -> Box<dyn Items> {
        Box::new(TreeItems(Box::new(self.items_after(since))))
    }

    fn item_count(&self) -> Option<u64> {
        (!self.is_used()).then_some(0)
    }

    /// Does nothing: the tree's first item in the checkpoint says whether the following items
    /// replace the tree or update it.
    fn begin_part(&mut self, _header: &Header) {}

    fn restore(
        &mut self,
        item: &mut Reader<'_>,
        progress: &mut Progress,
    ) -> Result<(), CheckpointError> {
        let item = Item::decode(item)?;
        require(
            matches!(item, Item::Header { .. }) == (progress.position() == 0),
            "the tree has no header",
        )?;
        if progress.is_known {
            return Ok(());
        }
        match item {
            Item::Header { since, zxid, term, importer } => {
                require((FIRST_ZXID + 1..MAX_ZXID + MAX_ZXID / 2).contains(&zxid), "invalid zxid")?;
                require(
                    (since..=zxid).contains(&self.zxid),
                    "the znode tree does not continue from the previous part",
                )?;
                progress.known_zxid = self.zxid;
                if since == 0 {
                    *self = Tree::without_root(zxid);
                }
                (self.zxid, self.term, self.restarted_us, self.importer) =
                    (zxid, term, 0, importer);
                self.sessions.clone().keys().for_each(|&id| self.remove_session(id));
            }
            Item::Restarted(time_us) => self.restarted_us = time_us,
            Item::Migration(stage) => self.migration = stage,
            Item::Session(session) => self.put_session(session),
            Item::Deletion(zxid, path) => {
                self.remove(&path);
                if zxid > progress.known_zxid {
                    self.remember_deletion(zxid, &path);
                }
            }
            Item::Node(node) => self.put(&node),
        }
        Ok(())
    }

    fn end_part(&mut self, _progress: &mut Progress) -> Result<(), CheckpointError> {
        self.refresh_quotas();
        Ok(())
    }

    fn verify(
        &self,
        item: &mut Reader<'_>,
        _progress: &mut Progress,
    ) -> Result<(), CheckpointError> {
        let is_the_same = match Item::decode(item)? {
            Item::Header { zxid, term, importer, .. } => {
                (zxid, term, importer) == (self.zxid, self.term, self.importer)
            }
            Item::Restarted(time_us) => time_us == self.restarted_us,
            Item::Migration(stage) => stage == self.migration,
            Item::Session(session) => self.session(session.id) == Some(&session),
            Item::Deletion(zxid, _) => zxid <= self.zxid,
            Item::Node(node) => {
                self.nodes.get(node.path()).is_some_and(|own| own.hash() == node.hash())
            }
        };
        require(is_the_same, "the znode tree does not match the state")
    }

    fn check_invariants(&self) {
        let mut rebuilt = Tree::without_root(self.zxid);
        let nodes: Vec<Node> = self.nodes.top_down().collect();
        assert_eq!(self.nodes.changed_after(-1).count(), nodes.len(), "every znode has a key");
        let mut children = BTreeMap::<&[u8], u32>::new();
        self.sessions.values().for_each(|session| rebuilt.put_session(*session));
        for node in &nodes {
            assert!(
                is_valid_path(node.path()) && node.fields().changed <= self.zxid,
                "{node:?} is possible"
            );
            if let Kind::Ephemeral(owner) = node.kind() {
                assert!(
                    self.importer != 0 || self.session(owner).is_some(),
                    "{node:?} has a session"
                );
                assert_eq!(node.fields().num_children, 0, "{node:?} is ephemeral");
            }
            if node.path() != b"/"
                && let Some(parent) = parent_path(node.path())
            {
                *children.entry(parent).or_default() += 1;
            }
            rebuilt.put(node);
        }
        for node in &nodes {
            assert_eq!(
                children.remove(node.path()).unwrap_or(0),
                node.fields().num_children,
                "the children of {node:?}"
            );
        }
        assert!(children.is_empty(), "every znode has a parent");
        assert!(BUILT_IN.iter().all(|path| self.get(path).is_some()), "the built-in znodes stay");
        assert!(
            (rebuilt.sum, rebuilt.node_bytes) == (self.sum, self.node_bytes),
            "the sums are those of the znodes"
        );
        assert_eq!(rebuilt.protected_count, self.protected_count, "the protected znodes");
        let quotas = Quota::of_znodes(nodes.iter().map(|node| (node.path(), node.data())));
        assert!(self.quotas().eq(&quotas), "the quotas are those of the znodes");
        let indexes =
            |tree: &Tree| (tree.ephemerals.clone(), tree.due.clone(), tree.by_end.clone());
        assert!(
            indexes(&rebuilt) == indexes(self),
            "the indexes are those of the znodes and sessions"
        );
    }
}
