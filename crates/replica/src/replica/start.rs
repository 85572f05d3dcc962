//! The first moments of a start: whether this member may take part in Raft, and whether it may show its state.

use std::collections::BTreeSet;

use tenure_raft::{EntryId, Index, Message, Node, NodeId, Restored, Time};

use super::{Halt, Replica};
use crate::bootstrap::{Bootstrap, Recognition, new_member_index};
use crate::machine::StateMachine;
use crate::message::PeerMessage;

/// What is known of this start.
#[derive(Clone, Debug)]
pub(super) struct StartState {
    /// While there is one, Raft gets no input.
    pub(super) bootstrap: Option<Bootstrap>,
    /// For a member that was new at this start, the index of its initial state.
    new_at: Option<Index>,
    /// The last entry in the log at the start. Nothing beyond it was applied before.
    recovered_last: EntryId,
    has_caught_up: bool,
    /// The peers that have rejected this member without proving that it is the one at fault.
    rejected_by: BTreeSet<NodeId>,
}

impl StartState {
    pub(super) fn new(restored: &Restored, bootstrap: Option<Bootstrap>) -> StartState {
        let new_at = new_member_index(restored);
        StartState {
            bootstrap,
            new_at,
            recovered_last: restored.entries.last().map_or(restored.snapshot.last_included, |entry| entry.id),
            // A new directory may have replaced one that had more.
            has_caught_up: restored.entries.is_empty() && new_at.is_none(),
            rejected_by: BTreeSet::new(),
        }
    }

    /// Whether an entry may have been applied before this start.
    pub(super) fn is_recovered(&self, index: Index) -> bool {
        index <= self.recovered_last.index
    }

    /// The state is now the one after this entry. It has everything that was applied before this start if it is the end
    /// of the recovered log; or if it is of a later term, whose leader has all earlier committed entries (paper §5.4.1).
    pub(super) fn on_applied(&mut self, entry: EntryId) {
        self.has_caught_up |= entry >= self.recovered_last;
    }

    /// A linearizable read was served.
    pub(super) fn on_read(&mut self) {
        self.has_caught_up = true;
    }
}

impl<M: StateMachine> Replica<M> {
    /// Whether the state is certain to contain all that this member has shown before this start. The commit index is not
    /// stored, so a member that starts without a quorum has only its last checkpoint.
    pub fn has_caught_up(&self) -> bool {
        self.start.has_caught_up
    }

    /// A handshake with a peer, in either direction, has shown how the peer sees this member.
    pub fn on_handshake(&mut self, now: Time, peer: NodeId, recognition: Recognition) {
        self.observe(now);
        let is_new = self.start.new_at == Some(self.node.log().last_index());
        let (is_conclusive, halt) = match recognition {
            Recognition::Accepted => {
                self.start.rejected_by.remove(&peer);
                return self.hear_founder(peer);
            }
            Recognition::Disowned => (true, Halt::Disowned { by: peer }),
            Recognition::Disputed => (is_new, Halt::Disowned { by: peer }),
            // A member that joins knows no others yet, and has nothing to lose.
            Recognition::OtherStateMachine => (self.node.configuration().is_empty(), Halt::OtherStateMachine),
            // An empty member must not outvote one that has a backup.
            Recognition::OtherInitialState => {
                (is_new && self.node.log().last_applied() == Index(0), Halt::OtherInitialState)
            }
        };
        self.hear_founder(peer);
        self.start.rejected_by.insert(peer);
        let others = || self.node.configuration().members().filter(|&id| id != self.node.id());
        let rejecting = others().filter(|id| self.start.rejected_by.contains(id)).count();
        if is_conclusive || rejecting * 2 > others().count() {
            self.halt = Some(halt);
        }
    }

    /// A peer has shown that the cluster has run before. Returns whether this member, being new, now waits for a leader or for all
    /// founders.
    pub fn on_cluster_bootstrapped(&mut self) -> bool {
        self.start.bootstrap.as_mut().is_some_and(Bootstrap::on_bootstrapped)
    }

    /// Notes a leader's message that arrives before this member takes part in Raft.
    pub(super) fn watch_for_leader(&mut self, from: NodeId, message: &PeerMessage) {
        if let (Some(bootstrap), PeerMessage::Raft(envelope)) = (&mut self.start.bootstrap, message)
            && envelope.from == from
            && envelope.message.is_from_leader()
        {
            bootstrap.on_leader();
        }
    }

    /// Whether a server that joins is asked for its vote before it has any entry. It was added as a learner, so only a wiped member
    /// is a voter by then, and its vote could elect a member that lacks the entries which it has forgotten.
    pub(super) fn is_early_vote_request(&self, message: &PeerMessage) -> bool {
        let PeerMessage::Raft(envelope) = message else { return false };
        self.options.bootstrap_timeout_us > 0
            && matches!(envelope.message, Message::PreVote { .. } | Message::RequestVote { .. })
            && self.node.log().last_index() == Index(0)
            && self.node.configuration().is_empty()
    }

    fn hear_founder(&mut self, peer: NodeId) {
        if let Some(bootstrap) = &mut self.start.bootstrap {
            bootstrap.hear(peer);
        }
    }

    /// Starts Raft when a new member has waited enough. Its election timeout begins only now.
    pub(super) fn end_bootstrap_if_due(&mut self) {
        let is_due = |bootstrap: &mut Bootstrap| bootstrap.deadline() <= self.now && self.halt.is_none();
        if let Some(bootstrap) = self.start.bootstrap.take_if(is_due) {
            let (restored, seed) = (bootstrap.restored, bootstrap.seed);
            self.node = Node::new(self.node.id(), self.options.raft.clone(), seed, restored, self.now);
        }
    }

    /// When Raft, or the wait before it, needs the time.
    pub(super) fn next_raft_deadline(&self) -> Time {
        match &self.start.bootstrap {
            Some(_) if self.halt.is_some() => Time::NEVER,
            Some(bootstrap) => bootstrap.deadline(),
            None => self.node.next_deadline(),
        }
    }
}
