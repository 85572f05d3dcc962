//! Fills a tree with znodes that keep their metadata: from ZooKeeper, or from a backup.
//!
//! Imported sessions cannot be resumed, because a client would not notice that the tree lacks
//! changes that it has seen. But ephemeral znodes remain for one more timeout, since their owners
//! may still rely on them until then. The exception is a [hand-over](ImportStep::HandOver), for
//! which the importer has established that it has ZooKeeper's newest log.

use bytes::Bytes;

use super::acl::perms;
use super::codec::{put_numbers, put_record, take_numbers, take_record, take_timeout};
use super::command::ImportStep;
use super::migration::{Migration, Rehearsal, zookeeper_password};
use super::node::{Fields, Kind, Meta, Node, Record};
use super::outcome::Code;
use super::path::{BUILT_IN, CONFIG_PATH, is_valid_path, parent_path};
use super::sessions::{MAX_SESSIONS, is_own_session};
use super::tree::{FIRST_ZXID, MAX_ZXID, Session, Tree};
use super::writes::{Execution, due_us};
use crate::wire::Reader;

/// Not a session's id. In the header of a backup, the stage of the move takes the place of its
/// timeout. A release that does not know this refuses the backup.
const STAGE_ID: i64 = 0;

/// Returns the first zxid of the epoch that is `epochs` after the epoch of `zxid`; `None` if `zxid`
/// is out of range.
fn later_epoch(zxid: i64, epochs: i64) -> Option<i64> {
    (0..MAX_ZXID).contains(&zxid).then(|| ((zxid >> 32) + epochs) << 32)
}

impl Execution<'_> {
    pub(super) fn import(&mut self, step: &ImportStep) -> Result<(), Code> {
        self.admit(true)?;
        match step {
            ImportStep::Begin { last_zxid } => {
                self.permitted(b"/", perms::ADMIN)?;
                if self.tree.nodes.len() > BUILT_IN.len()
                    || self.tree.migration != Migration::NotBegun
                {
                    return Err(Code::NotEmpty);
                }
                if self.tree.sessions.len() > 1 {
                    return Err(Code::NodeExists);
                }
                self.tree.pass_epoch_of(*last_zxid)?;
                self.tree.importer = self.session;
                Ok(())
            }
            ImportStep::Finish => {
                self.permitted(b"/", perms::ADMIN)?;
                if !matches!(self.tree.migration, Migration::Reversible | Migration::Finished) {
                    return Err(Code::BadArguments);
                }
                self.tree.migration = Migration::Finished;
                Ok(())
            }
            _ if self.tree.importer != self.session || !self.tree.is_importing() => {
                Err(Code::BadArguments)
            }
            ImportStep::Nodes(records) => records
                .iter()
                .try_for_each(|record| self.tree.add_record(record, self.now_us, self.time_ms)),
            ImportStep::Update { last_zxid, records } => self.update(*last_zxid, records),
            ImportStep::Remove(paths) => paths.iter().try_for_each(|it| self.tree.remove_leaf(it)),
            ImportStep::Sessions(timeouts) => timeouts
                .iter()
                .try_for_each(|&(id, timeout_ms)| self.tree.add_session(id, timeout_ms)),
            ImportStep::End { timeout_ms } => self.end_import(*timeout_ms, |session| session),
            ImportStep::ClaimableHandOver { timeout_ms } => {
                self.end_import(*timeout_ms, |session| Session { is_claimable: true, ..session })
            }
            ImportStep::HandOver { timeout_ms, last_zxid, built_in } => {
                self.update(*last_zxid, built_in)?;
                let resumable =
                    |it: Session| Session { password: Some(zookeeper_password(it.id)), ..it };
                self.end_import(*timeout_ms, resumable)?;
                self.tree.migration = Migration::Reversible;
                Ok(())
            }
            ImportStep::Rehearse { rehearsal, timeout_ms, built_in } => {
                self.rehearse(*rehearsal, *timeout_ms, built_in)
            }
        }
    }

    fn rehearse(
        &mut self,
        rehearsal: Rehearsal,
        timeout_ms: u32,
        built_in: &[Record],
    ) -> Result<(), Code> {
        // Undoing a rehearsal resets these ACLs, which must not drop one that the operator has set.
        let has_own_acl = |new: Node| {
            self.tree.get(new.path()).is_none_or(|it| it.encoded_acl() != new.encoded_acl())
        };
        if Tree::default().nodes.top_down().any(has_own_acl) {
            return Err(Code::InvalidAcl);
        }
        self.tree.migration = Migration::Rehearsal(rehearsal);
        built_in.iter().try_for_each(|it| self.tree.put_record(it, self.now_us, self.time_ms))?;
        self.tree.start_sessions(timeout_ms, self.now_us)
    }

    fn update(&mut self, last_zxid: i64, records: &[Record]) -> Result<(), Code> {
        self.tree.pass_epoch_of(last_zxid)?;
        records.iter().try_for_each(|it| self.tree.put_record(it, self.now_us, self.time_ms))
    }

    /// Completes the import, and applies `change` to the sessions that its steps have listed.
    fn end_import(&mut self, timeout_ms: u32, change: fn(Session) -> Session) -> Result<(), Code> {
        let listed = self.tree.sessions.clone();
        self.tree.start_sessions(timeout_ms, self.now_us)?;
        for &session in listed.values().filter(|it| it.password.is_none()) {
            self.tree.put_session(change(session).renewed(self.now_us));
        }
        self.tree.importer = 0;
        Ok(())
    }
}

impl Tree {
    /// Advances the tree's zxid to `zxid`, without a transaction.
    pub(crate) fn skip_to(&mut self, zxid: i64) {
        assert!(zxid > self.zxid, "zxids only rise");
        self.zxid = zxid;
    }

    /// Prevents all existing sessions from being resumed, by removing their passwords. Used after a
    /// restore or a forced new cluster, which may have lost the sessions' ephemeral znodes.
    pub(crate) fn fence_sessions(&mut self) {
        for &session in self.sessions.clone().values() {
            self.put_session(Session { password: None, is_claimable: false, ..session });
        }
    }

    /// The number of znodes, not counting the built-in znodes.
    pub fn own_node_count(&self) -> usize {
        self.node_count().saturating_sub(BUILT_IN.len())
    }

    /// Whether a hand-over, a znode or an imported session shows that an import has completed.
    pub fn is_populated(&self) -> bool {
        let has_content =
            || self.own_node_count() > 0 || self.sessions().any(|it| !is_own_session(it.id));
        self.importer == 0 && (self.migration != Migration::NotBegun || has_content())
    }

    /// Whether an import is adding znodes, so that the tree is incomplete.
    pub(super) fn is_importing(&self) -> bool {
        self.importer != 0 && self.migration.rehearsal().is_none()
    }

    /// Raises the zxid to the epoch after that of `last_zxid`, unless it is there already.
    fn pass_epoch_of(&mut self, last_zxid: i64) -> Result<(), Code> {
        // Half of the range stays free, so that backups can be restored.
        let zxid = later_epoch(last_zxid, 1).filter(|&zxid| zxid < MAX_ZXID / 2);
        self.zxid = self.zxid.max(zxid.ok_or(Code::BadArguments)?);
        Ok(())
    }

    /// Removes an imported znode, and leaves the Stat of its parent as it was imported.
    fn remove_leaf(&mut self, path: &[u8]) -> Result<(), Code> {
        if BUILT_IN.contains(&path) || !is_valid_path(path) {
            return Err(Code::BadArguments);
        }
        if self.get(path).ok_or(Code::NoNode)?.fields().num_children > 0 {
            return Err(Code::NotEmpty);
        }
        let parent = parent_path(path).and_then(|it| self.get(it)).expect("a znode has a parent");
        let fields = parent.fields();
        let num_children = fields.num_children - 1;
        self.put(&parent.with(Fields { num_children, changed: self.zxid, ..fields }));
        self.remove(path);
        self.remember_deletion(self.zxid, path);
        Ok(())
    }

    fn add_record(&mut self, record: &Record, now_us: u64, time_ms: i64) -> Result<(), Code> {
        let path = &record.path[..];
        if is_valid_path(path) && !BUILT_IN.contains(&path) && self.get(path).is_some() {
            return Err(Code::NodeExists);
        }
        self.put_record(record, now_us, time_ms)
    }

    /// Adds or replaces a znode.
    fn put_record(&mut self, record: &Record, now_us: u64, time_ms: i64) -> Result<(), Code> {
        let Record { path, data, acl, meta } = record;
        let is_built_in = BUILT_IN.contains(&&path[..]);
        let is_possible = is_valid_path(path)
            && meta.czxid.max(meta.mzxid).max(meta.pzxid) <= self.zxid
            && meta.kind != Kind::Ephemeral(0)
            && (meta.kind == Kind::Persistent || !is_built_in);
        if !is_possible {
            return Err(Code::BadArguments);
        }
        let num_children = match self.get(path) {
            // The data of this znode lists the members of this cluster, so it is not imported. Its
            // ACL is imported, unless the operator has already set one.
            Some(node) if path == CONFIG_PATH => {
                let own = node.fields();
                if own.meta.aversion == -1 {
                    let meta = Meta { aversion: meta.aversion, ..own.meta };
                    self.put(&Node::new(
                        path,
                        node.data(),
                        &acl.0,
                        Fields { meta, changed: self.zxid, ..own },
                    ));
                }
                return Ok(());
            }
            Some(node) => match (node.fields().num_children, meta.kind) {
                (1.., Kind::Ephemeral(_)) => return Err(Code::NoChildrenForEphemerals),
                (num_children, _) => num_children,
            },
            None => {
                let parent =
                    parent_path(path).and_then(|path| self.get(path)).ok_or(Code::NoNode)?;
                if let Kind::Ephemeral(_) = parent.kind() {
                    return Err(Code::NoChildrenForEphemerals);
                }
                let fields = parent.fields();
                self.put(&parent.with(Fields {
                    num_children: fields.num_children + 1,
                    changed: self.zxid,
                    ..fields
                }));
                0
            }
        };
        let due_us = due_us(meta, now_us, time_ms.saturating_sub(meta.mtime));
        // An ACL that the operator has set on a built-in znode stays.
        let built_in = is_built_in.then(|| self.get(path)).flatten();
        let own = built_in.map(Node::encoded_acl).filter(|own| !own.is_empty());
        self.put(&Node::new(
            path,
            data.as_deref(),
            own.unwrap_or(&acl.0),
            Fields { meta: *meta, num_children, due_us, changed: self.zxid },
        ));
        Ok(())
    }

    /// Adds a session that cannot be resumed, unless the id exists. Its timeout does not start
    /// until [`Self::start_sessions`].
    fn add_session(&mut self, id: i64, timeout_ms: u32) -> Result<(), Code> {
        if id == 0 {
            return Err(Code::BadArguments);
        }
        if !self.sessions.contains_key(&id) {
            if self.sessions.len() >= MAX_SESSIONS {
                return Err(Code::QuotaExceeded);
            }
            self.put_session(Session {
                id,
                timeout_ms,
                password: None,
                is_claimable: false,
                generation: 0,
                end_us: u64::MAX,
            });
        }
        Ok(())
    }

    /// Starts the timeouts of all imported sessions. First adds a session with `timeout_ms` for
    /// each owner of an ephemeral znode that has no session yet.
    fn start_sessions(&mut self, timeout_ms: u32, now_us: u64) -> Result<(), Code> {
        self.ephemerals.clone().iter().try_for_each(|&(id, _)| self.add_session(id, timeout_ms))?;
        for session in self.sessions.clone().values().filter(|session| session.password.is_none()) {
            self.put_session(session.renewed(now_us));
        }
        Ok(())
    }

    /// Rolls back an import: removes all sessions, and all znodes except the built-in ones, which
    /// keep their ACLs unless clients have rehearsed on them.
    pub(super) fn undo_import(&mut self) {
        let before = std::mem::replace(self, Tree::without_root(self.zxid));
        (self.term, self.restarted_us) = (before.term, before.restarted_us);
        for new in Tree::default().nodes.top_down() {
            let node = before.get(new.path()).unwrap_or(&new);
            let fields = Fields { num_children: new.fields().num_children, ..node.fields() };
            self.put(&match before.migration.rehearsal() {
                None => node.with(fields),
                // The data of this znode lists the members of this cluster.
                Some(_) if new.path() == CONFIG_PATH => {
                    let meta = Meta { aversion: new.fields().meta.aversion, ..fields.meta };
                    Node::new(
                        CONFIG_PATH,
                        node.data(),
                        new.encoded_acl(),
                        Fields { meta, ..fields },
                    )
                }
                Some(_) => new.clone(),
            });
        }
    }

    /// Returns the records of a backup: a header with the zxid, the sessions' timeouts and whether
    /// the tree was handed back, then each znode. An import in progress is left out. There are no
    /// records if the tree was never used.
    pub fn backup(&self) -> impl Iterator<Item = Bytes> + Send + use<> {
        let mut tree = self.clone();
        if tree.importer != 0 {
            tree.undo_import();
        }
        let timeout_ms =
            tree.sessions.values().map(|session| session.timeout_ms).max().unwrap_or(0);
        let mut header = Vec::new();
        put_numbers([tree.zxid, timeout_ms.into()], &mut header);
        for session in
            tree.sessions.values().filter(|session| tree.ephemerals(session.id).next().is_some())
        {
            put_numbers([session.id, session.timeout_ms.into()], &mut header);
        }
        if tree.migration == Migration::HandedBack {
            put_numbers([STAGE_ID, tree.migration.tag().into()], &mut header);
        }
        let records = tree.nodes.top_down().map(|node| {
            let mut out = Vec::new();
            put_record(node.path(), node.data(), node.encoded_acl(), &node.fields().meta, &mut out);
            out
        });
        self.is_used()
            .then(|| std::iter::once(header).chain(records))
            .into_iter()
            .flatten()
            .map(Bytes::from)
    }

    /// Returns the path and the data length of the znode in a record of a [backup](Tree::backup);
    /// `None` if the record is invalid.
    pub fn size_in_backup(record: &Bytes) -> Option<(Bytes, usize)> {
        let Record { path, data, .. } = take_record(&mut Reader::sharing(record)).ok()?;
        Some((path, data.map_or(0, |data| data.len())))
    }

    /// Restores a tree from the records of a [backup](Tree::backup); `None` if they are invalid.
    ///
    /// Clients may have seen later zxids than the backup has, so the restored zxid is at least 2^32
    /// higher. With `jump_revision` the zxid of a used tree is kept, because
    /// [`Store::jump_revision`](crate::Store::jump_revision) raises it. Timeouts run from cluster
    /// time 0, at which the restored cluster begins.
    pub fn restored(records: impl IntoIterator<Item = Bytes>, jump_revision: bool) -> Option<Tree> {
        let mut tree = Tree::default();
        let mut records = records.into_iter();
        let Some(header) = records.next() else { return Some(tree) };
        let mut header = Reader::sharing(&header);
        let [zxid, timeout_ms] = take_numbers(&mut header).ok()?;
        while let Ok((id, timeout_ms)) = take_timeout(&mut header) {
            if id == STAGE_ID && timeout_ms == u32::from(Migration::HandedBack.tag()) {
                tree.migration = Migration::HandedBack;
            } else {
                tree.add_session(id, timeout_ms).ok()?;
            }
        }
        tree.zxid = later_epoch(zxid, 2)
            .map(|later| if jump_revision && zxid > FIRST_ZXID { zxid } else { later })?;
        for record in records {
            tree.add_record(&take_record(&mut Reader::sharing(&record)).ok()?, 0, 0).ok()?;
        }
        tree.start_sessions(timeout_ms as u32, 0).ok()?;
        tree.refresh_quotas();
        Some(tree)
    }
}
