//! Checks that the entries which a follower has applied are the same as its leader's.
//!
//! Raft guarantees that they are (State Machine Safety, paper §5.4.3), unless a member forgets its
//! vote. A member that was rolled back can join a quorum before it meets a peer that would detect
//! the rollback. There are then two logs, whose entries may even have the same indexes and terms,
//! so that the consistency check of AppendEntries passes. Writes are lost either way, but the two
//! sides must not continue as one cluster.
//!
//! The state contains a hash of all applied entries. A follower reports this hash to its leader. If
//! the report contradicts the leader's log, the leader sends it back, and the follower stops. The
//! check never delays a write.

use std::collections::{BTreeMap, VecDeque};

use tenure_raft::{EntryId, Index, Node, NodeId, Time};

use crate::identity::IdentityFault;
use crate::machine::StateMachine;
use crate::message::{LogHash, PeerMessage};
use crate::replica::shared::Shared;
use crate::state::Slot;

/// The number of recent entries for which the hash of the log is kept. A leader can check a
/// follower's reported hash only if the follower lags by fewer entries. A follower that lags
/// further is checked when it catches up.
const MAX_HASHES: usize = 4096;

/// The state of the check that followers have applied the same entries as their leader: this
/// member's recent log hashes, and the hashes that it has reported or received.
#[derive(Clone, Default, Debug)]
pub(super) struct LogCheck {
    /// The log hashes after the most recently applied entries, ending at the index `last`.
    hashes: VecDeque<u64>,
    last: Index,
    /// The latest log hash that this member has reported to a leader.
    sent: Option<LogHash>,
    /// The time at which this member last reported its log hash to a leader, or the time of its
    /// start if it has not.
    sent_at: Time,
    /// Whether the last report of this member's log hash may not have reached the leader, and must
    /// be resent.
    is_lost: bool,
    /// As the leader, the followers' log hashes that cannot be checked yet, because they cover
    /// entries that this member has not applied.
    early: BTreeMap<NodeId, LogHash>,
}

impl LogCheck {
    pub(super) fn new(now: Time) -> LogCheck {
        LogCheck { sent_at: now, ..LogCheck::default() }
    }

    pub(super) fn on_applied(&mut self, index: Index, hash: u64) {
        if index != self.last.next() {
            self.hashes.clear();
        }
        if self.hashes.len() == MAX_HASHES {
            self.hashes.pop_front();
        }
        self.hashes.push_back(hash);
        self.last = index;
    }

    pub(super) fn on_leader_unreachable(&mut self) {
        self.is_lost = true;
    }

    fn hash_after(&self, index: Index) -> Option<u64> {
        let age = usize::try_from(self.last.0.checked_sub(index.0)?).ok()?;
        self.hashes.iter().rev().nth(age).copied()
    }

    /// Returns the leader, this member's log hash, and the time at which to send that hash to the
    /// leader. Returns `None` if there is nothing new to send.
    fn next_report<M: StateMachine>(
        &self,
        shared: &Shared<M>,
        slot: &Slot<M>,
    ) -> Option<(NodeId, LogHash, Time)> {
        let leader = shared.node.leader_id().filter(|&id| id != shared.node.id())?;
        let report = log_hash(&shared.node, slot)?;
        let LogCheck { sent, sent_at, is_lost, .. } = *self;
        (is_lost || sent != Some(report))
            .then(|| (leader, report, sent_at.after(shared.options.acknowledged_us)))
    }

    pub(super) fn next_deadline<M: StateMachine>(
        &self,
        shared: &Shared<M>,
        slot: &Slot<M>,
    ) -> Time {
        self.next_report(shared, slot).map_or(Time::NEVER, |(_, _, at)| at)
    }

    /// Sends this member's log hash to the leader if that is due. As the leader, checks the
    /// followers' hashes that had arrived before their entries were applied here. Fails like
    /// [`Self::on_log_hash`].
    pub(super) fn check_log<M: StateMachine>(
        &mut self,
        shared: &mut Shared<M>,
        slot: &Slot<M>,
    ) -> Result<(), IdentityFault> {
        if let Some((to, report, _)) =
            self.next_report(shared, slot).filter(|&(_, _, at)| at <= shared.now)
        {
            (self.sent, self.sent_at, self.is_lost) = (Some(report), shared.now, false);
            shared.send(to, PeerMessage::LogHash(report));
        }
        for (from, report) in std::mem::take(&mut self.early) {
            self.on_log_hash(shared, slot, from, report)?;
        }
        Ok(())
    }

    /// Handles a message with a log hash. A leader checks the follower's hash against its own log,
    /// and sends the message back if they contradict each other. A follower that receives its own
    /// message back returns an error, and must stop permanently.
    pub(super) fn on_log_hash<M: StateMachine>(
        &mut self,
        shared: &mut Shared<M>,
        slot: &Slot<M>,
        from: NodeId,
        report: LogHash,
    ) -> Result<(), IdentityFault> {
        if report.term != shared.node.current_term() {
            return Ok(());
        }
        let leader = shared.node.leader_id();
        if leader == Some(from) && self.sent == Some(report) {
            return Err(IdentityFault::OtherLog(from));
        }
        if leader != Some(shared.node.id()) {
            return Ok(());
        }
        // The leader has every entry that a member of its term knows to be committed (Leader
        // Completeness, paper §5.4).
        let log = shared.node.log();
        let EntryId { index, term } = report.applied;
        let is_missing =
            index > log.last_index() || log.term_at(index).is_some_and(|own| own != term);
        let current = log_hash(&shared.node, slot)
            .filter(|own| own.applied.index == index)
            .map(|own| own.hash);
        if is_missing || current.or(self.hash_after(index)).is_some_and(|own| own != report.hash) {
            shared.send(from, PeerMessage::LogHash(report));
        } else if index > log.last_applied() {
            self.early.insert(from, report);
        }
        Ok(())
    }
}

/// Returns the hash of the entries that this member has applied, as a report for the leader.
/// Returns `None` while a worker has the state, while a snapshot is being installed, or before the
/// cluster has a history id, where hashing begins.
fn log_hash<M: StateMachine>(node: &Node, slot: &Slot<M>) -> Option<LogHash> {
    let state = slot.state()?;
    let log = node.log();
    let index = Some(state.applied_index).filter(|&index| index == log.last_applied())?;
    let applied = EntryId::new(index, log.term_at(index)?);
    let hash = state.cluster.log_hash?;
    Some(LogHash { term: node.current_term(), applied, hash })
}
