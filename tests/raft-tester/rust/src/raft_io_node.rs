//! The crate `raft-io`, unchanged. Its whole log is stored before the actions of each event.

use std::collections::BTreeMap;

use raft_io::{
    Action, EntryKind, Event, HardState, LogEntry, MemoryLog, RaftConfig, RaftLog, RaftNode,
    Snapshot, framing,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::protocol::{
    Adapter, ELECTION_TIMEOUT_MS, Entry, Init, Io, Operation, Request, decode, id_of, name_of,
};
use crate::store::Store;

const TICK_MS: u64 = 25;
const ELECTION_TICKS: u32 = (ELECTION_TIMEOUT_MS / TICK_MS) as u32;

/// The content of the library's log, whose own types do not implement serde's traits.
#[derive(PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
struct Disk {
    term: u64,
    voted_for: Option<u64>,
    /// The index, the term, the configuration and the data.
    snapshot: Option<(u64, u64, Vec<u64>, Vec<u8>)>,
    /// Each entry's term, whether it is a configuration, and its command.
    entries: Vec<(u64, bool, Vec<u8>)>,
}

impl Disk {
    fn of(log: &MemoryLog) -> Disk {
        let HardState { term, voted_for } = log.hard_state();
        let snapshot = log.snapshot().map(|it| (it.index, it.term, it.config, it.data));
        let entries = log.entries(1, log.last_index()).into_iter();
        let entries = entries.map(|it| (it.term, it.kind == EntryKind::Config, it.command));
        Disk { term, voted_for, snapshot, entries: entries.collect() }
    }

    fn into_log(self) -> raft_io::Result<MemoryLog> {
        let mut log = MemoryLog::new();
        log.set_hard_state(HardState { term: self.term, voted_for: self.voted_for })?;
        if let Some((index, term, configuration, data)) = self.snapshot {
            log.apply_snapshot(&Snapshot::with_config(index, term, configuration, data))?;
        }
        for (term, is_configuration, command) in self.entries {
            let kind = if is_configuration { EntryKind::Config } else { EntryKind::Normal };
            log.append(&[LogEntry { term, index: log.last_index() + 1, kind, command }])?;
        }
        Ok(log)
    }
}

pub struct Server {
    node: RaftNode,
    store: Store,
    stored: Disk,
    last_tick_ms: u64,
    /// The pending reads, by their `msg_id`.
    reads: BTreeMap<u64, Request>,
    /// The pending membership change, with the term and the index of its entry.
    change: Option<(u64, u64, Request)>,
}

impl Adapter for Server {
    fn start(init: Init, io: &mut Io) -> Server {
        let voters: Vec<u64> = init.voters.iter().map(|name| id_of(name)).collect();
        let mut disk: Disk = decode(&init.stored);
        // Without a first snapshot, a node that has yet to join would count itself as a voter.
        disk.snapshot.get_or_insert((1, 1, voters.clone(), Vec::new()));
        disk.term = disk.term.max(1);
        let log = disk.into_log().expect("the stored log is valid");
        let config = RaftConfig::new(id_of(&init.node_id), voters)
            .with_election_timeout(ELECTION_TICKS / 2, ELECTION_TICKS)
            .with_heartbeat_interval(2)
            .with_snapshot_threshold(init.snapshot_entries.unwrap_or(0) as usize)
            .with_seed(init.seed);
        Server {
            store: Store::restore(&log.snapshot().expect("there is a first snapshot").data),
            stored: Disk::of(&log),
            node: RaftNode::with_log(config, log),
            last_tick_ms: io.now_ms,
            reads: BTreeMap::new(),
            change: None,
        }
    }

    fn on_tick(&mut self, io: &mut Io) {
        // Like a real ticker, this one drops ticks during a long pause.
        self.last_tick_ms = self.last_tick_ms.max(io.now_ms.saturating_sub(ELECTION_TIMEOUT_MS));
        while self.last_tick_ms + TICK_MS <= io.now_ms {
            self.last_tick_ms += TICK_MS;
            self.step(Event::Tick, io).expect("a tick is valid");
        }
    }

    fn on_message(&mut self, message: &Value, io: &mut Io) {
        let message = framing::decode(&decode::<Vec<u8>>(message)).expect("a node encoded it");
        self.step(Event::Message(message), io).expect("a node's message is valid");
    }

    fn on_request(&mut self, request: Request, io: &mut Io) {
        let event = match &request.operation {
            _ if !self.node.is_leader() => return io.refuse(&request, "not the leader"),
            Operation::Read { .. } => {
                let id = request.msg_id;
                self.reads.insert(id, request);
                return self.step(Event::Read { id }, io).expect("a leader accepts reads");
            }
            Operation::Write { .. } | Operation::Cas { .. } => {
                Event::Propose(json!(request).to_string().into())
            }
            Operation::Remove { node } if self.node.members() == [id_of(node)] => {
                return io.refuse(&request, "that is the last voter");
            }
            Operation::Remove { node } => Event::RemoveServer(id_of(node)),
            Operation::AddVoter { node } => Event::AddServer(id_of(node)),
            Operation::AddLearner { node } => Event::AddLearner(id_of(node)),
            Operation::SetVoters { .. } => unreachable!("it is not declared in init_ok"),
            Operation::Transfer { node } => Event::TransferLeadership(id_of(node)),
        };
        let index = self.node.log().last_index() + 1;
        match (self.step(event, io), &request.operation) {
            (Err(error), _) => io.refuse(&request, error),
            (Ok(()), Operation::Write { .. } | Operation::Cas { .. }) => {}
            (Ok(()), Operation::Transfer { .. }) => io.confirm(&request),
            (Ok(()), _) if self.node.log().last_index() < index => io.refuse(&request, "no change"),
            (Ok(()), _) => self.change = Some((self.node.term(), index, request)),
        }
    }

    fn finish_step(&mut self, io: &mut Io) -> u64 {
        let node = &self.node;
        let committed = self
            .change
            .take_if(|(term, index, _)| *term == node.term() && *index <= node.commit_index());
        if let Some((_, _, request)) = committed {
            io.confirm(&request);
        }
        self.last_tick_ms + TICK_MS
    }

    fn state(&self) -> (Value, Vec<Entry>) {
        let node = &self.node;
        let log = node.log();
        let names = |ids: &[u64]| Vec::from_iter(ids.iter().copied().map(name_of));
        let state = json!({
            "role": format!("{:?}", node.role()).to_lowercase(),
            "term": node.term(),
            "voted_for": log.hard_state().voted_for.map(name_of),
            "commit_index": node.commit_index(),
            "last_applied": node.last_applied(),
            "state_machine": self.store.values,
            "snapshot_index": log.snapshot_index(),
            "snapshot_term": log.term_at(log.snapshot_index()),
            "configuration": { "voters": names(node.members()), "learners": names(node.learners()) },
        });
        let report = |entry: LogEntry| {
            let command = match entry.members().zip(entry.learners()) {
                Some((voters, learners)) => format!("voters {voters:?}, learners {learners:?}"),
                None => String::from_utf8_lossy(&entry.command).into_owned(),
            };
            Entry { term: entry.term, command }
        };
        (state, log.entries(1, log.last_index()).into_iter().map(report).collect())
    }
}

impl Server {
    fn step(&mut self, event: Event, io: &mut Io) -> raft_io::Result<()> {
        let actions = self.node.step(event)?;
        let disk = Disk::of(self.node.log());
        if disk != self.stored {
            io.store(&json!(disk), true);
            self.stored = disk;
        }
        let mut snapshot = None;
        for action in actions {
            match action {
                Action::Send { to, message } => {
                    io.send(to, &format!("{message:?}"), framing::encode(&message)?)
                }
                Action::Apply { command, .. } => {
                    self.store.apply(&command, self.node.is_leader(), io)
                }
                Action::Snapshot { index, .. } => {
                    snapshot =
                        Some(Event::Snapshot { index, data: json!(self.store).to_string().into() });
                }
                Action::RestoreSnapshot { data, .. } => self.store = Store::restore(&data),
                Action::ReadReady { id, .. } => {
                    let request = self.reads.remove(&id).expect("the read is pending");
                    io.respond(&request, self.store.execute(&request.operation));
                }
                _ => {}
            }
        }
        snapshot.map_or(Ok(()), |event| self.step(event, io))
    }
}
