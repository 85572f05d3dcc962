//! Safety checkers that observe all servers, across crashes, and panic as soon as one of Raft's
//! properties (paper figure 3) is violated.

use std::collections::BTreeMap;

use tenure_raft::quorum::quorum_value;
use tenure_raft::{
    AppendReply, Configuration, Entry, EntryId, Envelope, Index, Message, NodeId, Payload, Quorum,
    Term,
};
use tenure_raft_driver::Image;

/// The history of the whole cluster, against which each new event is checked.
#[derive(Default)]
pub(crate) struct Checkers {
    leaders: BTreeMap<Term, NodeId>,
    votes: BTreeMap<(Term, NodeId), NodeId>,
    terms: BTreeMap<NodeId, Term>,
    /// Every entry that was ever passed to a disk: its id, mapped to the id of the preceding entry
    /// and to its payload.
    written: BTreeMap<EntryId, (EntryId, Payload)>,
    /// Every entry that any server ever considered committed.
    pub(crate) committed: BTreeMap<Index, EntryId>,
    /// Every entry that any state machine ever applied.
    pub(crate) applied: BTreeMap<Index, Entry>,
}

impl Checkers {
    /// Checks a newly elected leader for Election Safety ("at most one leader can be elected in a
    /// given term") and Leader Completeness (it has every entry committed in earlier terms).
    pub(crate) fn on_leader(&mut self, id: NodeId, term: Term, holds: impl Fn(EntryId) -> bool) {
        let first = *self.leaders.entry(term).or_insert(id);
        assert_eq!(first, id, "election safety: two leaders in term {term}");
        for &entry in self.committed.values().filter(|entry| entry.term < term) {
            assert!(holds(entry), "leader completeness: {id} leads term {term} without {entry}");
        }
    }

    /// The leader of a term, if there was one.
    pub(crate) fn leader_of(&self, term: Term) -> Option<NodeId> {
        self.leaders.get(&term).copied()
    }

    /// The number of terms that had a leader.
    pub(crate) fn leaders(&self) -> usize {
        self.leaders.len()
    }

    /// The number of terms whose leader was one of the given servers.
    pub(crate) fn leaders_among(&self, those: &[NodeId]) -> usize {
        self.leaders.values().filter(|id| those.contains(id)).count()
    }

    /// Checks that a server's durable term never decreases, even after a crash.
    pub(crate) fn on_durable_term(&mut self, id: NodeId, term: Term) {
        let latest = self.terms.entry(id).or_default();
        assert!(*latest <= term, "{id} went back from term {latest} to {term}");
        *latest = term;
    }

    /// Checks written entries for Log Matching: an index and a term identify one entry, and all
    /// entries before it.
    pub(crate) fn on_write(&mut self, before: Option<EntryId>, entries: &[Entry]) {
        let mut before = before;
        for entry in entries {
            if let Some(before) = before {
                let history = (before, entry.payload.clone());
                let first = self.written.entry(entry.id).or_insert_with(|| history.clone());
                assert_eq!(*first, history, "log matching: two histories of {}", entry.id);
            }
            before = Some(entry.id);
        }
    }

    /// Checks that all state on which an outgoing message depends is durable (behaviours P1, E2).
    pub(crate) fn on_send(&mut self, envelope: &Envelope, durable: &Image) {
        let Envelope { from, to, term, message } = envelope;
        let hard_state = durable.hard_state;
        assert!(hard_state.current_term >= *term, "{envelope} leaves before its term is durable");
        match message {
            Message::RequestVoteReply { granted: true } => {
                assert!(
                    hard_state.current_term > *term || hard_state.voted_for == Some(*to),
                    "{envelope} leaves before the vote is durable"
                );
                self.on_vote(*term, *from, *to);
            }
            Message::RequestVote { .. } => self.on_vote(*term, *from, *from),
            Message::AppendEntries { .. }
            | Message::Heartbeat { .. }
            | Message::CommitNotice { .. } => {
                assert_eq!(
                    self.leader_of(*term),
                    Some(*from),
                    "only the leader of a term sends {message}"
                );
            }
            Message::AppendEntriesReply(AppendReply::Accepted { match_index }) => {
                let covered = durable.snapshot.last_included.index >= *match_index;
                assert!(
                    covered || durable.entry(*match_index).is_some() || *match_index == Index(0),
                    "{envelope} leaves before its entries are durable"
                );
            }
            Message::PreVote { .. }
            | Message::PreVoteReply { .. }
            | Message::RequestVoteReply { granted: false }
            | Message::AppendEntriesReply(AppendReply::Rejected { .. })
            | Message::HeartbeatReply { .. }
            | Message::InstallSnapshot { .. }
            | Message::InstallSnapshotReply { .. }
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

    fn on_vote(&mut self, term: Term, voter: NodeId, candidate: NodeId) {
        let first = *self.votes.entry((term, voter)).or_insert(candidate);
        assert_eq!(first, candidate, "{voter} voted twice in term {term}");
    }

    /// Checks an entry that a server considers committed: a quorum must have it on disk at this
    /// moment, and no server may ever have considered another entry committed at its index.
    pub(crate) fn on_commit(
        &mut self,
        entry: EntryId,
        configuration: &Configuration,
        disks: &BTreeMap<NodeId, &Image>,
    ) {
        if let Some(first) = self.committed.insert(entry.index, entry) {
            assert_eq!(first, entry, "a committed entry never changes");
            return;
        }
        let durable = quorum_value(configuration, Quorum::Commit, |id| {
            disks.get(&id).is_some_and(|image| image.holds(entry))
        });
        assert!(durable, "{entry} was committed before a quorum of {configuration} had it on disk");
    }

    /// Checks an applied entry for State Machine Safety: no two state machines apply different
    /// commands at one index.
    pub(crate) fn on_apply(&mut self, id: NodeId, entry: &Entry) {
        assert_eq!(
            self.committed.get(&entry.id.index),
            Some(&entry.id),
            "{id} executes what nobody has committed"
        );
        let first = self.applied.entry(entry.id.index).or_insert_with(|| entry.clone());
        assert_eq!(first, entry, "state machine safety: two commands at one index");
    }

    /// Iterates over the applied entries up to `last_included`, which together produce the state at
    /// that index.
    pub(crate) fn executed_up_to(&self, last_included: Index) -> impl Iterator<Item = &Entry> {
        self.applied.range(..=last_included).map(|(_, entry)| entry)
    }
}
