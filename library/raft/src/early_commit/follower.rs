//! The follower's part of early commit: counting the quorums for entries and for reads.

use crate::persistence::outbox::Outbox;
use crate::quorum::quorum_value;
use crate::replication::following::follow_commit;
use crate::role::{EarlyRead, Follower, Role};
use crate::{Effect, Index, Message, Node, NodeId, Options, Quorum, RaftLog, ReadId, Time};

/// Maximum reads for which a follower counts a quorum at once. The oldest read is left to the
/// leader.
pub(crate) const MAX_EARLY_READS: usize = 64;

/// A borrowed view of a follower that knows its leader, for counting quorums in the leader's term.
pub(crate) struct Counting<'a> {
    id: NodeId,
    leader_id: NodeId,
    now: Time,
    options: &'a Options,
    log: &'a mut RaftLog,
    outbox: &'a mut Outbox,
    follower: &'a mut Follower,
}

impl Node {
    /// Borrows the state for early commit. Returns `None` if this server follows no leader, or a
    /// snapshot is replacing its log.
    pub(crate) fn counting(&mut self) -> Option<Counting<'_>> {
        if self.is_installing() {
            return None;
        }
        let Role::Follower(follower) = &mut self.role else { return None };
        Some(Counting {
            id: self.id,
            leader_id: follower.leader_id?,
            now: self.now,
            options: &self.options,
            log: &mut self.log,
            outbox: &mut self.outbox,
            follower,
        })
    }
}

impl Counting<'_> {
    /// Acts on the notices, replies and disk writes since the last call.
    pub(crate) fn advance(&mut self) {
        if self.is_enabled() {
            self.notify_peers();
            self.commit_announced();
            self.confirm_early_reads();
        }
    }

    fn is_enabled(&self) -> bool {
        self.now < self.follower.early_commit.enabled_until
    }

    /// Whether the member `id` and the leader are not a quorum.
    fn needs_other_voters(&self, id: NodeId) -> bool {
        let is_counted = |voter| voter == id || voter == self.leader_id;
        !quorum_value(self.log.configuration(), Quorum::Commit, is_counted)
    }

    /// Whether the entry at `index` is from the current leader. If so, the log matches the leader's
    /// up to there (the Log Matching Property, paper §5.3).
    fn is_of_current_term(&self, index: Index) -> bool {
        self.log.term_at(index) == Some(self.outbox.current_term())
    }

    // ---- Entries --------------------------------------------------------------------------------

    pub(crate) fn on_durable_notice(&mut self, from: NodeId, index: Index) {
        let state = &mut self.follower.early_commit;
        if from == self.leader_id {
            state.enabled_until = self.now.after(self.options.election_timeout_us);
        } else if !self.log.configuration().is_voter(from) {
            return;
        }
        let known = state.durable.entry(from).or_default();
        *known = index.max(*known);
    }

    /// Tells the members that need this voter for a quorum how far its log is durable.
    fn notify_peers(&mut self) {
        let index = self.log.persisted_index;
        let configuration = self.log.configuration();
        let is_news = index > self.follower.early_commit.notified_index;
        if !is_news || !self.is_of_current_term(index) || !configuration.is_voter(self.id) {
            return;
        }
        self.follower.early_commit.notified_index = index;
        for id in configuration.members() {
            if id != self.id && id != self.leader_id && self.needs_other_voters(id) {
                self.outbox.send(self.log, id, Message::DurableNotice { index });
            }
        }
    }

    /// Applies the leader's commitment rule (paper §5.4.2) to the entries that the leader has
    /// announced, and that are durable here.
    fn commit_announced(&mut self) {
        // Only the leader commits a configuration, so no member acts on a change before it does.
        if self.log.configuration_index() > self.log.commit_index {
            return;
        }
        let own = self.log.persisted_index;
        let notices = &self.follower.early_commit.durable;
        let durable_on =
            |id| if id == self.id { own } else { notices.get(&id).copied().unwrap_or_default() };
        let replicated = quorum_value(self.log.configuration(), Quorum::Commit, durable_on);
        let index = replicated.min(durable_on(self.leader_id)).min(own);
        if self.is_of_current_term(index) {
            follow_commit(self.log, self.outbox, index);
        }
    }

    // ---- Reads ----------------------------------------------------------------------------------

    /// Starts counting a quorum for a read whose ReadIndex request was just sent to the leader.
    pub(crate) fn begin_read(&mut self, read: ReadId) {
        // If a voter's process is replaced, the caller may have told only the other voters. A
        // learner could still reach the former process, so it leaves its reads to the leader.
        if !self.is_enabled() || !self.log.configuration().is_voter(self.id) {
            return;
        }
        let reads = &mut self.follower.early_commit.reads;
        if reads.len() == MAX_EARLY_READS {
            reads.pop_first();
        }
        reads.insert(read, EarlyRead::default());
        if self.needs_other_voters(self.id) {
            let configuration = self.log.configuration();
            for id in configuration.members() {
                if id != self.id && id != self.leader_id && configuration.is_voter(id) {
                    self.outbox.send(self.log, id, Message::TermCheck { read });
                }
            }
        }
    }

    pub(crate) fn on_term_check(&mut self, from: NodeId, read: ReadId) {
        self.outbox.send(self.log, from, Message::TermCheckReply { read });
    }

    pub(crate) fn on_term_check_reply(&mut self, from: NodeId, read: ReadId) {
        if let Some(pending) = self.follower.early_commit.reads.get_mut(&read)
            && self.log.configuration().is_voter(from)
        {
            pending.confirmed_by.insert(from);
        }
    }

    pub(crate) fn on_provisional_read_index(&mut self, from: NodeId, read: ReadId, index: Index) {
        if let Some(pending) = self.follower.early_commit.reads.get_mut(&read)
            && from == self.leader_id
        {
            pending.index.get_or_insert(index);
        }
    }

    /// Completes the reads whose index is committed, and for which a quorum was still in this term
    /// after the read began (thesis §6.4).
    fn confirm_early_reads(&mut self) {
        let commit_index = self.log.commit_index;
        // Once the read index is committed here, this configuration is at least as new as the one
        // that the leader had committed when it responded.
        let configuration = self.log.configuration_at(commit_index);
        self.follower.early_commit.reads.retain(|&read, pending| {
            let Some(index) = pending.index.filter(|&index| index <= commit_index) else {
                return true;
            };
            let is_confirmed = quorum_value(configuration, Quorum::Commit, |id| {
                id == self.id || id == self.leader_id || pending.confirmed_by.contains(&id)
            });
            if is_confirmed && self.follower.reads.remove(&read) {
                self.outbox.push(Effect::ReadReady { read, index });
            }
            !is_confirmed
        });
    }
}
