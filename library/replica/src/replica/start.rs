//! The checks after a start: whether this member may take part in Raft, and whether it may serve
//! its state.
//!
//! A member that has lost its data cannot distinguish itself from a member of a new cluster. Only
//! its [peers](super::peers) can. A new founder therefore takes no part in Raft until it has had a
//! handshake with every other founder, or the bootstrap timeout has expired.

use std::collections::BTreeSet;

use tenure_raft::{EntryId, Index, Message, Node, NodeId, Restored, Time};

use super::Replica;
use crate::Options;
use crate::identity::is_first;
use crate::machine::StateMachine;
use crate::message::PeerMessage;

/// The state of the current start: the bootstrap wait, and the progress of catching up.
#[derive(Clone, Debug)]
pub(super) struct StartState {
    /// The wait for the other founders, if it is in progress. Raft gets no input until it ends.
    pub(super) bootstrap: Option<Bootstrap>,
    /// The last entry that the log had at the start. No later entry can have been applied before
    /// the start.
    recovered_last: EntryId,
    pub(super) has_caught_up: bool,
    /// The members that this member has accepted in a handshake, which shows that they know of no
    /// data that it has lost.
    accepted: BTreeSet<NodeId>,
}

/// A new founder's wait for the other founders.
#[derive(Clone, Debug)]
pub(super) struct Bootstrap {
    silent: BTreeSet<NodeId>,
    earliest: Time,
    latest: Time,
    /// The recovered data with which Raft is started, using `seed`, when the wait ends.
    restored: Restored,
    seed: u64,
}

impl Bootstrap {
    /// The time at which the wait ends: `earliest` once all other founders have responded,
    /// otherwise `latest`.
    fn deadline(&self) -> Time {
        if self.silent.is_empty() { self.earliest } else { self.latest }
    }
}

/// Whether a log with the last index `last`, after a checkpoint at `last_included`, holds only the
/// initial state: an empty state or a restored backup.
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
        // A new member has not caught up, because its directory may have replaced one with more
        // data.
        StartState {
            bootstrap,
            recovered_last,
            has_caught_up: entries.is_empty() && !is_new,
            accepted: BTreeSet::new(),
        }
    }

    /// Records a handshake with `peer`, in which the peer had the chance to object to this member.
    pub(super) fn hear(&mut self, peer: NodeId, is_accepted_member: bool) {
        if let Some(bootstrap) = &mut self.bootstrap {
            bootstrap.silent.remove(&peer);
        }
        if is_accepted_member {
            self.accepted.insert(peer);
        }
    }

    /// Whether the entry at `index` may have been applied before this start.
    pub(super) fn is_recovered(&self, index: Index) -> bool {
        index <= self.recovered_last.index
    }

    /// Records that the state now includes `entry`.
    ///
    /// The member has caught up if the entry is the last of the recovered log or later, or has a
    /// later term, whose leader has all earlier committed entries (paper §5.4.1).
    pub(super) fn on_applied(&mut self, entry: EntryId) {
        self.has_caught_up |= entry >= self.recovered_last;
    }

    /// Records that a linearizable read was served, which proves that the member has caught up.
    pub(super) fn on_read(&mut self) {
        self.has_caught_up = true;
    }
}

impl<M: StateMachine> Replica<M> {
    /// Whether the state certainly contains everything that this member exposed to clients before
    /// this start. The commit index is not stored, so a member that starts without a quorum has
    /// only the state of its last checkpoint.
    pub fn has_caught_up(&self) -> bool {
        self.start.has_caught_up && !self.takeover.is_unusable()
    }

    /// Whether this member has no entries beyond the cluster's initial state.
    fn is_empty(&self) -> bool {
        is_initial(
            self.shared.node.log().snapshot().last_included,
            self.shared.node.log().last_index(),
        )
    }

    /// Whether this member has neither voted nor followed a leader.
    pub(super) fn is_new(&self) -> bool {
        self.is_empty()
            && self.shared.node.current_term()
                == self.shared.node.log().snapshot().last_included.term
    }

    /// Whether a message belongs to an election in which this member must not take part, because
    /// its log is empty and its data may have been wiped. Its vote could elect a candidate that
    /// lacks entries which this member had acknowledged (paper §5.4.1 relies on every voter's log).
    pub(super) fn is_unsafe_election(&self, message: &PeerMessage) -> bool {
        // A predecessor adds voters with empty logs, and may need their votes before it can send
        // them entries.
        let is_guarded =
            self.shared.options.bootstrap_timeout_us > 0 && !self.shared.node.follows_predecessor();
        let PeerMessage::Raft(envelope) = message else { return false };
        if !is_guarded || !self.is_empty() {
            return false;
        }
        let founders = self.shared.node.configuration();
        let has_history = self.history_id().is_some();
        match envelope.message {
            Message::PreVote { last, .. } | Message::RequestVote { last, .. }
                if last.index > self.shared.node.log().last_index() =>
            {
                // A founder knows that it was not wiped once it has had a handshake with all other
                // founders. A joining server begins as a learner, so its vote is not needed before
                // it has entries.
                let is_met = |id| id == self.shared.node.id() || self.start.accepted.contains(&id);
                let is_known_new = !founders.is_empty() && founders.members().all(is_met);
                // A member that has already voted took part in the first election, whose winner may
                // have failed after its first entry.
                !is_known_new && self.shared.node.voted_for().is_none()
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

    /// Ends a new founder's wait if it is due, and recreates the Raft node, so that its election
    /// timeout begins now.
    pub(super) fn end_bootstrap_if_due(&mut self) {
        let is_due = |bootstrap: &mut Bootstrap| {
            bootstrap.deadline() <= self.shared.now && self.halt.is_none()
        };
        if let Some(bootstrap) = self.start.bootstrap.take_if(is_due) {
            let restored = bootstrap.restored;
            let seed = bootstrap.seed;
            self.shared.node = Node::new(
                self.shared.node.id(),
                self.shared.options.raft.clone(),
                seed,
                restored,
                self.shared.now,
            );
        }
    }

    /// The next deadline of Raft, or of the bootstrap wait while that is in progress.
    pub(super) fn next_raft_deadline(&self) -> Time {
        match &self.start.bootstrap {
            Some(_) if self.halt.is_some() => Time::NEVER,
            Some(bootstrap) => bootstrap.deadline(),
            None => self.shared.node.next_deadline(),
        }
    }
}
