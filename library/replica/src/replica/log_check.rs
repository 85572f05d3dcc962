//! Whether the entries that a follower has applied are those of its leader.
//!
//! Raft guarantees that (State Machine Safety, paper §5.4.3), unless a member forgets its vote. A
//! member that was rolled back can form a quorum before it meets a witness. Then there are two
//! logs, whose entries may even have the same indexes and terms, so that the consistency check of
//! AppendEntries passes. Writes are lost either way, but the two must not go on as one cluster.
//!
//! The state has a hash of all entries that were applied. A follower reports it to its leader,
//! which returns a report that contradicts its own log. This never delays a write.

use std::collections::{BTreeMap, VecDeque};

use tenure_raft::{EntryId, Index, NodeId, Time};

use super::Replica;
use crate::identity::IdentityFault;
use crate::job::Job;
use crate::machine::StateMachine;
use crate::message::{LogHash, PeerMessage};

/// How far a follower may be behind for its report to be checked. One that is further behind
/// reports again when it catches up.
const MAX_HASHES: usize = 4096;

#[derive(Clone, Default, Debug)]
pub(super) struct LogCheck {
    /// The hashes after the latest entries that were applied, up to `last`.
    hashes: VecDeque<u64>,
    last: Index,
    /// This member's latest report.
    sent: Option<LogHash>,
    /// When it was sent, or the member has started.
    sent_at: Time,
    /// Whether that report may not have arrived.
    is_lost: bool,
    /// As the leader, the reports about entries that it has not applied yet.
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
}

impl<M: StateMachine> Replica<M> {
    /// What this member has applied. None while a worker has the state, or a snapshot is being
    /// installed.
    fn log_hash(&self) -> Option<LogHash> {
        let state = self.slot.state()?;
        let log = self.node.log();
        let index = Some(state.applied_index).filter(|&index| index == log.last_applied())?;
        let applied = EntryId::new(index, log.term_at(index)?);
        let hash = state.cluster.log_hash?;
        Some(LogHash { term: self.node.current_term(), applied, hash })
    }

    /// The report that the leader has not got yet, and when to send it.
    fn next_report(&self) -> Option<(NodeId, LogHash, Time)> {
        let leader = self.node.leader_id().filter(|&id| id != self.node.id())?;
        let report = self.log_hash()?;
        let LogCheck { sent, sent_at, is_lost, .. } = self.log_check;
        (is_lost || sent != Some(report))
            .then(|| (leader, report, sent_at.after(self.options.acknowledged_us)))
    }

    pub(super) fn next_log_check(&self) -> Time {
        self.next_report().map_or(Time::NEVER, |(_, _, at)| at)
    }

    pub(super) fn check_log(&mut self) {
        if let Some((to, report, _)) = self.next_report().filter(|&(_, _, at)| at <= self.now) {
            let check = &mut self.log_check;
            (check.sent, check.sent_at, check.is_lost) = (Some(report), self.now, false);
            self.jobs.push_back(Job::Send { to, message: PeerMessage::LogHash(report) });
        }
        for (from, report) in std::mem::take(&mut self.log_check.early) {
            self.on_log_hash(from, report);
        }
    }

    /// A follower's report has arrived, or the leader has returned this member's.
    pub(super) fn on_log_hash(&mut self, from: NodeId, report: LogHash) {
        let leader = self.node.leader_id().filter(|_| report.term == self.node.current_term());
        if leader == Some(from) && self.log_check.sent == Some(report) {
            return self.stop_for_good(IdentityFault::OtherLog(from));
        }
        if leader != Some(self.node.id()) {
            return;
        }
        // The leader has every entry that a member of its term knows to be committed (Leader
        // Completeness, paper §5.4).
        let log = self.node.log();
        let EntryId { index, term } = report.applied;
        let is_missing =
            index > log.last_index() || log.term_at(index).is_some_and(|own| own != term);
        let current = self.log_hash().filter(|own| own.applied.index == index).map(|own| own.hash);
        if is_missing
            || current.or(self.log_check.hash_after(index)).is_some_and(|own| own != report.hash)
        {
            self.jobs.push_back(Job::Send { to: from, message: PeerMessage::LogHash(report) });
        } else if index > log.last_applied() {
            self.log_check.early.insert(from, report);
        }
    }
}
