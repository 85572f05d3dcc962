//! `tenure-raft`, through its public API.
//!
//! Writes are synced in the background, and snapshots travel in small chunks. The seed of each
//! start selects the disk's latency, and whether the node uses early commit. Four voters commit
//! with two copies.

use std::collections::{BTreeMap, VecDeque};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tenure_raft::{
    Configuration, Effect, Entry, EntryId, Envelope, Index, Learner, Node, NodeId, Options,
    Payload, Quorums, ReadId, Restored, RoleKind, Snapshot, SnapshotChunk, Time, Voters, Write,
};

use crate::protocol::{self, Adapter, ELECTION_TIMEOUT_MS, Init, Io, Operation, Request, decode};
use crate::store::Store;

/// The possible durations of a sync. The longest exceeds a round trip.
const SYNC_MS: [u64; 5] = [0, 0, 1, 5, 35];

/// A snapshot with its data.
#[derive(Serialize, Deserialize)]
struct Checkpoint {
    snapshot: Snapshot,
    data: String,
}

pub struct Server {
    node: Node,
    store: Store,
    checkpoint: Checkpoint,
    /// The entries after the checkpoint, including those that are not synced yet.
    log: Vec<Entry>,
    snapshot_entries: Option<u64>,
    sync_ms: u64,
    /// The writes that await a sync, each with the time at which that is due.
    unsynced: VecDeque<(u64, Write)>,
    incoming_snapshot: Vec<u8>,
    /// The pending reads, each with its read index once that is confirmed.
    reads: BTreeMap<ReadId, (Request, Option<Index>)>,
    /// The pending membership changes, each with its first entry.
    changes: Vec<(EntryId, Request)>,
}

impl Adapter for Server {
    fn capabilities() -> Value {
        json!({ "set_voters": true, "quorums": { "4": { "election": 3, "commit": 2 } } })
    }

    fn start(init: Init, io: &mut Io) -> Server {
        let checkpoint: Option<Checkpoint> = decode(&init.stored["checkpoint"]);
        let checkpoint = checkpoint.unwrap_or_else(|| {
            let mut disk = Restored::default();
            if init.voters.contains(&init.node_id) {
                disk = Restored::bootstrap(configuration_of(&init.voters));
            }
            Checkpoint { snapshot: disk.snapshot, data: String::new() }
        });
        let log_start = checkpoint.snapshot.last_included;
        let stored =
            (log_start.index.0 + 1..).map_while(|index| init.stored.get(index.to_string()));
        let log: Vec<Entry> = stored.map(decode).collect();
        let restored = Restored {
            hard_state: init.stored.get("hard_state").map(decode).unwrap_or_default(),
            snapshot: checkpoint.snapshot.clone(),
            log_start,
            entries: log.clone(),
            ..Restored::default()
        };
        let mut node = Node::new(id_of(&init.node_id), options(), init.seed, restored, now(io));
        node.set_early_commit(now(io), init.seed.is_multiple_of(2));
        Server {
            node,
            store: Store::restore(checkpoint.data.as_bytes()),
            checkpoint,
            log,
            snapshot_entries: init.snapshot_entries,
            sync_ms: SYNC_MS[init.seed as usize % SYNC_MS.len()],
            unsynced: VecDeque::new(),
            incoming_snapshot: Vec::new(),
            reads: BTreeMap::new(),
            changes: Vec::new(),
        }
    }

    fn on_tick(&mut self, io: &mut Io) {
        self.node.on_time(now(io));
    }

    fn on_message(&mut self, message: &Value, io: &mut Io) {
        self.node.step(now(io), decode(message));
    }

    fn on_request(&mut self, request: Request, io: &mut Io) {
        match &request.operation {
            Operation::Read { .. } => match self.node.read_index(now(io)) {
                Ok(read) => drop(self.reads.insert(read, (request, None))),
                Err(error) => io.refuse(&request, error),
            },
            Operation::Write { .. } | Operation::Cas { .. } => {
                if let Err(error) = self.node.propose(now(io), json!(request).to_string().into()) {
                    io.refuse(&request, error);
                }
            }
            Operation::Transfer { node } => {
                match self.node.transfer_leadership(now(io), id_of(node)) {
                    Ok(()) => io.confirm(&request),
                    Err(error) => io.refuse(&request, error),
                }
            }
            Operation::AddVoter { node }
            | Operation::AddLearner { node }
            | Operation::Remove { node } => {
                let target = self.configuration_after(id_of(node), &request.operation);
                self.change_membership(&target, request, io);
            }
            Operation::SetVoters { nodes } => {
                self.change_membership(&configuration_of(nodes), request, io);
            }
        }
    }

    fn finish_step(&mut self, io: &mut Io) -> u64 {
        loop {
            while let Some(effect) = self.node.poll_effect() {
                self.execute(effect, io);
            }
            if self.unsynced.front().is_some_and(|(due_ms, _)| *due_ms <= io.now_ms) {
                self.sync(io);
            } else if self.needs_snapshot() {
                self.take_snapshot(io);
            } else {
                break;
            }
        }
        let applied = self.node.log().last_applied();
        let ready =
            self.reads.extract_if(.., |_, (_, index)| index.is_some_and(|it| it <= applied));
        for (_, (request, _)) in ready {
            io.respond(&request, self.store.execute(&request.operation));
        }
        let deadline_ms = self.node.next_deadline().0.div_ceil(1_000);
        self.unsynced.front().map_or(deadline_ms, |(due_ms, _)| deadline_ms.min(*due_ms))
    }

    fn state(&self) -> (Value, Vec<protocol::Entry>) {
        let node = &self.node;
        let role = match node.role() {
            RoleKind::Follower => "follower",
            RoleKind::PreCandidate => "precandidate",
            RoleKind::Candidate => "candidate",
            RoleKind::Leader => "leader",
        };
        let names = |voters: &Voters| Vec::from_iter(voters.iter().map(|(id, _)| name_of(id)));
        let named = |(id, index): (NodeId, Index)| (name_of(id), index.0);
        let Configuration { voters, old_voters, learners, .. } = node.configuration();
        let state = json!({
            "role": role,
            "term": node.current_term().0,
            "voted_for": node.voted_for().map(name_of),
            "commit_index": node.log().commit_index().0,
            "last_applied": node.log().last_applied().0,
            "state_machine": self.store.values,
            "snapshot_index": node.log().start().index.0,
            "snapshot_term": node.log().start().term.0,
            "next_index": Value::from_iter(node.next_indexes().map(named)),
            "match_index": Value::from_iter(node.match_indexes().map(named)),
            "configuration": {
                "voters": names(voters),
                "old_voters": old_voters.as_ref().map(names).unwrap_or_default(),
                "learners": Vec::from_iter(learners.keys().copied().map(name_of)),
            },
        });
        (state, self.log.iter().map(report).collect())
    }
}

impl Server {
    fn configuration_after(&self, id: NodeId, operation: &Operation) -> Configuration {
        let mut target = self.node.configuration().clone();
        target.voters = target.voters.without_voter(id);
        target.learners.remove(&id);
        match operation {
            Operation::AddVoter { .. } => target.voters = target.voters.with_voter(id, 1),
            Operation::AddLearner { .. } => drop(target.learners.insert(id, Learner::Waits)),
            _ => {}
        }
        target.voters = with_declared_quorums(target.voters);
        target
    }

    fn change_membership(&mut self, target: &Configuration, request: Request, io: &mut Io) {
        // Without `force`, the library would refuse the changes that are hardest to get right.
        match self.node.change_membership(now(io), target, true) {
            Ok(entry) => self.changes.push((entry, request)),
            Err(error) => io.refuse(&request, error),
        }
    }

    fn execute(&mut self, effect: Effect, io: &mut Io) {
        match effect {
            Effect::Persist(write) => self.write(write, io),
            Effect::Send(envelope) => send(&envelope, io),
            Effect::Apply(entries) => entries.iter().for_each(|entry| self.apply(entry, io)),
            Effect::ReadReady { read, index } => {
                self.reads.get_mut(&read).expect("the read is pending").1 = Some(index);
            }
            Effect::ReadFailed { read } => {
                let (request, _) = self.reads.remove(&read).expect("the read is pending");
                io.refuse(&request, "the read could not be confirmed");
            }
            Effect::LoadEntries { to, first, .. } => {
                let entry = self.log.iter().find(|entry| entry.id.index == first).cloned();
                self.node.on_entries_loaded(now(io), to, Vec::from_iter(entry));
            }
            Effect::LoadSnapshotChunk { to, last_included, above, offset, max_bytes } => {
                let Checkpoint { snapshot, data } = &self.checkpoint;
                if snapshot.last_included != last_included {
                    return self.node.on_snapshot_unavailable(now(io), to, last_included);
                }
                let done = offset as usize + max_bytes >= data.len();
                let data = data.bytes().skip(offset as usize).take(max_bytes).collect();
                let chunk = SnapshotChunk { above, offset, data, done };
                self.node.on_snapshot_chunk_loaded(now(io), to, snapshot.clone(), chunk);
            }
            Effect::StoreSnapshotChunk { snapshot, chunk } => {
                self.incoming_snapshot.truncate(chunk.offset as usize);
                self.incoming_snapshot.extend(chunk.data);
                self.node.on_snapshot_chunk_stored(now(io), snapshot.last_included);
            }
            Effect::InstallSnapshot(snapshot) => {
                self.sync(io);
                self.store = Store::restore(&self.incoming_snapshot);
                self.write_checkpoint(&snapshot, self.log.len(), io);
                self.node.on_snapshot_installed(now(io), snapshot.last_included);
            }
            Effect::Event(event) => eprintln!("{event}"),
        }
    }

    fn apply(&mut self, entry: &Entry, io: &mut Io) {
        match &entry.payload {
            Payload::Command(command) => {
                self.store.apply(command, self.node.role() == RoleKind::Leader, io)
            }
            Payload::Configuration(configuration) if !configuration.is_joint() => {
                // After a change of term, this entry may belong to another request.
                let is_done = |first: EntryId| first.term == entry.id.term && first <= entry.id;
                for (_, request) in self.changes.extract_if(.., |(first, _)| is_done(*first)) {
                    io.confirm(&request);
                }
            }
            Payload::Configuration(_) | Payload::Empty => {}
        }
        self.node.on_applied(now(io), entry.id.index);
    }

    /// Writes without a sync. Each entry has its index as its key.
    fn write(&mut self, write: Write, io: &mut Io) {
        let is_replaced =
            |old: &mut Entry| write.entries.first().is_some_and(|new| new.id.index <= old.id.index);
        let mut values = deletions(self.log.extract_if(.., is_replaced));
        for entry in &write.entries {
            values[entry.id.index.0.to_string()] = json!(entry);
            self.log.push(entry.clone());
        }
        if let Some(hard_state) = write.hard_state {
            values["hard_state"] = json!(hard_state);
        }
        io.store(&values, false);
        self.unsynced.push_back((io.now_ms + self.sync_ms, write));
    }

    fn sync(&mut self, io: &mut Io) {
        io.store(&json!({}), true);
        if let Some(write) = self.unsynced.drain(..).map(|(_, write)| write).reduce(Write::merge) {
            write.then_send.iter().for_each(|envelope| send(envelope, io));
            self.node.on_persisted(now(io), write.token);
        }
    }

    fn applied_entries(&self) -> u64 {
        self.node.log().last_applied().0 - self.node.log().start().index.0
    }

    fn needs_snapshot(&self) -> bool {
        self.snapshot_entries.is_some_and(|limit| self.applied_entries() >= limit)
    }

    fn take_snapshot(&mut self, io: &mut Io) {
        let snapshot = self.node.log().applied_snapshot();
        let index = snapshot.last_included.index;
        self.write_checkpoint(&snapshot, self.applied_entries() as usize, io);
        self.node.on_snapshot_taken(now(io), snapshot);
        self.node.compact_log(index);
    }

    /// Replaces the first `count` entries with the current state.
    fn write_checkpoint(&mut self, snapshot: &Snapshot, count: usize, io: &mut Io) {
        self.checkpoint =
            Checkpoint { snapshot: snapshot.clone(), data: json!(self.store).to_string() };
        let mut values = deletions(self.log.drain(..count));
        values["checkpoint"] = json!(self.checkpoint);
        io.store(&values, true);
    }
}

fn configuration_of(voters: &[String]) -> Configuration {
    let mut configuration = Configuration::from_voters(voters.iter().map(|name| id_of(name)));
    configuration.voters = with_declared_quorums(configuration.voters);
    configuration
}

fn with_declared_quorums(voters: Voters) -> Voters {
    let quorums = (voters.len() == 4).then_some(Quorums { election_votes: 3, commit_votes: 2 });
    voters.with_quorums(quorums)
}

fn options() -> Options {
    Options {
        election_timeout_us: ELECTION_TIMEOUT_MS * 1_000 / 2,
        election_spread_us: ELECTION_TIMEOUT_MS * 1_000 / 2,
        heartbeat_interval_us: 50_000,
        // These limits are low, so that short runs reach them.
        max_append_bytes: 256,
        max_inflight_messages: 4,
        max_recent_bytes: 8 << 10,
        snapshot_chunk_bytes: 128,
        ..Options::default()
    }
}

fn deletions(entries: impl Iterator<Item = Entry>) -> Value {
    entries.map(|entry| (entry.id.index.0.to_string(), Value::Null)).collect()
}

fn report(entry: &Entry) -> protocol::Entry {
    let command = match &entry.payload {
        Payload::Empty => String::new(),
        Payload::Command(command) => String::from_utf8_lossy(command).into_owned(),
        Payload::Configuration(configuration) => configuration.to_string(),
    };
    protocol::Entry { term: entry.id.term.0, command }
}

fn send(envelope: &Envelope, io: &mut Io) {
    io.send(envelope.to.as_u64(), &envelope.message.to_string(), envelope);
}

fn now(io: &Io) -> Time {
    Time(io.now_ms * 1_000)
}

fn id_of(name: &str) -> NodeId {
    NodeId::new(protocol::id_of(name)).expect("nodes count from 1")
}

fn name_of(id: NodeId) -> String {
    protocol::name_of(id.as_u64())
}
