//! The first moments of a start: whether this member may take part in Raft, and whether it may show
//! its state.
//!
//! To itself, a member that has lost its data looks like one of a new cluster. Only its
//! [peers](super::peers) know better. So a new founder takes no part in Raft until it has heard
//! from every other founder, or they have been silent for some seconds.

use std::collections::BTreeSet;

use tenure_raft::{EntryId, Index, Message, Node, NodeId, Restored, Time};

use super::Replica;
use crate::Options;
use crate::identity::is_first;
use crate::machine::StateMachine;
use crate::message::PeerMessage;

/// What is known of this start.
#[derive(Clone, Debug)]
pub(super) struct StartState {
    /// While there is one, Raft gets no input.
    pub(super) bootstrap: Option<Bootstrap>,
    /// The last entry in the log at the start. Nothing beyond it was applied before.
    recovered_last: EntryId,
    pub(super) has_caught_up: bool,
    /// The members that this one has accepted in a handshake, so they know of nothing that it has
    /// lost.
    accepted: BTreeSet<NodeId>,
}

/// A new founder's wait for the other founders.
#[derive(Clone, Debug)]
pub(super) struct Bootstrap {
    silent: BTreeSet<NodeId>,
    earliest: Time,
    latest: Time,
    /// What Raft is started with afterwards, and its seed.
    restored: Restored,
    seed: u64,
}

impl Bootstrap {
    /// When the wait is over, unless more peers respond.
    fn deadline(&self) -> Time {
        if self.silent.is_empty() { self.earliest } else { self.latest }
    }
}

/// Whether a log that ends with `last` has only the initial state: nothing, or a backup.
fn is_initial(last_included: EntryId, last: Index) -> bool {
    last == last_included.index && (last <= Index(1) || is_first(last_included))
}

impl StartState {
    pub(super) fn new(
        id: NodeId,
        restored: &Restored,
        seed: u64,
        options: &Options,
        now: Time,
    ) -> StartState {
        let Restored { hard_state, snapshot, entries, .. } = restored;
        let recovered_last = entries.last().map_or(snapshot.last_included, |entry| entry.id);
        let is_new = is_initial(snapshot.last_included, recovered_last.index)
            && hard_state.current_term == recovered_last.term;
        let waits =
            is_new && options.bootstrap_timeout_us > 0 && snapshot.configuration.is_voter(id);
        let bootstrap = waits.then(|| Bootstrap {
            silent: snapshot.configuration.members().filter(|&other| other != id).collect(),
            earliest: now.after(options.bootstrap_listen_us),
            latest: now.after(options.bootstrap_timeout_us),
            restored: restored.clone(),
            seed,
        });
        // A new directory may have replaced one that had more.
        StartState {
            bootstrap,
            recovered_last,
            has_caught_up: entries.is_empty() && !is_new,
            accepted: BTreeSet::new(),
        }
    }

    /// A handshake has given a peer the chance to object to this member.
    pub(super) fn hear(&mut self, peer: NodeId, is_accepted_member: bool) {
        if let Some(bootstrap) = &mut self.bootstrap {
            bootstrap.silent.remove(&peer);
        }
        if is_accepted_member {
            self.accepted.insert(peer);
        }
    }

    /// Whether an entry may have been applied before this start.
    pub(super) fn is_recovered(&self, index: Index) -> bool {
        index <= self.recovered_last.index
    }

    /// The state is now the one after this entry. It has everything that was applied before this
    /// start if it is the end of the recovered log; or if it is of a later term, whose leader has
    /// all earlier committed entries (paper §5.4.1).
    pub(super) fn on_applied(&mut self, entry: EntryId) {
        self.has_caught_up |= entry >= self.recovered_last;
    }

    /// A linearizable read was served.
    pub(super) fn on_read(&mut self) {
        self.has_caught_up = true;
    }
}

impl<M: StateMachine> Replica<M> {
    /// Whether the state is certain to contain all that this member has shown before this start.
    /// The commit index is not stored, so a member that starts without a quorum has only its last
    /// checkpoint.
    pub fn has_caught_up(&self) -> bool {
        self.start.has_caught_up && !self.settling.is_unusable()
    }

    /// Whether it has no entries.
    fn is_empty(&self) -> bool {
        is_initial(self.node.log().snapshot().last_included, self.node.log().last_index())
    }

    /// Whether it has neither voted nor followed a leader.
    pub(super) fn is_new(&self) -> bool {
        self.is_empty() && self.node.current_term() == self.node.log().snapshot().last_included.term
    }

    /// Whether a message belongs to an election in which this member must take no part, because it
    /// is empty and may have been wiped. Its vote could elect a member that lacks entries which it
    /// had acknowledged (paper §5.4.1 needs every voter's log).
    pub(super) fn is_unsafe_election(&self, message: &PeerMessage) -> bool {
        // A predecessor adds voters that have no entries, and may need their vote to send them any.
        let is_guarded = self.options.bootstrap_timeout_us > 0 && !self.node.follows_predecessor();
        let PeerMessage::Raft(envelope) = message else { return false };
        if !is_guarded || !self.is_empty() {
            return false;
        }
        let founders = self.node.configuration();
        let has_history = self.history_id().is_some();
        match envelope.message {
            Message::PreVote { last, .. } | Message::RequestVote { last, .. }
                if last.index > self.node.log().last_index() =>
            {
                // A founder is known not to be wiped once it has met all others. A server that
                // joins begins as a learner, and is not asked before it has entries.
                let is_met = |id| id == self.node.id() || self.start.accepted.contains(&id);
                let is_known_new = !founders.is_empty() && founders.members().all(is_met);
                // One that has voted took part in the first election, whose winner may have failed
                // after its first entry.
                !is_known_new && self.node.voted_for().is_none()
            }
            // A cluster with a history has entries, so an empty candidate could only begin a second
            // one.
            Message::PreVote { .. }
            | Message::RequestVote { .. }
            | Message::PreVoteReply { .. }
            | Message::RequestVoteReply { .. } => has_history,
            _ => false,
        }
    }

    /// Starts Raft when a new member has waited enough. Its election timeout begins only now.
    pub(super) fn end_bootstrap_if_due(&mut self) {
        let is_due =
            |bootstrap: &mut Bootstrap| bootstrap.deadline() <= self.now && self.halt.is_none();
        if let Some(bootstrap) = self.start.bootstrap.take_if(is_due) {
            let restored = bootstrap.restored;
            let seed = bootstrap.seed;
            self.node =
                Node::new(self.node.id(), self.options.raft.clone(), seed, restored, self.now);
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
