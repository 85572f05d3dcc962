//! The output of a server: its effects, and the messages that wait for its disk.
//!
//! Every message contains the term of its sender. That is a promise: this server will never again
//! act in an older term, nor vote twice in this one. So no message is sent before the term and the
//! vote are durable, and no acknowledgement before the acknowledged entries are (paper figure 2:
//! "updated on stable storage before responding to RPCs").

use std::collections::VecDeque;

use crate::persistence::inflight_writes::Writes;
use crate::{
    AppendReply, Effect, Envelope, Event, HardState, Index, Message, NodeId, RaftLog,
    SnapshotReply, Term, Time, Write, WriteToken,
};

/// How many messages may wait for the disk.
pub(crate) const MAX_AFTER_DISK: usize = 1_024;

/// The term and the vote of a server, and all its effects.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Outbox {
    id: NodeId,
    /// The current term and vote.
    hard_state: HardState,
    /// Those that were last passed to the caller to be written.
    submitted_hard_state: HardState,
    /// Those that are known to be durable.
    durable_hard_state: HardState,
    writes: Writes,
    /// Messages that must not be sent before the current writes are durable. While the disk is
    /// stalled they would accumulate without bound, so messages beyond [`MAX_AFTER_DISK`] are
    /// dropped, which is allowed for any message.
    after_disk: Vec<Envelope>,
    effects: VecDeque<Effect>,
}

impl Outbox {
    /// The outbox of a server that has found `hard_state` on its disk.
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

    /// Begins a new term, with a vote if this server campaigns in it.
    pub(crate) fn begin_term(&mut self, term: Term, voted_for: Option<NodeId>) {
        assert!(term > self.current_term(), "terms only grow (paper §5.1)");
        self.hard_state = HardState { current_term: term, voted_for };
        // These messages belong to a term that is over, and may acknowledge entries that the next
        // leader is about to replace. `Write::merge` has the same rule for messages that were
        // passed to the caller already.
        self.after_disk.clear();
    }

    /// Grants the vote of this term (paper §5.2: at most one).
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

    /// Sends a message as soon as everything that it promises is durable.
    pub(crate) fn send(&mut self, log: &RaftLog, to: NodeId, message: Message) {
        let envelope = Envelope { from: self.id, to, term: self.current_term(), message };
        if self.may_leave(log, &envelope.message) {
            self.push(Effect::Send(envelope));
        } else if self.after_disk.len() < MAX_AFTER_DISK {
            self.after_disk.push(envelope);
        }
    }

    /// Sends the messages that waited for a write that is now done. Most messages are part of the
    /// write itself; these were added while it was in progress.
    pub(crate) fn send_what_waited(&mut self, log: &RaftLog) {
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

    /// Requests a write, if there is anything to write.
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

    /// The write `token`, and every write before it, is durable. Returns the last index that is
    /// durable because of it; none if it was reported already.
    pub(crate) fn on_persisted(&mut self, token: WriteToken) -> Option<Index> {
        let durable = self.writes.complete(token)?;
        self.durable_hard_state = durable.hard_state;
        Some(durable.last_index)
    }

    /// The log was truncated to `last_index`: unfinished writes no longer prove anything above it.
    pub(crate) fn cut_back(&mut self, last_index: Index) {
        self.writes.cut_back(last_index);
    }

    /// When the oldest unfinished write began.
    pub(crate) fn oldest_write_since(&self) -> Option<Time> {
        self.writes.oldest_since()
    }
}
