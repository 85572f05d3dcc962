//! One server of the model checker: a Raft node, its disk, and the effect of each input on both.

use std::fmt;

use bytes::Bytes;
use tenure_raft::{
    Configuration, Effect, Entry, Envelope, Index, Message, Node, NodeId, Options, ReadId,
    Restored, RoleKind, Time, Write, invariants,
};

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
}

/// A Raft node with its disk. The clock advances only at the node's own timeouts, and the random
/// numbers repeat, so that equal sequences of inputs give equal states.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct Server {
    pub(super) node: Node,
    /// The node's log, including the entries that are not durable yet.
    pub(super) log: Vec<Entry>,
    disk: Restored,
    writes: Vec<Write>,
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
        disk: Restored,
        has_slow_disk: bool,
        has_early_commit: bool,
    ) -> Server {
        let mut node = Node::new(id, options(), 0, disk.clone(), Time(0));
        node.set_early_commit(Time(0), has_early_commit);
        let mut server = Server {
            node,
            log: disk.entries.clone(),
            disk,
            writes: Vec::new(),
            has_slow_disk,
            has_early_commit,
            arrivals_during_write: 0,
            now: Time(0),
            starts: 0,
        };
        server.drain(&mut Output::default());
        server
    }

    /// Handles an input, and returns its effects; `None` if the input cannot happen in this state.
    pub(super) fn step(&mut self, input: &Input) -> Option<Output> {
        let leads = self.node.role() == RoleKind::Leader;
        let mut output = Output::default();
        match input {
            Input::Deliver(envelope) => self.deliver(envelope),
            Input::Timeout if !leads && self.node.next_deadline() != Time::NEVER => {
                self.wait_until(self.node.next_deadline());
            }
            Input::Heartbeat if leads => self.wait_until(self.node.next_deadline()),
            Input::LoseQuorum if leads => {
                self.wait_until(self.now.after(options().election_timeout_us));
            }
            Input::DisableEarlyCommit if leads => self.node.set_early_commit(self.now, false),
            Input::Timeout | Input::Heartbeat | Input::LoseQuorum | Input::DisableEarlyCommit => {
                return None;
            }
            Input::Propose => drop(self.node.propose(self.now, Bytes::from_static(b"x")).ok()?),
            Input::Read => output.begun_read = Some(self.node.read_index(self.now).ok()?),
            Input::Change(target) => {
                self.node.change_membership(self.now, target, true).ok()?;
            }
            Input::Sync if self.writes.is_empty() => return None,
            Input::Sync => self.sync(&mut output),
            Input::Crash => {
                self.starts += 1;
                self.writes.clear();
                (self.now, self.log) = (Time(0), self.disk.entries.clone());
                self.node =
                    Node::new(self.node.id(), options(), self.starts, self.disk.clone(), self.now);
                self.node.set_early_commit(self.now, self.has_early_commit);
            }
        }
        let was_writing = !self.writes.is_empty();
        self.drain(&mut output);
        let is_arrival = matches!(input, Input::Deliver(_));
        self.arrivals_during_write =
            if was_writing { self.arrivals_during_write + u8::from(is_arrival) } else { 0 };
        invariants::check(&self.node);
        Some(output)
    }

    fn deliver(&mut self, envelope: &Envelope) {
        // A follower refuses to vote for some time after a message from its leader. The model ends
        // that period early, since a refusal is no different from a lost request.
        let asks_for_vote =
            matches!(envelope.message, Message::PreVote { .. } | Message::RequestVote { .. });
        if let Some(leader) = self.node.leader_id()
            && asks_for_vote
            && envelope.term >= self.node.current_term()
            && self.node.role() == RoleKind::Follower
        {
            self.node.on_unreachable(self.now, leader);
        }
        self.node.step(self.now, envelope.clone());
    }

    fn wait_until(&mut self, time: Time) {
        self.now = self.now.max(time);
        self.node.on_time(self.now);
    }

    fn sync(&mut self, output: &mut Output) {
        let Write { hard_state, entries, token, then_send } = self.writes.remove(0);
        self.disk.hard_state = hard_state.unwrap_or(self.disk.hard_state);
        overwrite(&mut self.disk.entries, &entries);
        output.sent.extend(then_send);
        self.node.on_persisted(self.now, token);
    }

    fn drain(&mut self, output: &mut Output) {
        while let Some(effect) = self.node.poll_effect() {
            match effect {
                Effect::Persist(write) => {
                    overwrite(&mut self.log, &write.entries);
                    self.writes.push(write);
                    if !self.has_slow_disk {
                        self.sync(output);
                    }
                }
                Effect::Send(envelope) => output.sent.push(envelope),
                Effect::Apply(entries) => {
                    let last = entries.last().expect("a batch is not empty").id.index;
                    output.applied.extend(entries);
                    self.node.on_applied(self.now, last);
                }
                Effect::ReadReady { read, index } => output.ready_reads.push((read, index)),
                Effect::ReadFailed { .. } | Effect::Event(_) => {}
                effect => {
                    panic!("the model has no snapshots, and all entries are in memory: {effect}")
                }
            }
        }
        self.node.reseed(0);
    }
}

fn overwrite(log: &mut Vec<Entry>, entries: &[Entry]) {
    if let Some(first) = entries.first() {
        log.truncate(first.id.index.0 as usize - 1);
        log.extend_from_slice(entries);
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
            Input::Change(target) => write!(f, "is asked to change to {target}"),
            Input::DisableEarlyCommit => f.write_str("disables early commit"),
            Input::Sync => f.write_str("finishes a write"),
            Input::Crash => f.write_str("crashes and restarts"),
        }
    }
}
