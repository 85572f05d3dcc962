//! One server, controlled by the test, which acts as its network, its disk and its clock.

use bytes::Bytes;
use tenure_raft::{
    Configuration, Effect, Entry, EntryId, Envelope, Event, Index, LogSlice, Message, Node, NodeId,
    Options, ReadId, Snapshot, SnapshotChunk, Term, Time, Write, invariants,
};

use super::{Image, entries_of, n};

/// A single node with id 1, and a record of the effects that it has produced.
pub(crate) struct Single {
    pub(crate) node: Node,
    pub(crate) now: Time,
    /// The writes that the node has requested and the test has not completed yet.
    pub(crate) writes: Vec<Write>,
    pub(crate) sent: Vec<Envelope>,
    pub(crate) applied: Vec<Entry>,
    pub(crate) events: Vec<Event>,
    /// Whether the test must call `on_applied` itself. Otherwise entries are reported as applied
    /// immediately.
    pub(crate) applies_slowly: bool,
    /// The snapshots that the node has asked to install.
    pub(crate) installing: Vec<Snapshot>,
    /// The snapshot chunks that the node has asked to store.
    pub(crate) storing: Vec<SnapshotChunk>,
    pub(crate) reads_ready: Vec<(ReadId, Index)>,
}

impl Single {
    /// Creates server 1 of a cluster of `count` voters, with one log entry for each of `terms`.
    pub(crate) fn new(count: u64, terms: &[u64]) -> Single {
        let configuration = Configuration::from_voters((1..=count).map(n));
        Single::with_image(&Image::new(configuration).with_terms(terms), Options::default())
    }

    pub(crate) fn with_image(image: &Image, options: Options) -> Single {
        let node = Node::new(n(1), options, 1, image.restored(), Time(0));
        Single {
            node,
            now: Time(0),
            writes: Vec::new(),
            sent: Vec::new(),
            applied: Vec::new(),
            events: Vec::new(),
            applies_slowly: false,
            installing: Vec::new(),
            storing: Vec::new(),
            reads_ready: Vec::new(),
        }
    }

    /// Passes an input to the node, checks its invariants and records its effects. Writes stay
    /// pending.
    pub(crate) fn input<R>(&mut self, input: impl FnOnce(&mut Node, Time) -> R) -> R {
        let before = invariants::summary(&self.node);
        let result = input(&mut self.node, self.now);
        invariants::check(&self.node);
        invariants::check_step(&before, &self.node);
        while let Some(effect) = self.node.poll_effect() {
            invariants::check(&self.node);
            match effect {
                Effect::Persist(write) => self.writes.push(write),
                Effect::Send(envelope) => self.sent.push(envelope),
                Effect::Apply(entries) => {
                    let last = entries.last().expect("no empty batch is applied").id.index;
                    self.applied.extend(entries);
                    if !self.applies_slowly {
                        self.node.on_applied(self.now, last);
                    }
                }
                Effect::Event(event) => self.events.push(event),
                Effect::ReadReady { read, index } => self.reads_ready.push((read, index)),
                Effect::ReadFailed { .. }
                | Effect::LoadEntries { .. }
                | Effect::LoadSnapshotChunk { .. } => {}
                Effect::StoreSnapshotChunk { chunk, .. } => self.storing.push(chunk),
                Effect::InstallSnapshot(snapshot) => self.installing.push(*snapshot),
            }
        }
        result
    }

    /// Completes all pending writes, and sends the messages that waited for them.
    pub(crate) fn finish_writes(&mut self) {
        while !self.writes.is_empty() {
            let write = self.writes.remove(0);
            self.sent.extend(write.then_send);
            self.input(|node, now| node.on_persisted(now, write.token));
        }
    }

    /// Delivers a message to the node, without completing any write.
    pub(crate) fn receive_only(&mut self, from: u64, term: u64, message: Message) {
        let envelope = Envelope { from: n(from), to: n(1), term: Term(term), message };
        self.input(|node, now| node.step(now, envelope));
    }

    /// Delivers a message to the node, completes all writes, and returns the messages sent as a
    /// result.
    pub(crate) fn receive(&mut self, from: u64, term: u64, message: Message) -> Vec<Envelope> {
        self.sent.clear();
        self.receive_only(from, term, message);
        self.finish_writes();
        std::mem::take(&mut self.sent)
    }

    /// Advances the time to the node's next deadline, and fires its timer.
    pub(crate) fn run_to_deadline(&mut self) {
        self.now = self.now.max(self.node.next_deadline());
        self.input(Node::on_time);
    }

    /// Makes the node the leader, with pre-votes and votes from the other members. Returns its
    /// term.
    pub(crate) fn lead(&mut self) -> Term {
        self.run_to_deadline();
        let voters: Vec<NodeId> =
            self.node.configuration().members().filter(|&id| id != n(1)).collect();
        for voter in &voters {
            let term = self.node.current_term();
            let reply = Message::PreVoteReply { proposed_term: term.next(), granted: true };
            self.receive(voter.as_u64(), term.0, reply);
        }
        for voter in &voters {
            let term = self.node.current_term();
            self.receive(voter.as_u64(), term.0, Message::RequestVoteReply { granted: true });
        }
        self.node.current_term()
    }

    /// Proposes a command, without completing any write. Panics if the node rejects it.
    pub(crate) fn propose(&mut self, command: &str) -> EntryId {
        let command = Bytes::from(command.to_owned());
        self.input(|node, now| node.propose(now, command)).expect("it leads")
    }
}

/// Returns the entry id with the given index and term.
pub(crate) fn id(index: u64, term: u64) -> EntryId {
    EntryId::new(Index(index), Term(term))
}

/// Returns an AppendEntries with one entry for each of `terms`, following `prev`.
pub(crate) fn append(prev: EntryId, terms: &[u64], leader_commit: u64) -> Message {
    let slice =
        LogSlice::parse(prev, entries_of(prev, terms)).expect("the test's entries are contiguous");
    Message::AppendEntries { slice, leader_commit: Index(leader_commit) }
}

/// Returns the messages in `sent` that are addressed to server `to`.
pub(crate) fn to(sent: &[Envelope], to: u64) -> Vec<&Message> {
    sent.iter().filter(|envelope| envelope.to == n(to)).map(|envelope| &envelope.message).collect()
}
