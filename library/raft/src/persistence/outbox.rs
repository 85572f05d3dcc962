//! The output of a server: its effects, and the messages that wait for its disk.
//!
//! Every message contains the sender's term, and thereby promises that the sender will never again
//! act in an older term, nor vote twice in this one. So no message is sent before the term and the
//! vote are durable, and no acknowledgement before the acknowledged entries are durable (paper
//! figure 2: "updated on stable storage before responding to RPCs").

use std::collections::VecDeque;

use crate::persistence::inflight_writes::{PendingWrite, Writes};
use crate::{
    AppendReply, Effect, Envelope, Event, HardState, Index, Message, NodeId, RaftLog,
    SnapshotReply, Term, Time, Write, WriteToken,
};

/// The maximum number of messages that the outbox holds back until a write completes.
pub(crate) const MAX_AFTER_DISK: usize = 1_024;

/// The queue of a server's effects. It also owns the term and the vote, so that it can hold
/// messages back until those are durable.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Outbox {
    id: NodeId,
    /// The current term and vote.
    hard_state: HardState,
    /// The term and vote that were last passed to the caller for writing.
    submitted_hard_state: HardState,
    /// The term and vote that are known to be durable.
    durable_hard_state: HardState,
    writes: Writes,
    /// Messages that must not be sent before the current writes are durable. With a stalled disk
    /// they would accumulate without bound, so messages beyond [`MAX_AFTER_DISK`] are dropped. Raft
    /// tolerates the loss of any message.
    after_disk: Vec<Envelope>,
    effects: VecDeque<Effect>,
}

impl Outbox {
    /// Creates an empty outbox. `hard_state` is the term and vote restored from disk.
    pub(crate) fn new(id: NodeId, hard_state: HardState) -> Outbox {
        Outbox {
            id,
            hard_state,
            submitted_hard_state: hard_state,
            durable_hard_state: hard_state,
            writes: Writes::default(),
            after_disk: Vec::new(),
            effects: VecDeque::new(),
        }
    }

    // ---- Term and vote --------------------------------------------------------------------------

    pub(crate) fn hard_state(&self) -> HardState {
        self.hard_state
    }

    pub(crate) fn current_term(&self) -> Term {
        self.hard_state.current_term
    }

    pub(crate) fn durable_term(&self) -> Term {
        self.durable_hard_state.current_term
    }

    /// Whether the current term and vote would survive a crash.
    pub(crate) fn is_hard_state_durable(&self) -> bool {
        self.durable_hard_state == self.hard_state
    }

    /// Enters a higher term. `voted_for` is this server's own id if it campaigns in that term.
    pub(crate) fn begin_term(&mut self, term: Term, voted_for: Option<NodeId>) {
        assert!(term > self.current_term(), "terms only grow (paper §5.1)");
        self.hard_state = HardState { current_term: term, voted_for };
        // These messages belong to an older term, and may acknowledge entries that the next leader
        // is about to replace. `Write::merge` applies the same rule to messages that were already
        // passed to the caller.
        self.after_disk.clear();
    }

    /// Records the vote for the current term. Panics if this server has already voted in it (paper
    /// §5.2).
    pub(crate) fn vote_for(&mut self, candidate: NodeId) {
        assert!(self.hard_state.voted_for.is_none(), "one vote a term (paper §5.2)");
        self.hard_state.voted_for = Some(candidate);
    }

    // ---- Effects --------------------------------------------------------------------------------

    pub(crate) fn push(&mut self, effect: Effect) {
        self.effects.push_back(effect);
    }

    pub(crate) fn event(&mut self, event: Event) {
        self.push(Effect::Event(event));
    }

    #[inline]
    pub(crate) fn pop(&mut self) -> Option<Effect> {
        self.effects.pop_front()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.effects.is_empty()
    }

    /// Sends a message, or holds it back until the term, the vote and any entries that it
    /// acknowledges are durable.
    pub(crate) fn send(&mut self, log: &RaftLog, to: NodeId, message: Message) {
        let envelope = Envelope { from: self.id, to, term: self.current_term(), message };
        if self.may_leave(log, &envelope.message) {
            self.push(Effect::Send(envelope));
        } else if self.after_disk.len() < MAX_AFTER_DISK {
            self.after_disk.push(envelope);
        }
    }

    /// Sends the messages that were waiting for a term, vote or entries that are now durable. Only
    /// messages created while the disk write was already in flight are sent here; earlier ones are
    /// in the write's `then_send`.
    pub(crate) fn send_held_messages(&mut self, log: &RaftLog) {
        if self.after_disk.is_empty() {
            return;
        }
        for envelope in std::mem::take(&mut self.after_disk) {
            if self.may_leave(log, &envelope.message) {
                self.push(Effect::Send(envelope));
            } else {
                self.after_disk.push(envelope);
            }
        }
    }

    /// Whether the term, the vote and any entries that `message` acknowledges are durable.
    fn may_leave(&self, log: &RaftLog, message: &Message) -> bool {
        let is_log_durable = match message {
            Message::AppendEntriesReply(AppendReply::Accepted { match_index })
            | Message::InstallSnapshotReply {
                reply: SnapshotReply::Installed { match_index },
                ..
            } => *match_index <= log.persisted_index,
            _ => true,
        };
        self.is_hard_state_durable() && is_log_durable
    }

    pub(crate) fn waiting_messages(&self) -> usize {
        self.after_disk.len()
    }

    // ---- The disk -------------------------------------------------------------------------------

    /// Emits `Effect::Persist` if the hard state has changed or the log has unwritten entries.
    /// Messages that must wait for the disk are attached to the write, to be sent once it is
    /// durable.
    #[inline]
    pub(crate) fn persist(&mut self, now: Time, log: &mut RaftLog) {
        let hard_state = (self.submitted_hard_state != self.hard_state).then_some(self.hard_state);
        if hard_state.is_none() && !log.has_unwritten() {
            return;
        }
        self.submitted_hard_state = self.hard_state;
        let entries = log.take_unwritten();
        let token = self.writes.begin(now, self.hard_state, log.last());
        let then_send = std::mem::take(&mut self.after_disk);
        self.push(Effect::Persist(Write { hard_state, entries, token, then_send }));
    }

    /// Records that the write `token` and all earlier writes are durable. Returns the highest log
    /// index that they make durable, or `None` if that write was already reported.
    pub(crate) fn on_persisted(&mut self, token: WriteToken) -> Option<Index> {
        let durable = self.writes.complete(token)?;
        self.durable_hard_state = durable.hard_state;
        Some(durable.last_index)
    }

    /// Records a truncation of the log after `last_index`, so that the writes already in flight do
    /// not mark any higher index as durable when they complete.
    pub(crate) fn on_truncated(&mut self, last_index: Index) {
        self.writes.on_truncated(last_index);
    }

    /// The oldest write in flight.
    pub(crate) fn oldest_write(&self) -> Option<&PendingWrite> {
        self.writes.oldest()
    }
}
