//! One server, controlled by the test, which acts as its network, its disk and its clock.

use bytes::Bytes;
use tenure_raft::{
    Configuration, Effect, Entry, EntryId, Envelope, Event, Index, LogSlice, Message, Node, NodeId,
    Options, ReadId, Snapshot, SnapshotChunk, Term, Time,
};
use tenure_raft_driver::{Driver, Image, Job, NodeIo, Scheduler, entries_of};

use super::n;

/// A single node with id 1, and a record of the effects that it has produced.
pub(crate) struct Single {
    pub(crate) node: Node,
    pub(crate) now: Time,
    /// The disk, and the jobs that the test has not completed yet.
    pub(crate) io: NodeIo,
    pub(crate) sent: Vec<Envelope>,
    /// The entries that the node has asked to apply.
    pub(crate) applied: Vec<Entry>,
    pub(crate) events: Vec<Event>,
    /// Whether the test must finish `Job::Apply` itself. Otherwise entries are applied immediately.
    pub(crate) applies_slowly: bool,
    /// The snapshots that the node has asked to install.
    pub(crate) installing: Vec<Snapshot>,
    /// The snapshot chunks that the node has asked to store.
    pub(crate) storing: Vec<SnapshotChunk>,
    pub(crate) reads_ready: Vec<(ReadId, Index)>,
}

impl Scheduler for Single {
    fn now(&self) -> Time {
        self.now
    }

    fn node_and_io(&mut self, _: NodeId) -> (&mut Node, &mut NodeIo) {
        (&mut self.node, &mut self.io)
    }

    fn send(&mut self, envelope: Envelope) {
        self.sent.push(envelope);
    }

    fn schedule(&mut self, id: NodeId, job: Job) {
        if job == Job::Apply && !self.applies_slowly {
            self.complete(id, job);
        }
    }

    fn on_effect(&mut self, _: NodeId, effect: &Effect) {
        if let Effect::Apply(entries) = effect {
            self.applied.extend_from_slice(entries);
        } else if let Effect::StoreSnapshotChunk { chunk, .. } = effect {
            self.storing.push(chunk.clone());
        } else if let Effect::InstallSnapshot(snapshot) = effect {
            self.installing.push(Snapshot::clone(snapshot));
        }
    }

    fn on_event(&mut self, _: NodeId, event: Event) {
        self.events.push(event);
    }

    fn on_read_ready(&mut self, _: NodeId, read: ReadId, index: Index) {
        self.reads_ready.push((read, index));
    }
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
            io: NodeIo::new(image.clone()),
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
        Driver::input(self, n(1), input)
    }

    /// Completes the oldest pending job of a kind.
    pub(crate) fn finish(&mut self, job: Job) {
        self.complete(n(1), job);
        self.drain(n(1));
    }

    /// Completes all pending writes, and sends the messages that waited for them.
    pub(crate) fn finish_writes(&mut self) {
        while self.io.has(Job::Write) {
            self.finish(Job::Write);
        }
    }

    /// Completes the oldest pending write, and loses the messages that waited for it.
    pub(crate) fn finish_write_and_lose_its_messages(&mut self) {
        let sent = self.sent.len();
        let token = self.flush_write(n(1));
        self.sent.truncate(sent);
        self.input(|node, now| node.on_persisted(now, token));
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
