//! One server of the model checker: a Raft node, its disk, and the effect of each input on both.

use std::fmt;

use bytes::Bytes;
use tenure_raft::{
    Configuration, Entry, Envelope, Index, Message, Node, NodeId, Options, ReadId, RoleKind, Time,
};
use tenure_raft_driver::{Driver, Image, Job, NodeIo, Scheduler};
use tenure_replica::extension_quorum::{Testimony, Votes};

/// An event that the model checker can apply to a server.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) enum Input {
    Deliver(Envelope),
    /// The election timeout of a server that is not the leader elapses.
    Timeout,
    /// The heartbeat interval of a leader elapses.
    Heartbeat,
    /// A leader receives nothing for an election timeout.
    LoseQuorum,
    Propose,
    Read,
    /// The request to extend timers arrives, and the server responds. A search has one such
    /// request, which is sent just before it first arrives.
    Extend,
    Change(Configuration),
    /// A leader disables early commit, until it restarts.
    DisableEarlyCommit,
    /// The oldest write in progress becomes durable.
    Sync,
    /// The server crashes and restarts, and its writes in progress are lost.
    Crash,
}

/// The observable effects of one input on a server.
#[derive(Default)]
pub(super) struct Output {
    pub(super) sent: Vec<Envelope>,
    pub(super) applied: Vec<Entry>,
    pub(super) begun_read: Option<ReadId>,
    pub(super) ready_reads: Vec<(ReadId, Index)>,
    pub(super) testimony: Option<Testimony>,
}

/// A Raft node with its disk. The clock advances only at the node's own timeouts, and the random
/// numbers repeat, so that equal sequences of inputs give equal states.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct Server {
    pub(super) node: Node,
    /// The node's log, including the entries that are not durable yet.
    pub(super) log: Vec<Entry>,
    io: NodeIo,
    /// `None` in a search without [`Input::Extend`], whose states it would multiply.
    votes: Option<Votes>,
    has_slow_disk: bool,
    /// Whether the node starts with early commit enabled.
    has_early_commit: bool,
    /// The number of messages that have arrived while a disk write was in progress, since the disk
    /// was last idle.
    pub(super) arrivals_during_write: u8,
    now: Time,
    starts: u64,
}

fn options() -> Options {
    // One entry at a time, so that a follower can have any prefix (figure 8).
    Options {
        max_append_bytes: 1,
        max_inflight_messages: 1,
        max_out_of_order_bytes: 0,
        max_waiting_reads: 2,
        read_overlap_us: 0,
        ..Options::default()
    }
}

impl Server {
    /// Creates a server from the durable state `disk`. With a slow disk, writes complete at
    /// [`Input::Sync`]; otherwise they complete at once.
    pub(super) fn new(
        id: NodeId,
        disk: Image,
        has_slow_disk: bool,
        has_early_commit: bool,
    ) -> Server {
        let mut node = Node::new(id, options(), 0, disk.restored(), Time(0));
        node.set_early_commit(Time(0), has_early_commit);
        let mut server = Server {
            node,
            log: disk.entries.clone(),
            io: NodeIo::new(disk),
            votes: None,
            has_slow_disk,
            has_early_commit,
            arrivals_during_write: 0,
            now: Time(0),
            starts: 0,
        };
        Transition { server: &mut server, output: Output::default() }.drain(id);
        server
    }

    /// Begins to record the server's votes, as a process does at its start.
    pub(super) fn record_votes(&mut self) {
        self.votes.insert(Votes::default()).assume_vote(self.node.current_term());
    }

    /// Handles an input, and returns its effects; `None` if the input cannot happen in this state.
    pub(super) fn step(&mut self, input: &Input) -> Option<Output> {
        let id = self.node.id();
        let mut transition = Transition { server: self, output: Output::default() };
        transition.begin(id, input)?;
        let was_writing = transition.server.io.has(Job::Write);
        transition.drain(id);
        let output = transition.output;
        let is_arrival = matches!(input, Input::Deliver(_));
        self.arrivals_during_write =
            if was_writing { self.arrivals_during_write + u8::from(is_arrival) } else { 0 };
        Some(output)
    }

    fn crash_and_restart(&mut self) {
        self.io.crash(0);
        self.starts += 1;
        self.now = Time(0);
        let restored = self.io.disk.restored();
        self.node = Node::new(self.node.id(), options(), self.starts, restored, self.now);
        self.node.set_early_commit(self.now, self.has_early_commit);
        if self.votes.is_some() {
            self.record_votes();
        }
    }
}

/// A server that is handling one input, and its output so far. The output is no part of the
/// server's state.
struct Transition<'a> {
    server: &'a mut Server,
    output: Output,
}

impl Transition<'_> {
    /// Passes an input to the node, without executing the effects. Returns `None` if the input
    /// cannot happen in this state.
    fn begin(&mut self, id: NodeId, input: &Input) -> Option<()> {
        let leads = self.server.node.role() == RoleKind::Leader;
        let deadline = self.server.node.next_deadline();
        match input {
            Input::Deliver(envelope) => self.deliver(id, envelope),
            Input::Timeout if !leads && deadline != Time::NEVER => self.wait_until(id, deadline),
            Input::Heartbeat if leads => self.wait_until(id, deadline),
            Input::LoseQuorum if leads => {
                self.wait_until(id, self.now().after(options().election_timeout_us));
            }
            Input::DisableEarlyCommit if leads => {
                self.call(id, |node, now| node.set_early_commit(now, false));
            }
            Input::Sync if self.server.io.has(Job::Write) => self.complete(id, Job::Write),
            Input::Timeout
            | Input::Heartbeat
            | Input::LoseQuorum
            | Input::DisableEarlyCommit
            | Input::Sync => return None,
            Input::Propose => {
                self.call(id, |node, now| node.propose(now, Bytes::from_static(b"x"))).ok()?;
            }
            Input::Read => self.output.begun_read = Some(self.call(id, Node::read_index).ok()?),
            Input::Extend => {
                if leads {
                    self.call(id, |node, now| node.propose(now, Bytes::from_static(b"e"))).ok()?;
                }
                self.output.testimony = Some(self.server.votes?.testify(&self.server.node));
            }
            Input::Change(target) => {
                self.call(id, |node, now| node.change_membership(now, target, true)).ok()?;
            }
            Input::Crash => self.server.crash_and_restart(),
        }
        Some(())
    }

    fn deliver(&mut self, id: NodeId, envelope: &Envelope) {
        // A follower refuses to vote for some time after a message from its leader. The model ends
        // that period early, since a refusal is no different from a lost request.
        let node = &self.server.node;
        let asks_for_vote =
            matches!(envelope.message, Message::PreVote { .. } | Message::RequestVote { .. });
        if let Some(leader) = node.leader_id()
            && asks_for_vote
            && envelope.term >= node.current_term()
            && node.role() == RoleKind::Follower
        {
            self.call(id, |node, now| node.on_unreachable(now, leader));
        }
        self.call(id, |node, now| node.step(now, envelope.clone()));
    }

    fn wait_until(&mut self, id: NodeId, time: Time) {
        self.server.now = self.server.now.max(time);
        self.call(id, Node::on_time);
    }
}

impl Scheduler for Transition<'_> {
    fn now(&self) -> Time {
        self.server.now
    }

    fn node_and_io(&mut self, _: NodeId) -> (&mut Node, &mut NodeIo) {
        (&mut self.server.node, &mut self.server.io)
    }

    fn send(&mut self, envelope: Envelope) {
        if let Some(votes) = &mut self.server.votes {
            votes.on_send(&envelope);
        }
        self.output.sent.push(envelope);
    }

    fn schedule(&mut self, id: NodeId, job: Job) {
        assert!(
            !matches!(job, Job::LoadEntries | Job::LoadChunk | Job::StoreChunk | Job::Install),
            "the model has no snapshots, and all entries are in memory: {job:?}"
        );
        let waits_for_sync = job == Job::Write && self.server.has_slow_disk;
        if !waits_for_sync {
            self.complete(id, job);
        }
    }

    fn apply(&mut self, _: NodeId, entries: Vec<Entry>) {
        self.output.applied.extend(entries);
    }

    fn on_read_ready(&mut self, _: NodeId, read: ReadId, index: Index) {
        self.output.ready_reads.push((read, index));
    }

    fn on_drained(&mut self, _: NodeId) {
        let Server { node, votes, .. } = &mut *self.server;
        if let Some(votes) = votes.as_mut().filter(|_| node.role() == RoleKind::Leader) {
            votes.on_elected(node.current_term());
        }
        node.reseed(0);
        self.server.log = self.server.io.disk_after_writes().entries;
    }
}

impl fmt::Display for Input {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Input::Deliver(envelope) => write!(f, "receives {envelope}"),
            Input::Timeout => f.write_str("times out"),
            Input::Heartbeat => f.write_str("sends heartbeats"),
            Input::LoseQuorum => f.write_str("hears no quorum"),
            Input::Propose => f.write_str("gets a command"),
            Input::Read => f.write_str("gets a read"),
            Input::Extend => f.write_str("is asked to extend timers"),
            Input::Change(target) => write!(f, "is asked to change to {target}"),
            Input::DisableEarlyCommit => f.write_str("disables early commit"),
            Input::Sync => f.write_str("finishes a write"),
            Input::Crash => f.write_str("crashes and restarts"),
        }
    }
}
