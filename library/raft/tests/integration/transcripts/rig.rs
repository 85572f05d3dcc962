//! The cluster of the transcripts, in which a script controls every event.
//!
//! Messages stay on the wire until the script delivers them, in any order. Disks complete their
//! writes immediately unless they are held or slowed. The clock advances only by certain commands,
//! and some of these fire the timer of only one server. All output of the servers is recorded in
//! its `Display` format.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt::Display;

use bytes::Bytes;
use tenure_raft::invariants::{check, check_step, summary};
use tenure_raft::{
    Configuration, Effect, Entry, EntryId, Envelope, Event, Index, Node, NodeId, Options, Pending,
    ProposalOutcome, ReadId, Restored, RoleKind, Snapshot, SnapshotChunk, Time, Write,
};

use super::checks::{History, check_log_matching};
use super::disk::{Disk, HeldWrite, Machine};

/// One server: its node, disk and state machine, and the disk operations that the test script is
/// delaying.
#[derive(Default)]
pub(crate) struct Server {
    /// The server's node, or `None` while the server is down.
    pub(crate) node: Option<Node>,
    pub(crate) disk: Disk,
    pub(crate) machine: Machine,
    /// Whether writes and log reads wait until the test script completes them.
    pub(crate) disk_held: bool,
    pub(crate) writes: VecDeque<HeldWrite>,
    /// The `LoadEntries` effects that wait while the test script has suspended the disk.
    pub(crate) reads: VecDeque<Effect>,
    /// The latency of a write in microseconds, unless the test script has suspended the disk.
    pub(crate) disk_us: u64,
    /// Whether the storing of received snapshot chunks, and the installation, wait for the script.
    pub(crate) snapshots_held: bool,
    pub(crate) arriving: VecDeque<Effect>,
    /// Whether the reads of snapshot chunks for followers wait for the script.
    pub(crate) chunks_held: bool,
    leaving: VecDeque<Effect>,
    incoming: Vec<u8>,
    starts: u64,
    pending: Pending<String>,
    /// The active configuration, according to the node's events.
    in_force: Configuration,
}

impl Server {
    /// Returns the content that the disk will have once all pending writes complete.
    pub(crate) fn log(&self) -> Disk {
        let mut log = self.disk.clone();
        self.writes.iter().filter(|held| !held.done).for_each(|held| log.write(&held.write));
        log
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
    reads: Vec<ReadId>,
}

impl Rig {
    // ---- Servers --------------------------------------------------------------------------------

    /// Resets the cluster: starts the members of `first`, bootstrapped with that configuration, and
    /// the servers in `also` with empty disks.
    pub(crate) fn build(&mut self, options: Options, first: &Configuration, also: &[NodeId]) {
        *self = Rig { options, ..Rig::default() };
        for id in first.members().chain(also.iter().copied()) {
            let is_first = first.is_member(id);
            let restored =
                if is_first { Restored::bootstrap(first.clone()) } else { Restored::default() };
            let disk = Disk { snapshot: restored.snapshot, ..Disk::default() };
            self.servers.insert(id, Server { disk, ..Server::default() });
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
        server.machine = Machine::from_snapshot(&server.disk.snapshot_data);
        let node = Node::new(id, options, seed, server.disk.restored(), now);
        server.in_force = node.configuration().clone();
        server.node = Some(node);
    }

    /// Crashes a server as in a power failure: all state that is not durable is lost.
    pub(crate) fn crash(&mut self, id: NodeId) {
        let server = self.server(id);
        assert!(server.node.take().is_some(), "{id} does not run");
        server.writes.clear();
        server.reads.clear();
        server.disk_held = false;
        server.snapshots_held = false;
        server.chunks_held = false;
        server.arriving.clear();
        server.leaving.clear();
        server.incoming.clear();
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

    /// Passes an input to a server's node, then executes its effects.
    pub(crate) fn input<T>(&mut self, id: NodeId, input: impl FnOnce(&mut Node, Time) -> T) -> T {
        let response = self.call(id, input);
        self.drain(id);
        response
    }

    fn call<T>(&mut self, id: NodeId, input: impl FnOnce(&mut Node, Time) -> T) -> T {
        let now = self.now;
        let node = self.server(id).node.as_mut().unwrap_or_else(|| panic!("{id} does not run"));
        let before = summary(node);
        let response = input(node, now);
        check(node);
        check_step(&before, node);
        response
    }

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
            slow.filter_map(|(&id, server)| Some((server.writes.front()?.due, id, Due::Write)));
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
    pub(crate) fn take_snapshot(&mut self, id: NodeId) {
        let data = self.server(id).machine.to_snapshot(id);
        self.input(id, |node, now| node.on_snapshot_taken(now, node.log().applied_snapshot()));
        let snapshot = self.node(id).log().snapshot().clone();
        let Snapshot { last_included, configuration, .. } = &snapshot;
        self.say(
            LineKind::Event,
            id,
            format_args!("takes snapshot {last_included} {configuration}"),
        );
        let server = self.server(id);
        server.disk.snapshot = snapshot;
        server.disk.snapshot_data = data;
    }

    /// Compacts a server's log up to `through`, but not beyond its snapshot.
    pub(crate) fn compact(&mut self, id: NodeId, through: Index) {
        self.input(id, |node, _| node.compact_log(through));
        let start = self.node(id).log().start().index;
        self.server(id).disk.compact(start);
    }

    // ---- Effects --------------------------------------------------------------------------------

    fn drain(&mut self, id: NodeId) {
        let mut events = Vec::new();
        while let Some(effect) = self.server(id).node.as_mut().and_then(Node::poll_effect) {
            self.print(id, &effect);
            self.carry_out(id, effect, &mut events);
        }
        check(self.node(id));
        for event in events {
            self.verdict_of(id, &event);
        }
    }

    fn carry_out(&mut self, id: NodeId, effect: Effect, events: &mut Vec<Event>) {
        match effect {
            Effect::Persist(write) => {
                let now = self.now;
                let server = self.server(id);
                let due = server
                    .writes
                    .back()
                    .map_or(now, |held| held.due.max(now))
                    .after(server.disk_us);
                server.writes.push_back(HeldWrite { write, due, done: false });
                if !server.disk_held && server.disk_us == 0 {
                    self.finish_writes(id, usize::MAX);
                }
            }
            Effect::Send(envelope) => self.send(envelope),
            Effect::Apply(entries) => self.apply(id, &entries, events),
            Effect::ReadReady { .. } | Effect::ReadFailed { .. } => {}
            Effect::LoadEntries { .. } if self.server(id).disk_held => {
                self.server(id).reads.push_back(effect);
            }
            Effect::LoadEntries { to, first, last, max_bytes } => {
                let entries = self.server(id).log().slice(first, last, max_bytes);
                self.call(id, |node, now| node.on_entries_loaded(now, to, entries));
            }
            Effect::LoadSnapshotChunk { .. } => {
                self.server(id).leaving.push_back(effect);
                if !self.server(id).chunks_held {
                    self.load_chunks(id, usize::MAX);
                }
            }
            Effect::StoreSnapshotChunk { .. } | Effect::InstallSnapshot(_) => {
                self.server(id).arriving.push_back(effect);
                if !self.server(id).snapshots_held {
                    self.finish_arriving(id, usize::MAX);
                }
            }
            Effect::Event(event) => events.push(event),
        }
    }

    /// Resumes a server's disk that the test script had suspended: completes the waiting writes one
    /// by one, then the waiting reads.
    pub(crate) fn release_disk(&mut self, id: NodeId) {
        while !self.server(id).writes.is_empty() {
            self.persist(id, 1);
        }
        self.server(id).disk_held = false;
        let mut events = Vec::new();
        for effect in std::mem::take(&mut self.server(id).reads) {
            self.carry_out(id, effect, &mut events);
        }
    }

    /// Makes the oldest `count` pending writes durable and sends their messages, without reporting
    /// them to the node.
    pub(crate) fn flush(&mut self, id: NodeId, count: usize) {
        let server = self.server(id);
        let mut done = Vec::new();
        for held in server.writes.iter_mut().take(count).filter(|held| !held.done) {
            held.done = true;
            server.disk.write(&held.write);
            done.append(&mut held.write.then_send);
        }
        for envelope in done {
            self.send(envelope);
        }
    }

    /// Completes the oldest `count` pending writes, and reports them to the node in one
    /// `on_persisted` call.
    fn finish_writes(&mut self, id: NodeId, count: usize) {
        self.flush(id, count);
        let server = self.server(id);
        let count = count.min(server.writes.len());
        let last = server.writes.drain(..count).next_back();
        if let Some(held) = last {
            self.call(id, |node, now| node.on_persisted(now, held.write.token));
        }
    }

    /// Merges a server's pending writes into one, with `Write::merge`.
    pub(crate) fn merge_writes(&mut self, id: NodeId) {
        let held = std::mem::take(&mut self.server(id).writes);
        assert!(held.iter().all(|held| !held.done), "only writes that wait are merged");
        let due = held.iter().map(|held| held.due).max().unwrap_or_default();
        let merged = held.into_iter().map(|held| held.write).reduce(Write::merge);
        if let Some(write) = merged {
            self.say(LineKind::Event, id, format_args!("merges {write}"));
            self.server(id).writes.push_back(HeldWrite { write, due, done: false });
        }
    }

    /// Completes the oldest `count` pending writes of a server, reports them to the node, and
    /// executes the resulting effects.
    pub(crate) fn persist(&mut self, id: NodeId, count: usize) {
        if let Some(last) = self.server(id).writes.iter().take(count).next_back() {
            let token = last.write.token;
            self.say(LineKind::Event, id, format_args!("has written {token}"));
        }
        self.finish_writes(id, count);
        self.drain(id);
    }

    fn send(&mut self, envelope: Envelope) {
        let link = (envelope.from, envelope.to);
        self.history.on_message(&envelope, &self.servers[&envelope.from].disk);
        if !self.cut.contains(&link) {
            self.wire.push(envelope);
        }
    }

    fn apply(&mut self, id: NodeId, entries: &[Entry], events: &mut Vec<Event>) {
        // The checker must see this drain's earlier commit events before it checks the applied
        // entries.
        for event in std::mem::take(events) {
            self.verdict_of(id, &event);
        }
        for entry in entries {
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
        let last = entries.last().expect("something is applied").id.index;
        self.call(id, |node, now| node.on_applied(now, last));
    }

    fn load_chunks(&mut self, id: NodeId, count: usize) {
        for _ in 0..count {
            let Some(Effect::LoadSnapshotChunk { to, last_included, above, offset, max_bytes }) =
                self.server(id).leaving.pop_front()
            else {
                return;
            };
            self.load_chunk(id, to, last_included, (above, offset), max_bytes);
        }
    }

    /// Completes up to `count` reads of snapshot chunks that the test script has delayed, and
    /// executes the resulting effects.
    pub(crate) fn load(&mut self, id: NodeId, count: usize) {
        self.load_chunks(id, count);
        self.drain(id);
    }

    fn load_chunk(
        &mut self,
        id: NodeId,
        to: NodeId,
        last_included: EntryId,
        (above, offset): (Index, u64),
        max_bytes: usize,
    ) {
        let Disk { snapshot, snapshot_data: data, .. } = self.server(id).disk.clone();
        if snapshot.last_included != last_included {
            return self.call(id, |node, now| node.on_snapshot_unavailable(now, to, last_included));
        }
        let begin = (offset as usize).min(data.len());
        let end = (begin + max_bytes).min(data.len());
        let done = end == data.len();
        let data = data.slice(begin..end);
        let chunk = SnapshotChunk { above, offset, data, done };
        self.call(id, |node, now| node.on_snapshot_chunk_loaded(now, to, snapshot, chunk));
    }

    fn finish_arriving(&mut self, id: NodeId, count: usize) {
        for _ in 0..count {
            match self.server(id).arriving.pop_front() {
                Some(Effect::StoreSnapshotChunk { snapshot, chunk }) => {
                    let incoming = &mut self.server(id).incoming;
                    incoming.truncate(chunk.offset as usize);
                    assert_eq!(incoming.len(), chunk.offset as usize, "chunks follow each other");
                    incoming.extend_from_slice(&chunk.data);
                    let last_included = snapshot.last_included;
                    self.call(id, |node, now| node.on_snapshot_chunk_stored(now, last_included));
                }
                Some(Effect::InstallSnapshot(snapshot)) => self.install(id, *snapshot),
                Some(_) | None => return,
            }
        }
    }

    fn install(&mut self, id: NodeId, snapshot: Snapshot) {
        let last_included = snapshot.last_included;
        let expected = self.history.state_at(last_included.index);
        let server = self.server(id);
        let data = Bytes::from(std::mem::take(&mut server.incoming));
        server.machine = Machine::from_snapshot(&data);
        assert_eq!(
            server.machine, expected,
            "a snapshot holds what was committed up to {last_included}"
        );
        server.disk.install(snapshot, data);
        // The waiting writes belonged to the log that was replaced.
        server.writes.iter_mut().for_each(|held| held.write.entries.clear());
        for command in server.pending.on_snapshot_installed(last_included.index) {
            self.say(LineKind::Event, id, format_args!("proposal {command}: unknown"));
        }
        self.call(id, |node, now| node.on_snapshot_installed(now, last_included));
    }

    /// Executes up to `count` effects that the test script has delayed, each of which stores a
    /// snapshot chunk or installs a snapshot.
    pub(crate) fn store(&mut self, id: NodeId, count: usize) {
        self.finish_arriving(id, count);
        self.drain(id);
    }

    // ---- Checking and printing ------------------------------------------------------------------

    fn verdict_of(&mut self, id: NodeId, event: &Event) {
        let log = self.servers[&id].log();
        match event {
            Event::BecameLeader { term, .. } => self.history.on_leader(id, *term, &log),
            Event::CommitAdvanced { commit } => {
                let disks = self.servers.iter().map(|(&id, server)| (id, &server.disk)).collect();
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
        let logs: Vec<Disk> = self.servers.values().map(Server::log).collect();
        check_log_matching(&logs);
        let leaders =
            self.running().into_iter().filter(|&id| self.node(id).role() == RoleKind::Leader);
        let terms: Vec<_> = leaders.map(|id| self.node(id).current_term()).collect();
        let distinct: BTreeSet<_> = terms.iter().collect();
        assert_eq!(terms.len(), distinct.len(), "Election Safety: two lead in one term");
    }

    fn print(&mut self, id: NodeId, effect: &Effect) {
        match effect {
            Effect::Send(envelope) => {
                let lost = self.cut.contains(&(envelope.from, envelope.to));
                let lost = if lost { " (lost)" } else { "" };
                self.line(LineKind::Traffic, format!("{envelope}{lost}"));
            }
            Effect::Event(event) => self.say(LineKind::Event, id, event),
            Effect::ReadReady { .. } | Effect::ReadFailed { .. } => {
                self.say(LineKind::Event, id, effect);
            }
            Effect::Persist { .. }
            | Effect::Apply(_)
            | Effect::LoadEntries { .. }
            | Effect::LoadSnapshotChunk { .. }
            | Effect::StoreSnapshotChunk { .. }
            | Effect::InstallSnapshot(_) => self.say(LineKind::Traffic, id, effect),
        }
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
