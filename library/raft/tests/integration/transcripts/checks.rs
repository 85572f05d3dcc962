//! Checks of the cluster's safety properties (paper figure 3), based on the servers' messages and
//! disks instead of their internal state.

use std::collections::BTreeMap;

use tenure_raft::quorum::quorum_value;
use tenure_raft::{
    AppendReply, Configuration, Entry, Envelope, Index, Message, NodeId, Quorum, SnapshotReply,
    Term,
};
use tenure_raft_driver::Image;

use super::machine::Machine;

/// The leaders, votes and committed entries so far, against which later events are checked, across
/// crashes.
#[derive(Default)]
pub(crate) struct History {
    leaders: BTreeMap<Term, NodeId>,
    votes: BTreeMap<(NodeId, Term), NodeId>,
    committed: BTreeMap<Index, Entry>,
}

impl History {
    /// Checks a newly elected leader for Election Safety (at most one leader per term) and Leader
    /// Completeness (it has every committed entry).
    pub(crate) fn on_leader(&mut self, id: NodeId, term: Term, log: &Image) {
        let first = *self.leaders.entry(term).or_insert(id);
        assert_eq!(first, id, "Election Safety: term {term} has two leaders");
        for entry in self.committed.values() {
            assert!(
                holds(log, entry),
                "Leader Completeness: {id} leads term {term} without {entry}"
            );
        }
    }

    /// Records the entries up to index `commit` as committed, and checks that no committed entry
    /// has changed. If the server is the leader, `counted` is its configuration, and the entry at
    /// `commit` must be on the disks of a quorum of it.
    pub(crate) fn on_commit(
        &mut self,
        log: &Image,
        commit: Index,
        counted: Option<&Configuration>,
        disks: &BTreeMap<NodeId, &Image>,
    ) {
        for entry in log.entries.iter().filter(|entry| entry.id.index <= commit) {
            let first = self.committed.entry(entry.id.index).or_insert_with(|| entry.clone());
            assert_eq!(first, entry, "a committed entry never changes");
        }
        let (Some(entry), Some(configuration)) = (log.entry(commit), counted) else { return };
        let durable = quorum_value(configuration, Quorum::Commit, |id| {
            disks.get(&id).is_some_and(|disk| holds(disk, entry))
        });
        assert!(durable, "{entry} is committed without being on the disks of a quorum");
    }

    /// Checks State Machine Safety: the entry applied at an index is the one committed there.
    pub(crate) fn on_apply(&self, id: NodeId, entry: &Entry) {
        let committed = self.committed.get(&entry.id.index);
        assert_eq!(committed, Some(entry), "State Machine Safety: {id} executes something else");
    }

    /// Returns the state that results from applying the committed entries up to `through`.
    pub(crate) fn state_at(&self, through: Index) -> Machine {
        let mut machine = Machine::default();
        self.committed.range(..=through).for_each(|(_, entry)| machine.apply(entry));
        machine
    }

    /// Checks an outgoing message: the state on which it depends must be on the sender's disk
    /// (paper figure 2), and it must not grant a second vote in a term, even after a crash (paper
    /// §5.2).
    pub(crate) fn on_message(&mut self, envelope: &Envelope, disk: &Image) {
        let Envelope { from, to, term, message } = envelope;
        let durable_term = disk.hard_state.current_term;
        assert!(*term <= durable_term, "{envelope}: its term is not yet on disk");
        match message {
            Message::RequestVoteReply { granted: true } => {
                let vote = *self.votes.entry((*from, *term)).or_insert(*to);
                assert_eq!(vote, *to, "{envelope}: the second vote of a term");
                let lost = durable_term == *term && disk.hard_state.voted_for != Some(*to);
                assert!(!lost, "{envelope}: the vote is not yet on disk");
            }
            Message::AppendEntriesReply(AppendReply::Accepted { match_index })
            | Message::InstallSnapshotReply {
                reply: SnapshotReply::Installed { match_index },
                ..
            } => {
                assert!(*match_index <= disk.last().index, "{envelope}: not yet on disk");
            }
            Message::RequestVote { .. } => {
                let vote = *self.votes.entry((*from, *term)).or_insert(*from);
                assert_eq!(vote, *from, "{envelope}: a candidate that gave its vote to another");
            }
            Message::PreVote { .. }
            | Message::PreVoteReply { .. }
            | Message::RequestVoteReply { granted: false }
            | Message::AppendEntries { .. }
            | Message::AppendEntriesReply(AppendReply::Rejected { .. })
            | Message::Heartbeat { .. }
            | Message::HeartbeatReply { .. }
            | Message::CommitNotice { .. }
            | Message::InstallSnapshot { .. }
            | Message::InstallSnapshotReply {
                reply: SnapshotReply::Received { .. } | SnapshotReply::Missing { .. },
                ..
            }
            | Message::NewerTerm
            | Message::TimeoutNow
            | Message::ReadIndex { .. }
            | Message::ReadIndexReply { .. }
            | Message::DurableNotice { .. }
            | Message::ProvisionalReadIndex { .. }
            | Message::TermCheck { .. }
            | Message::TermCheckReply { .. } => {}
        }
    }
}

/// Whether the entry, with the same payload, is in a disk's log, or is covered by its snapshot.
fn holds(disk: &Image, entry: &Entry) -> bool {
    entry.id.index <= disk.snapshot.last_included.index || disk.entry(entry.id.index) == Some(entry)
}

/// Checks Log Matching: two logs with an entry of the same index and term are identical up to that
/// entry.
pub(crate) fn check_log_matching(logs: &[Image]) {
    for (position, one) in logs.iter().enumerate() {
        for other in &logs[position + 1..] {
            let agree =
                |entry: &&Entry| other.entry(entry.id.index).is_some_and(|it| it.id == entry.id);
            let Some(last_shared) = one.entries.iter().rev().find(agree) else { continue };
            for entry in one.entries.iter().filter(|entry| entry.id.index <= last_shared.id.index) {
                let same = other.entry(entry.id.index).is_none_or(|it| it == entry);
                assert!(
                    same || entry.id.index <= other.log_start.index,
                    "Log Matching: {entry} differs"
                );
            }
        }
    }
}
