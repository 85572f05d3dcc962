//! Read-only mode: a member without a leader serves reads to the clients that accept stale data.
//!
//! A read-only session exists only in its connection. As in ZooKeeper with local sessions, the
//! owner of an ephemeral znode cannot become read-only: its session may have expired, and its
//! client would go on relying on that znode.

use std::sync::Arc;

use tenure_raft::Time;
use tenure_store::znodes::{Access, Code, Connect, Identity, Session, Write};

use super::{Connection, Pending, Processor};
use crate::zookeeper::request::{Output, Read, Request, Response};

/// The top byte of the id of every read-only session.
const ID_PREFIX: u8 = 0x7d;

/// The conditions under which a member is in read-only mode.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct ReadOnlyMode {
    /// The time without a leader after which the mode begins, in microseconds; `None` if the mode
    /// is disabled.
    delay_us: Option<u64>,
    leaderless_since: Option<Time>,
}

impl<T> Processor<T> {
    /// Enables read-only mode, which begins after `delay_us` microseconds without a leader. The
    /// delay should exceed an ordinary election.
    pub fn enable_read_only_mode(&mut self, delay_us: u64) {
        self.read_only.delay_us = Some(delay_us);
    }

    /// Records whether the member knows a leader. If it does, closes the read-only connections, so
    /// that their clients reconnect and get replicated sessions.
    pub fn set_has_leader(&mut self, now: Time, has_leader: bool) {
        if !has_leader {
            self.read_only.leaderless_since.get_or_insert(now);
        } else if self.read_only.leaderless_since.take().is_some() {
            let read_only = self.connections.iter().filter(|(_, it)| it.is_read_only);
            let ids: Vec<u64> = read_only.map(|(&id, _)| id).collect();
            for id in ids {
                self.close(id);
            }
        }
    }

    /// Whether the member is in read-only mode at `now`.
    pub fn is_in_read_only_mode(&self, now: Time) -> bool {
        let ReadOnlyMode { delay_us, leaderless_since } = self.read_only;
        delay_us.zip(leaderless_since).is_some_and(|(us, since)| now.since_us(since) >= us)
    }

    /// Whether connection `id` has a read-only session.
    pub fn is_read_only(&self, id: u64) -> bool {
        self.connections.get(&id).is_some_and(|connection| connection.is_read_only)
    }

    /// Adds a connection with a read-only session, for a client that accepts one. Returns whether
    /// it did.
    ///
    /// It does not unless the member is in read-only mode, has everything that the client has seen,
    /// and can see that the session to resume, if any, owns no ephemeral znode.
    pub fn connect_read_only(
        &mut self,
        now: Time,
        connect: Connect,
        identities: Arc<[Identity]>,
    ) -> bool {
        let Connect { last_zxid, timeout_ms, password, .. } = connect;
        let id = match connect.session {
            0 => {
                let mut id = *password.first_chunk().expect("a password has 16 bytes");
                id[0] = ID_PREFIX;
                i64::from_be_bytes(id)
            }
            resumed => resumed,
        };
        let is_allowed = match self.tree.session(id) {
            Some(it) => it.password == Some(password) && self.tree.ephemerals(id).next().is_none(),
            None => id.to_be_bytes()[0] == ID_PREFIX,
        };
        if !self.is_in_read_only_mode(now) || !is_allowed || last_zxid > self.tree.zxid() {
            return false;
        }
        let generation = self.tree.zxid();
        let session = Session {
            id,
            timeout_ms,
            password: Some(password),
            is_claimable: false,
            generation,
            end_us: 0,
        };
        let mut connection = Connection::new(now, identities);
        connection.session = Some(session);
        connection.is_read_only = true;
        connection.send(self.events.end(), Output::Connected(Ok(session)));
        self.connections.insert(connect.connection, connection);
        true
    }

    /// Serves the reads of the read-only connection `id`, and rejects its other requests.
    pub(super) fn poll_read_only(&mut self, id: u64, now: Time) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        connection.interrupted_at = None;
        while connection.can_serve() {
            let position = self.events.end();
            let result = match connection.queue[0].request {
                Request::Write(Write::Close) => Ok(Response::Empty),
                Request::Write(_) | Request::Read(Read::Sync) => Err(Code::NotReadOnly),
                Request::Read(_) => {
                    let identities = connection.queue[0].identities.clone();
                    let access = &mut Access::sorted(&identities);
                    let is_finished =
                        connection.serve_read(id, position, &self.tree, &mut self.watches, access);
                    connection.interrupted_at = (!is_finished).then_some(now);
                    continue;
                }
            };
            let is_last = result.is_ok();
            let Pending { tag, bytes, .. } = connection.pop();
            connection.output_bytes += bytes;
            connection.send(position, Output::Response { tag, zxid: self.tree.zxid(), result });
            if is_last {
                return self.close(id);
            }
        }
    }
}
