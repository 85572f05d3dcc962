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
    /// The members that have accepted this one in a handshake.
    accepted_by: BTreeSet<NodeId>,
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
            accepted_by: BTreeSet::new(),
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
        self.start.has_caught_up && !self.settling.is_unusable()
    }

    /// A handshake with a peer, in either direction, has shown how the peer sees this member.
    pub fn on_handshake(&mut self, now: Time, peer: NodeId, recognition: Recognition) {
        self.observe(now);
        let is_new = self.start.new_at == Some(self.node.log().last_index());
        let (is_conclusive, halt) = match recognition {
            Recognition::Accepted => {
                self.start.rejected_by.remove(&peer);
                if self.node.configuration().is_member(peer) {
                    self.start.accepted_by.insert(peer);
                }
                return self.hear_founder(peer);
            }
            Recognition::Disowned => (true, Halt::Disowned { by: peer }),
            Recognition::OtherHistory => (true, Halt::OtherHistory { by: peer }),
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

    /// Whether an empty member is asked to vote for a candidate with entries, and may have been wiped. Its vote could then elect a
    /// member that lacks entries which it had acknowledged (paper §5.4.1 needs every voter's log). A founder is known not to be wiped
    /// once all others have accepted it. A server that joins begins as a learner, and is not asked before it has entries.
    pub(super) fn is_unsafe_vote_request(&self, message: &PeerMessage) -> bool {
        let PeerMessage::Raft(envelope) = message else { return false };
        let (Message::PreVote { last, .. } | Message::RequestVote { last, .. }) = envelope.message else {
            return false;
        };
        let (log, founders) = (self.node.log(), self.node.configuration());
        let initial = log.snapshot().last_included.index;
        // One that has voted took part in the first election, whose winner may have failed after its first entry.
        let is_empty = initial <= Index(1) && log.last_index() == initial && self.node.voted_for().is_none();
        let is_accepted = |id| id == self.node.id() || self.start.accepted_by.contains(&id);
        let is_new = !founders.is_empty() && founders.members().all(is_accepted);
        // A predecessor adds voters that have no entries, and may need their vote to send them any.
        let is_guarded = self.options.bootstrap_timeout_us > 0 && !self.node.follows_predecessor();
        is_guarded && is_empty && last.index > initial && !is_new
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
