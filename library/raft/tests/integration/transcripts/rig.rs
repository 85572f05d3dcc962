//! The cluster of the transcripts, in which a script controls every event.
//!
//! Messages stay on the wire until the script delivers them, in any order. Disks complete their
//! writes immediately unless they are held or slowed. The clock advances only by certain commands,
//! and some of these fire the timer of only one server. All output of the servers is recorded in
//! its `Display` format.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt::Display;

use bytes::Bytes;
use tenure_raft::{
    Configuration, Effect, Entry, Envelope, Event, Index, Node, NodeId, Options, Pending,
    ProposalOutcome, ReadId, RoleKind, Snapshot, Time, WriteToken,
};
use tenure_raft_driver::{Driver, Image, Job, NodeIo, Scheduler};

use super::checks::{History, check_log_matching};
use super::machine::Machine;

/// One server: its node, disk and state machine, and the disk operations that the test script is
/// delaying.
#[derive(Default)]
pub(crate) struct Server {
    /// The server's node, or `None` while the server is down.
    pub(crate) node: Option<Node>,
    pub(crate) io: NodeIo,
    pub(crate) machine: Machine,
    /// Whether writes and log reads wait until the test script completes them.
    pub(crate) disk_held: bool,
    /// For each write that has not been reported to the node, the time at which a slow disk
    /// completes it.
    writes_due: VecDeque<Time>,
    /// The writes that are durable, but have not been reported to the node.
    flushed: VecDeque<WriteToken>,
    /// The latency of a write in microseconds, unless the test script has suspended the disk.
    pub(crate) disk_us: u64,
    /// Whether the storing of received snapshot chunks, and the installation, wait for the script.
    pub(crate) snapshots_held: bool,
    /// Whether the reads of snapshot chunks for followers wait for the script.
    pub(crate) chunks_held: bool,
    starts: u64,
    pending: Pending<String>,
    /// The active configuration, according to the node's events.
    in_force: Configuration,
}

impl Server {
    /// Returns the content that the disk will have once all pending writes complete.
    pub(crate) fn log(&self) -> Image {
        self.io.disk_after_writes()
    }
}

/// The kind of an output line: an event, or traffic such as a message or a write.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum LineKind {
    Event,
    Traffic,
}

/// The kind of a deadline: the completion of a slow disk's write, or a node's timer.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Due {
    Write,
    Timer,
}

/// A scripted cluster: its servers, clock, undelivered messages and recorded output.
#[derive(Default)]
pub(crate) struct Rig {
    pub(crate) now: Time,
    pub(crate) options: Options,
    pub(crate) servers: BTreeMap<NodeId, Server>,
    pub(crate) wire: Vec<Envelope>,
    /// The links that drop all messages, as pairs of sender and receiver.
    pub(crate) cut: BTreeSet<(NodeId, NodeId)>,
    pub(crate) lines: Vec<(LineKind, String)>,
    history: History,
    /// The events of the current drain that `history` has not seen yet. An event can precede the
    /// write of the entries that it mentions.
    unchecked: Vec<Event>,
    reads: Vec<ReadId>,
}

impl Scheduler for Rig {
    fn now(&self) -> Time {
        self.now
    }

    fn node_and_io(&mut self, id: NodeId) -> (&mut Node, &mut NodeIo) {
        let server = self.server(id);
        (server.node.as_mut().unwrap_or_else(|| panic!("{id} does not run")), &mut server.io)
    }

    fn send(&mut self, envelope: Envelope) {
        let link = (envelope.from, envelope.to);
        self.history.on_message(&envelope, &self.servers[&envelope.from].io.disk);
        if !self.cut.contains(&link) {
            self.wire.push(envelope);
        }
    }

    fn schedule(&mut self, id: NodeId, job: Job) {
        let server = self.server(id);
        let is_held = match job {
            Job::Write => return self.schedule_write(id),
            Job::LoadEntries => server.disk_held,
            Job::LoadChunk => server.chunks_held,
            Job::StoreChunk | Job::Install => server.snapshots_held,
            _ => false,
        };
        if !is_held {
            self.complete(id, job);
        }
    }

    fn apply(&mut self, id: NodeId, entries: Vec<Entry>) {
        // The checker must see this drain's earlier commit events before it checks the applied
        // entries.
        self.check_events(id);
        for entry in &entries {
            self.history.on_apply(id, entry);
            self.server(id).machine.apply(entry);
            for (outcome, command) in self.server(id).pending.on_applied(entry.id) {
                let outcome = match outcome {
                    ProposalOutcome::Committed => "committed",
                    ProposalOutcome::NotCommitted => "certainly not committed",
                    ProposalOutcome::Unknown => "unknown",
                };
                self.say(LineKind::Event, id, format_args!("proposal {command}: {outcome}"));
            }
        }
    }

    fn restore(&mut self, id: NodeId) {
        let last_included = self.server(id).io.disk.snapshot.last_included;
        let expected = self.history.state_at(last_included.index);
        let server = self.server(id);
        server.machine = Machine::from_snapshot(&server.io.disk.snapshot_data);
        assert_eq!(
            server.machine, expected,
            "a snapshot holds what was committed up to {last_included}"
        );
        for command in server.pending.on_snapshot_installed(last_included.index) {
            self.say(LineKind::Event, id, format_args!("proposal {command}: unknown"));
        }
    }

    fn on_effect(&mut self, id: NodeId, effect: &Effect) {
        if let Effect::Send(envelope) = effect {
            let is_lost = self.cut.contains(&(envelope.from, envelope.to));
            let lost = if is_lost { " (lost)" } else { "" };
            return self.line(LineKind::Traffic, format!("{envelope}{lost}"));
        }
        let is_event = matches!(
            effect,
            Effect::Event(_) | Effect::ReadReady { .. } | Effect::ReadFailed { .. }
        );
        self.say(if is_event { LineKind::Event } else { LineKind::Traffic }, id, effect);
    }

    fn on_event(&mut self, _: NodeId, event: Event) {
        self.unchecked.push(event);
    }

    fn on_drained(&mut self, id: NodeId) {
        self.check_events(id);
    }
}

impl Rig {
    // ---- Servers --------------------------------------------------------------------------------

    /// Resets the cluster: starts the members of `first`, bootstrapped with that configuration, and
    /// the servers in `also` with empty disks.
    pub(crate) fn build(&mut self, options: Options, first: &Configuration, also: &[NodeId]) {
        *self = Rig { options, ..Rig::default() };
        for id in first.members().chain(also.iter().copied()) {
            let is_first = first.is_member(id);
            let disk = if is_first { Image::new(first.clone()) } else { Image::default() };
            self.servers.insert(id, Server { io: NodeIo::new(disk), ..Server::default() });
            self.start(id);
        }
    }

    /// Starts a server from its disk.
    pub(crate) fn start(&mut self, id: NodeId) {
        let now = self.now;
        let options = self.options.clone();
        let server = self.server(id);
        assert!(server.node.is_none(), "{id} runs already");
        server.starts += 1;
        let seed = id.as_u64() * 1_000 + server.starts;
        server.machine = Machine::from_snapshot(&server.io.disk.snapshot_data);
        let node = Node::new(id, options, seed, server.io.disk.restored(), now);
        server.in_force = node.configuration().clone();
        server.node = Some(node);
    }

    /// Crashes a server as in a power failure: all state that is not durable is lost.
    pub(crate) fn crash(&mut self, id: NodeId) {
        let server = self.server(id);
        assert!(server.node.take().is_some(), "{id} does not run");
        server.io.crash(0);
        server.writes_due.clear();
        server.flushed.clear();
        server.disk_held = false;
        server.snapshots_held = false;
        server.chunks_held = false;
        server.pending = Pending::default();
    }

    pub(crate) fn server(&mut self, id: NodeId) -> &mut Server {
        self.servers.get_mut(&id).unwrap_or_else(|| panic!("there is no {id}"))
    }

    pub(crate) fn node(&self, id: NodeId) -> &Node {
        self.servers[&id].node.as_ref().unwrap_or_else(|| panic!("{id} does not run"))
    }

    /// Returns the ids of the running servers.
    pub(crate) fn running(&self) -> Vec<NodeId> {
        self.servers.iter().filter(|(_, server)| server.node.is_some()).map(|(&id, _)| id).collect()
    }

    // ---- Inputs ---------------------------------------------------------------------------------

    /// Advances the time to a server's next deadline, and fires only that server's timer.
    pub(crate) fn fire(&mut self, id: NodeId) {
        self.now = self.now.max(self.node(id).next_deadline());
        self.input(id, Node::on_time);
    }

    /// Returns the earliest node timer or completion of a slow disk's write, with its time and
    /// server.
    pub(crate) fn next_deadline(&self) -> Option<(Time, NodeId, Due)> {
        let timers =
            self.running().into_iter().map(|id| (self.node(id).next_deadline(), id, Due::Timer));
        let slow = self.servers.iter().filter(|(_, server)| !server.disk_held);
        let writes =
            slow.filter_map(|(&id, server)| Some((*server.writes_due.front()?, id, Due::Write)));
        timers.filter(|(at, ..)| *at != Time::NEVER).chain(writes).min()
    }

    /// Advances the time to `at`, and fires the timer or completes the write that is due on server
    /// `id`.
    pub(crate) fn come(&mut self, at: Time, id: NodeId, due: Due) {
        self.now = self.now.max(at);
        match due {
            Due::Timer => self.input(id, Node::on_time),
            Due::Write => {
                self.finish_writes(id, 1);
                self.drain(id);
            }
        }
    }

    /// Proposes commands as one batch, and tracks their outcomes.
    pub(crate) fn propose(&mut self, id: NodeId, commands: &[String]) -> Result<(), String> {
        for command in commands {
            let response =
                self.call(id, |node, now| node.propose(now, Bytes::from(command.clone())));
            let entry = response.map_err(|error| error.to_string())?;
            self.server(id).pending.insert(entry, command.clone());
            self.say(LineKind::Event, id, format_args!("proposes {entry}={command}"));
        }
        self.drain(id);
        Ok(())
    }

    /// Requests a read index at a server.
    pub(crate) fn read(&mut self, id: NodeId) -> Result<(), String> {
        let response = self.call(id, Node::read_index);
        self.reads.push(response.map_err(|error| error.to_string())?);
        self.drain(id);
        Ok(())
    }

    /// Takes a snapshot of a server's applied state, and stores it on its disk.
    pub(crate) fn snapshot(&mut self, id: NodeId) {
        let data = self.server(id).machine.to_snapshot(id);
        self.take_snapshot(id, data);
        self.drain(id);
        let snapshot = self.node(id).log().snapshot().clone();
        let Snapshot { last_included, configuration, .. } = &snapshot;
        self.say(
            LineKind::Event,
            id,
            format_args!("takes snapshot {last_included} {configuration}"),
        );
    }

    /// Compacts a server's log up to `through`, but not beyond its snapshot.
    pub(crate) fn compact(&mut self, id: NodeId, through: Index) {
        self.compact_log(id, through);
        self.drain(id);
    }

    // ---- Disks ----------------------------------------------------------------------------------

    fn schedule_write(&mut self, id: NodeId) {
        let now = self.now;
        let server = self.server(id);
        let begins = server.writes_due.back().map_or(now, |&due| due.max(now));
        server.writes_due.push_back(begins.after(server.disk_us));
        if !server.disk_held && server.disk_us == 0 {
            self.finish_writes(id, usize::MAX);
        }
    }

    /// Resumes a server's disk that the test script had suspended: completes the waiting writes one
    /// by one, then the waiting reads.
    pub(crate) fn release_disk(&mut self, id: NodeId) {
        while !self.server(id).writes_due.is_empty() {
            self.persist(id, 1);
        }
        self.server(id).disk_held = false;
        while self.server(id).io.has(Job::LoadEntries) {
            self.complete(id, Job::LoadEntries);
        }
        self.drain(id);
    }

    /// Makes the oldest `count` pending writes durable and sends their messages, without reporting
    /// them to the node.
    pub(crate) fn flush(&mut self, id: NodeId, count: usize) {
        while self.server(id).flushed.len() < count && self.server(id).io.has(Job::Write) {
            let token = self.flush_write(id);
            self.server(id).flushed.push_back(token);
        }
    }

    /// Completes the oldest `count` pending writes, and reports them to the node in one
    /// `on_persisted` call. Returns the reported token, if any write was pending.
    fn finish_writes(&mut self, id: NodeId, count: usize) -> Option<WriteToken> {
        self.flush(id, count);
        let server = self.server(id);
        let count = count.min(server.flushed.len());
        server.writes_due.drain(..count);
        let token = server.flushed.drain(..count).next_back()?;
        self.call(id, |node, now| node.on_persisted(now, token));
        Some(token)
    }

    /// Merges a server's pending writes into one, with `Write::merge`.
    pub(crate) fn merge_writes(&mut self, id: NodeId) {
        let server = self.server(id);
        assert!(server.flushed.is_empty(), "only writes that wait are merged");
        server.io.merge_writes();
        server.writes_due = server.writes_due.pop_back().into_iter().collect();
        let merged = server.io.writes().next().cloned();
        if let Some(write) = merged {
            self.say(LineKind::Event, id, format_args!("merges {write}"));
        }
    }

    /// Completes the oldest `count` pending writes of a server, reports them to the node, and
    /// executes the resulting effects.
    pub(crate) fn persist(&mut self, id: NodeId, count: usize) {
        if let Some(token) = self.finish_writes(id, count) {
            self.say(LineKind::Event, id, format_args!("has written {token}"));
        }
        self.drain(id);
    }

    /// Completes the oldest job of one of the `kinds` that the test script has delayed, if there is
    /// one, and executes the resulting effects.
    pub(crate) fn finish(&mut self, id: NodeId, kinds: &[Job]) {
        if let Some(job) = self.server(id).io.oldest(kinds) {
            self.complete(id, job);
        }
        self.drain(id);
    }

    // ---- Checking and printing ------------------------------------------------------------------

    fn check_events(&mut self, id: NodeId) {
        for event in std::mem::take(&mut self.unchecked) {
            self.verdict_of(id, &event);
        }
    }

    fn verdict_of(&mut self, id: NodeId, event: &Event) {
        let log = self.servers[&id].log();
        match event {
            Event::BecameLeader { term, .. } => self.history.on_leader(id, *term, &log),
            Event::CommitAdvanced { commit } => {
                let disks =
                    self.servers.iter().map(|(&id, server)| (id, &server.io.disk)).collect();
                let node = self.servers[&id].node.as_ref().expect("it has just spoken");
                let counted =
                    (node.role() == RoleKind::Leader).then_some(&self.servers[&id].in_force);
                self.history.on_commit(&log, commit.index, counted, &disks);
            }
            Event::ConfigurationChanged { configuration } => {
                self.server(id).in_force = (**configuration).clone();
            }
            Event::BecameFollower { .. }
            | Event::BecamePreCandidate { .. }
            | Event::BecameCandidate { .. }
            | Event::SteppedDown { .. }
            | Event::VoteGranted { .. }
            | Event::VoteRefused { .. }
            | Event::AppendRejected { .. }
            | Event::Truncated { .. }
            | Event::SnapshotInstalled { .. }
            | Event::SnapshotDamaged { .. }
            | Event::TransferStarted { .. }
            | Event::TransferAborted { .. } => {}
        }
    }

    /// Checks Log Matching and Election Safety across all servers. Called after every command.
    pub(crate) fn check(&self) {
        let logs: Vec<Image> = self.servers.values().map(Server::log).collect();
        check_log_matching(&logs);
        let leaders =
            self.running().into_iter().filter(|&id| self.node(id).role() == RoleKind::Leader);
        let terms: Vec<_> = leaders.map(|id| self.node(id).current_term()).collect();
        let distinct: BTreeSet<_> = terms.iter().collect();
        assert_eq!(terms.len(), distinct.len(), "Election Safety: two lead in one term");
    }

    pub(crate) fn say(&mut self, kind: LineKind, id: NodeId, what: impl Display) {
        self.line(kind, format!("{id} {what}"));
    }

    pub(crate) fn line(&mut self, kind: LineKind, line: String) {
        // Read ids begin at a random number; scripts number them from one.
        let named = self.reads.iter().enumerate().fold(line, |line, (position, read)| {
            line.replace(&format!("r{}", read.0), &format!("r{}", position + 1))
        });
        self.lines.push((kind, named));
    }
}
