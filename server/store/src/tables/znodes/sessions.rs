//! Applies commands on the tree: the life cycle of sessions, and the batches of their requests.
//!
//! Sessions are renewed and ended by entries, at the time at which the leader created them, as
//! leases are. Unlike a lease, a session gets its whole timeout again with each new leader: its
//! client may have been unable to renew it, and ZooKeeper does the same.

use std::sync::Arc;

use super::access::Access;
use super::command::{Batch, Connect, ImportStep, TreeCommand, Write};
use super::migration::{Migration, Password, zookeeper_password};
use super::node::read_ahead;
use super::outcome::{Effect, Outcome, Refusal, WriteResult};
use super::path::{CONFIG_PATH, parent_path};
use super::quota::QuotaMode;
use super::tree::{Session, Tree};
use super::writes::Execution;
use crate::table::{Applying, Responses};

/// The maximum number of sessions. Sessions outlive their connections, and are admitted even when
/// space is exhausted.
pub const MAX_SESSIONS: usize = 1 << 18;
/// The maximum number of sessions, and of znodes, that one `Expire` command examines.
const MAX_EXPIRED: usize = 1024;
/// The number of deleted znodes that are prefetched together; they fit into the L1 cache.
const PREFETCH_NODES: usize = 128;
/// The fixed top byte of the id of every new session. (ZooKeeper puts the server's id in this
/// byte.)
const SESSION_ID_PREFIX: i64 = 0x7e << 56;
/// The number of znode operations that take as long as one operation on an etcd key, for estimating
/// whether a command is slow to apply.
const OPS_PER_KEY: usize = 4;
/// The number of ACL bytes that take as long to check as one znode operation, for estimates of
/// work.
const ACL_BYTES_PER_OP: usize = 2 << 10;

/// Whether the id is of a session that has begun on Tenure, and not on ZooKeeper.
pub fn is_own_session(id: i64) -> bool {
    id >> 56 == SESSION_ID_PREFIX >> 56
}

impl Tree {
    /// Applies a command. It cannot fail as a whole: errors are among its effects.
    pub(crate) fn apply(
        &mut self,
        command: &TreeCommand,
        applying: &mut Applying,
        is_corrupt: bool,
    ) -> Outcome {
        let before = self.zxid;
        let is_awaited = applying.responses != Responses::None;
        let mut execution = Execution {
            now_us: applying.time_us,
            time_ms: 0,
            session: 0,
            access: Access::default(),
            max_bytes: applying.space_bytes.map(|bytes| bytes.saturating_add(self.size_bytes())),
            is_corrupt,
            quota_mode: QuotaMode::Counted,
            is_in_multi: false,
            effects: Vec::new(),
            visited_nodes: 0,
            tree: self,
        };
        let (connection, result) = match command {
            _ if execution.tree.migration == Migration::HandedBack => match command {
                TreeCommand::Connect(Connect { connection, .. })
                | TreeCommand::Claim(Connect { connection, .. }, _)
                | TreeCommand::Batch(Batch { connection, .. }) => {
                    (Some(*connection), Err(Refusal::Busy))
                }
                _ => (None, Ok(())),
            },
            TreeCommand::HandBack => {
                if execution.tree.is_used() && execution.tree.importer == 0 {
                    execution.tree.zxid += 1;
                    execution.tree.migration = Migration::HandedBack;
                }
                (None, Ok(()))
            }
            TreeCommand::Connect(connect) => {
                (Some(connect.connection), execution.connect(connect, None))
            }
            TreeCommand::Claim(connect, new_password) => {
                (Some(connect.connection), execution.connect(connect, Some(*new_password)))
            }
            TreeCommand::Batch(batch) => {
                (execution.session, execution.access) =
                    (batch.session, Access::new(&batch.identities));
                execution.time_ms = batch.time_ms;
                execution.quota_mode = batch.quota_mode;
                (Some(batch.connection), execution.batch(batch, is_awaited))
            }
            TreeCommand::Renew(sessions) => {
                execution.renew(sessions);
                (None, Ok(()))
            }
            TreeCommand::Expire { due_us } => {
                execution.expire(execution.now_us.min(*due_us));
                execution.tree.refresh_quotas();
                (None, Ok(()))
            }
            TreeCommand::EndSession(id) => {
                if execution.tree.session(*id).is_some() {
                    execution.terminate(*id);
                    execution.tree.refresh_quotas();
                }
                (None, Ok(()))
            }
            TreeCommand::Configure { mzxid, data, time_ms } => {
                execution.time_ms = *time_ms;
                execution.configure(*mzxid, data);
                (None, Ok(()))
            }
        };
        applying.work.changed_keys = execution.visited_nodes;
        applying.work.compared_bytes = execution.access.checked_bytes() as u64;
        let time_ms = execution.time_ms;
        let mut effects = execution.effects;
        effects.extend(result.err().map(Effect::Refused));
        Outcome {
            zxids: (before, self.zxid),
            connection: if is_awaited { connection } else { None },
            time_ms,
            effects,
        }
    }

    /// Notes that an entry of `term` is applied. The first entry of a new term restarts the
    /// timeouts of all sessions.
    ///
    /// Only the time of the restart is recorded: renewing each session would block the event loop
    /// for long enough to lose the leadership again.
    pub(crate) fn on_term(&mut self, term: u64, now_us: u64) {
        if self.is_used() && std::mem::replace(&mut self.term, term) != term {
            self.restarted_us = now_us;
        }
    }

    /// Whether the tree has had a znode whose ACL takes longer to check than an operation takes.
    pub fn has_long_acls(&self) -> bool {
        self.max_acl_bytes >= ACL_BYTES_PER_OP
    }

    /// Whether applying the command may take more work than changing `keys` small keys of the
    /// key-value store.
    pub(crate) fn is_heavy(&self, command: &TreeCommand, keys: usize) -> bool {
        let most = keys.saturating_mul(OPS_PER_KEY);
        let batch = match command {
            TreeCommand::Batch(batch) => batch,
            TreeCommand::Expire { .. } | TreeCommand::EndSession(_) => {
                return self.importer != 0 || self.ephemerals.len() + self.due.len() > most;
            }
            TreeCommand::Renew(sessions) => return sessions.len() > most,
            TreeCommand::Connect(_)
            | TreeCommand::Claim(..)
            | TreeCommand::Configure { .. }
            | TreeCommand::HandBack => {
                return false;
            }
        };
        let work = |write: &Write| match write {
            Write::Close if self.importer == 0 => {
                self.ephemerals(batch.session).take(most).count() + 1
            }
            Write::Import(ImportStep::Begin { .. }) => 0,
            Write::Close | Write::Import(_) => usize::MAX,
            write if write.may_add_quota() => usize::MAX,
            write => write.ops().len().saturating_mul(1 + self.max_acl_bytes / ACL_BYTES_PER_OP),
        };
        batch.writes.iter().map(work).fold(0, usize::saturating_add) > most
    }
}

impl Execution<'_> {
    fn connect(
        &mut self,
        connect: &Connect,
        new_password: Option<Password>,
    ) -> Result<(), Refusal> {
        let &Connect { last_zxid, timeout_ms, session: mut id, mut password, .. } = connect;
        if last_zxid > self.tree.zxid {
            return Err(Refusal::Ahead);
        }
        let mut is_claimable = false;
        if id == 0 {
            if self.tree.is_importing() || self.tree.sessions.len() >= MAX_SESSIONS {
                return Err(Refusal::Busy);
            }
            // Zxids never repeat, even after a restore, so they make unique ids. But an imported
            // session may have any id.
            id = SESSION_ID_PREFIX | (self.tree.zxid + 1) & ((1 << 56) - 1);
            while self.tree.sessions.contains_key(&id) {
                id += 1;
            }
            if self.tree.migration == Migration::Reversible {
                password = zookeeper_password(id);
            }
        } else if self.tree.session(id).is_none_or(|session| session.password != Some(password)) {
            // The session may yet be imported, and a client takes an expiry as final.
            if self.tree.is_importing() {
                return Err(Refusal::Busy);
            }
            self.tree.session(id).filter(|it| it.is_claimable).ok_or(Refusal::Expired)?;
            // Without a new password, the proposing member had not applied the import yet.
            password = new_password.ok_or(Refusal::Busy)?;
            // The response with the new password may be lost.
            is_claimable = true;
        }
        self.tree.zxid += 1;
        let session = Session {
            id,
            timeout_ms,
            password: Some(password),
            is_claimable,
            generation: self.tree.zxid,
            end_us: 0,
        };
        self.tree.put_session(session.renewed(self.now_us));
        self.effects.push(Effect::Attached(session));
        Ok(())
    }

    fn batch(&mut self, batch: &Batch, is_awaited: bool) -> Result<(), Refusal> {
        let session = *self.tree.session(batch.session).ok_or(Refusal::Expired)?;
        // A batch from a broken connection may arrive after the client has read the tree through
        // its next connection, and must not be executed then.
        if session.generation != batch.generation {
            return Err(Refusal::Moved);
        }
        self.tree.put_session(Session { is_claimable: false, ..session }.renewed(self.now_us));
        for write in &batch.writes {
            self.tree.zxid += i64::from(!matches!(write, Write::Barrier));
            let result = match write {
                Write::Barrier => {
                    self.effects
                        .extend(is_awaited.then(|| Effect::Barrier(Arc::new(self.tree.clone()))));
                    continue;
                }
                Write::One(op) => WriteResult::One(self.execute(op)),
                Write::Multi(ops) => WriteResult::Multi(self.multi(ops)),
                Write::Import(step) => WriteResult::One(self.import(step).map(|()| None)),
                Write::Close => {
                    self.end_session(session.id);
                    WriteResult::One(Ok(None))
                }
            };
            self.visited_nodes += self.tree.refresh_quotas();
            self.effects
                .extend(is_awaited.then_some(Effect::Done { zxid: self.tree.zxid, result }));
            if matches!(write, Write::Close) {
                self.effects.push(Effect::Ended(session.id));
                break;
            }
        }
        Ok(())
    }

    fn renew(&mut self, sessions: &[i64]) {
        for &id in sessions {
            if let Some(&session) = self.tree.session(id) {
                self.tree.put_session(session.renewed(self.now_us));
            }
        }
    }

    /// Ends the sessions, and deletes the containers and TTL nodes, that have expired by
    /// `time_us`. A session that was renewed since the leader proposed the command stays.
    fn expire(&mut self, time_us: u64) {
        for _ in 0..MAX_EXPIRED {
            let Some(&(end_us, id)) =
                self.tree.by_end.get_min().filter(|(end_us, _)| *end_us <= time_us)
            else {
                break;
            };
            let restarted = self.tree.sessions[&id].renewed(self.tree.restarted_us);
            if restarted.end_us > end_us {
                self.tree.put_session(restarted);
                continue;
            }
            self.terminate(id);
        }
        for _ in 0..MAX_EXPIRED {
            // Nothing is due during an import, since the children may not have been imported yet.
            let is_due = |(due_us, _): &&(u64, _)| *due_us <= time_us && !self.tree.is_importing();
            let Some((_, key)) = self.tree.due.get_min().filter(is_due) else { break };
            let node = self.tree.get(key.path()).expect("a znode that is due exists").clone();
            self.tree.zxid += 1;
            self.delete(&node);
        }
    }

    /// Ends a session without a request of its client.
    fn terminate(&mut self, id: i64) {
        self.tree.zxid += 1;
        self.end_session(id);
        self.effects.push(Effect::Ended(id));
    }

    /// Deletes a session and all its ephemeral znodes, in one transaction.
    fn end_session(&mut self, id: i64) {
        if self.tree.importer == id {
            self.tree.undo_import();
        }
        self.tree.remove_session(id);
        let owned = self.tree.remove_ephemerals(id);
        self.effects.reserve(2 * owned.len());
        for some in owned.chunks(PREFETCH_NODES) {
            read_ahead(some.iter());
            for siblings in
                some.chunk_by(|one, next| parent_path(one.path()) == parent_path(next.path()))
            {
                self.on_deleted(siblings);
            }
        }
    }

    fn configure(&mut self, mzxid: i64, data: &[u8]) {
        if let Some(node) =
            self.tree.get(CONFIG_PATH).filter(|node| node.stat().mzxid == mzxid).cloned()
        {
            self.tree.zxid += 1;
            // ZooKeeper keeps the version of this znode at -1.
            self.set_data(&node, Some(data), -1);
        }
    }
}
