//! Linearizable reads without a log entry (thesis §6.4).
//!
//! A read is linearizable if it sees everything that was committed when it was requested. The
//! leader's commit index is current once the leader has committed an entry of its own term. To be
//! sure that it still leads, it needs responses from a quorum *after* the read was requested. So a
//! read waits for a round of heartbeats that began after it, and reads that arrive while a round is
//! in flight share the next round. Slow rounds overlap, so that a read does not wait for two round
//! trips.
//!
//! With [early commit](crate::early_commit), a follower's commit index can be ahead of the
//! leader's. A read then also waits until all entries that the leader had announced are committed,
//! or until the replies to its round show that no follower can have committed them.

use crate::persistence::outbox::Outbox;
use crate::read::leader_reads::{Batch, Reader};
use crate::replication::leading::Leading;
use crate::role::{Follower, Role};
use crate::{Effect, Index, Message, Node, NodeId, RaftLog, ReadId, Time};

/// The reason why a read was rejected.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ReadError {
    /// This server does not know a leader.
    #[error("no leader")]
    NoLeader,
    /// The leader already has the maximum number of unconfirmed reads.
    #[error("more than {limit} reads are pending")]
    TooManyReads {
        /// The limit, `Options::max_waiting_reads`.
        limit: usize,
    },
}

impl Node {
    /// Starts a linearizable read (thesis §6.4), on the leader or on a follower, and returns its
    /// id.
    ///
    /// The read completes with [`Effect::ReadReady`] or [`Effect::ReadFailed`]. If messages are
    /// lost it may never complete, so the caller needs its own timeout.
    ///
    /// # Errors
    /// If no leader is known, or this server is the leader and has too many unconfirmed reads.
    pub fn read_index(&mut self, now: Time) -> Result<ReadId, ReadError> {
        self.observe(now);
        self.check_leadership();
        let limit = self.options.max_waiting_reads;
        let read = ReadId(self.next_read);
        match &mut self.role {
            Role::Leader(leader) if leader.reads.len() >= limit => {
                return Err(ReadError::TooManyReads { limit });
            }
            Role::Leader(leader) => leader.reads.push(Reader { follower: None, read }),
            Role::Follower(Follower { leader_id: Some(leader_id), reads, .. }) => {
                reads.insert(read);
                // A read whose reply is lost would stay in the set forever, so fail the oldest read
                // when the set is full.
                let forgotten = if reads.len() > limit { reads.pop_first() } else { None };
                if let Some(read) = forgotten {
                    self.outbox.push(Effect::ReadFailed { read });
                }
                self.outbox.send(&self.log, *leader_id, Message::ReadIndex { read });
            }
            Role::Follower(_) | Role::PreCandidate(_) | Role::Candidate(_) => {
                return Err(ReadError::NoLeader);
            }
        }
        if let Some(mut counting) = self.counting() {
            counting.begin_read(read);
        }
        self.next_read = self.next_read.wrapping_add(1);
        Ok(read)
    }

    /// Handles a follower's ReadIndex request. Rejects it if this server is not the leader or has
    /// too many unconfirmed reads.
    pub(crate) fn on_remote_read(&mut self, from: NodeId, read: ReadId) {
        let limit = self.options.max_waiting_reads;
        match self.leading() {
            Some(mut leading) if leading.leader.reads.len() < limit => {
                leading.leader.reads.push(Reader { follower: Some(from), read });
                if leading.has_early_commit
                    && let Some(index) = leading.read_index()
                {
                    leading.send(from, Message::ProvisionalReadIndex { read, index });
                }
            }
            _ => self.send(from, Message::ReadIndexReply { read, index: None }),
        }
    }

    /// Completes a follower's read with the leader's response. Ignores responses to reads that have
    /// already failed, for example on a change of role.
    pub(crate) fn on_read_index_reply(&mut self, read: ReadId, index: Option<Index>) {
        if let Role::Follower(follower) = &mut self.role
            && follower.reads.remove(&read)
        {
            follower.early_commit.reads.remove(&read);
            respond(&mut self.outbox, &self.log, Reader { follower: None, read }, index);
        }
    }

    /// Fails all pending reads. Called before this server changes its role or its leader, after
    /// which the reads could not be confirmed.
    pub(crate) fn fail_reads(&mut self) {
        match &mut self.role {
            Role::Follower(follower) => {
                for read in std::mem::take(&mut follower.reads) {
                    respond(&mut self.outbox, &self.log, Reader { follower: None, read }, None);
                }
            }
            Role::Leader(leader) => {
                for reader in leader.reads.take_all() {
                    respond(&mut self.outbox, &self.log, reader, None);
                }
            }
            Role::PreCandidate(_) | Role::Candidate(_) => {}
        }
    }
}

impl Leading<'_> {
    /// Completes the linearizable reads whose heartbeat round a quorum has acknowledged, and begins
    /// the next round if it is due.
    pub(crate) fn confirm_reads(&mut self) {
        while let Some(Batch { index, readers, .. }) = self.take_confirmed_batch() {
            for reader in readers {
                respond(self.outbox, self.log, reader, Some(index));
            }
        }
    }

    /// The index that a read which begins now must see, provided that this server still leads.
    ///
    /// Returns `None` until the leader has committed the first entry of its term, because it does
    /// not know the current commit index before (paper §8).
    fn read_index(&self) -> Option<Index> {
        let is_known = self.log.commit_index >= self.leader.first_index_of_term;
        is_known.then(|| self.max_commit_index())
    }

    fn take_confirmed_batch(&mut self) -> Option<Batch> {
        let overlap_us = self.options.read_overlap_us;
        if let Some(index) = self.read_index()
            && self.leader.reads.begin_round(self.now, index, overlap_us)
        {
            self.broadcast_heartbeat();
        }
        let &Batch { round, index, .. } = self.leader.reads.confirming()?;
        // An announced entry may yet be lost, and a reader would wait for its index in vain.
        let commit_index = self.log.commit_index;
        if index > commit_index && !self.rules_out_early_commits(round) {
            return None;
        }
        let configuration = self.log.configuration();
        let acknowledged =
            self.leader
                .reached_by_quorum(configuration, self.id, round, |follower| follower.acked_round);
        let mut batch = (acknowledged >= round).then(|| self.leader.reads.take_confirmed())??;
        batch.index = index.min(commit_index);
        Some(batch)
    }
}

/// Delivers the result of a read: as a reply to the requesting follower, or as an effect for a
/// local read. `index` is `None` if the read failed.
fn respond(outbox: &mut Outbox, log: &RaftLog, reader: Reader, index: Option<Index>) {
    let Reader { follower, read } = reader;
    match (follower, index) {
        (Some(id), index) => outbox.send(log, id, Message::ReadIndexReply { read, index }),
        (None, Some(index)) => outbox.push(Effect::ReadReady { read, index }),
        (None, None) => outbox.push(Effect::ReadFailed { read }),
    }
}
