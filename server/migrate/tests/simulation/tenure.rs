//! A Tenure member: the real replica and bridge, on simulated disks.

use std::collections::{BTreeMap, VecDeque};

use prost::Message as _;
use tenure_api::pb::etcdserverpb::PutRequest;
use tenure_disk::{Crash, MemoryDisk};
use tenure_kv::{Kv, Replica};
use tenure_migrate::bridge::{self, Bridge};
use tenure_migrate::format::raftpb;
use tenure_migrate::format::request::Request;
use tenure_migrate::translate::{Rules, meaning, translate};
use tenure_raft::{Configuration, Entry, HardState, Index, NodeId, Snapshot, Term, Time};
use tenure_replica::identity::InitialState;
use tenure_replica::takeover::{InheritedLog, InheritedState, write_log, write_state};
use tenure_replica::{
    CheckpointWorker, Job, LogJob, LogWorker, MemberRecord, PeerMessage, Reply, RequestId, Start,
    Started, StartedJob, State,
};
use tenure_testkit::Random;

use crate::etcd::{Divergence, Etcd};

const LOG_OPTIONS: tenure_wal::Options = tenure_wal::Options {
    first_segment_bytes: 64 << 10,
    segment_bytes: 64 << 10,
    max_spares: 0,
    salt: 1,
};

/// The wrong value in a damaged database.
pub(crate) const WRONG: &str = "wrong";
/// A prefix that makes a request undecodable for Tenure, so that only etcd can execute it.
pub(crate) const OPAQUE: &[u8] = &[0xff; 11];

#[derive(Clone, Debug)]
pub(crate) enum Packet {
    Etcd(raftpb::Message),
    Tenure(PeerMessage),
}

/// The persistent state of a Tenure member, which survives a crash.
#[derive(Clone)]
pub(crate) struct Disks {
    record: MemberRecord,
    log: MemoryDisk,
    checkpoints: MemoryDisk,
}

pub(crate) struct Tenure {
    pub(crate) replica: Replica,
    pub(crate) bridge: Bridge,
    log: LogWorker<MemoryDisk>,
    checkpoints: CheckpointWorker<MemoryDisk>,
    jobs: VecDeque<LogJob>,
    /// The log write that has begun and is not synced yet.
    pub(crate) begun: Option<StartedJob>,
    /// The key numbers of the puts that wait for a response, by request id.
    pub(crate) puts: BTreeMap<RequestId, u64>,
    pub(crate) acknowledged: Vec<u64>,
    pub(crate) outbox: Vec<(u64, Packet)>,
}

pub(crate) fn id(number: u64) -> NodeId {
    NodeId::new(number).expect("not zero")
}

/// Converts a simulated etcd member to Tenure's formats. Returns its state after the entries up to
/// `applied`, and its whole log as Tenure entries.
fn import(etcd: &Etcd, applied: u64, founders: &Configuration) -> (InheritedState<Kv>, Vec<Entry>) {
    let Divergence { mut has_wrong_value, extra_ttl_s } = etcd.divergence;
    let own_rules = Rules {
        min_lease_ttl_s: Rules::default().min_lease_ttl_s + extra_ttl_s,
        ..Rules::default()
    };
    let mut configuration = founders.clone();
    let mut entries = Vec::new();
    let mut state = State::new(Kv::default(), Index(0));
    let mut snapshot = Snapshot::default();
    for entry in &etcd.log {
        let before = configuration.clone();
        let mut translated = |entry: &raftpb::Entry, rules| {
            configuration.clone_from(&before);
            translate(entry, meaning(entry, rules).expect("it is known"), &mut configuration, rules)
                .expect("it is known")
        };
        if entry.index <= applied {
            let mut executed = entry.clone();
            if let Ok(Request { put: Some(put), .. }) = Request::decode(entry.data.clone())
                && entry.kind == raftpb::NORMAL_ENTRY
                && std::mem::take(&mut has_wrong_value)
            {
                let put = Some(PutRequest { value: WRONG.into(), ..put });
                executed.data = Request { put, ..Request::default() }.encode_to_vec().into();
            }
            executed.data = executed
                .data
                .strip_prefix(OPAQUE)
                .map_or(executed.data.clone(), |it| it.to_vec().into());
            state.replay(translated(&executed, own_rules), &before).expect("it is applied");
        }
        entries.push(translated(entry, Rules::default()));
        if entry.index == applied {
            (snapshot.last_included, snapshot.configuration) =
                (entries[entries.len() - 1].id, configuration.clone());
        }
    }
    (
        InheritedState {
            machine: state.machine().clone(),
            snapshot,
            removed: Vec::new(),
            origin: id(etcd.id),
        },
        entries,
    )
}

impl Disks {
    /// Takes over the files of an etcd member that has applied the entries up to `applied`. The new
    /// log keeps the last `kept` of the applied entries.
    pub(crate) fn take_over(
        etcd: &Etcd,
        applied: u64,
        kept: u64,
        founders: &Configuration,
    ) -> Disks {
        let (state, mut entries) = import(etcd, applied, founders);
        let tail = entries.split_off(applied.saturating_sub(kept).max(1) as usize);
        let hard_state =
            HardState { current_term: Term(etcd.term), voted_for: NodeId::new(etcd.vote) };
        let mut record = MemberRecord::new(1, id(etcd.id), etcd.id, Configuration::default());
        record.initial_state = InitialState::Inherited;
        let disks = Disks { record, log: MemoryDisk::new(), checkpoints: MemoryDisk::new() };
        let start = entries[entries.len() - 1].id;
        let log = InheritedLog { hard_state, entries: tail };
        write_log(disks.log.clone(), LOG_OPTIONS, start, &log).expect("a log");
        write_state(disks.checkpoints.clone(), state).expect("a checkpoint");
        disks
    }

    /// Installs an etcd member's database at index `applied` as this member's state.
    pub(crate) fn install(&self, etcd: &Etcd, applied: u64, founders: &Configuration) {
        write_state(self.checkpoints.clone(), import(etcd, applied, founders).0)
            .expect("a checkpoint");
    }

    pub(crate) fn lose_power(&self, seed: u64) {
        self.log.crash(Crash::Power, seed);
        self.checkpoints.crash(Crash::Power, seed);
    }

    pub(crate) fn start(&mut self, now: Time, seed: u64) -> Tenure {
        self.record.count_start(seed);
        let mut options = tenure_replica::Options {
            checkpoint_entries: 50,
            reserve_bytes: 0,
            ..Default::default()
        };
        let raft = &mut options.raft;
        (raft.election_timeout_us, raft.election_spread_us, raft.heartbeat_interval_us) =
            (300_000, 100_000, 50_000);
        let start = Start { record: self.record.clone(), options, log_options: LOG_OPTIONS, seed };
        let Started { replica, log, checkpoints, .. } = tenure_replica::start(
            start,
            Kv::default(),
            self.log.clone(),
            self.checkpoints.clone(),
            now,
        )
        .expect("it recovers");
        let bridge = Bridge::new(
            bridge::Options { rules: Rules::default(), max_leaderless_us: 4_000_000 },
            &replica,
        );
        let (jobs, puts, acknowledged, outbox) = Default::default();
        Tenure { replica, bridge, log, checkpoints, jobs, begun: None, puts, acknowledged, outbox }
    }
}

fn transport(outbox: &mut Vec<(u64, Packet)>) -> impl FnMut(raftpb::Message) -> bool {
    |message| {
        outbox.push((message.to, Packet::Etcd(message)));
        true
    }
}

impl Tenure {
    pub(crate) fn receive(&mut self, now: Time, from: u64, packet: Packet) {
        match packet {
            Packet::Tenure(message) => self.replica.on_peer(now, id(from), message),
            Packet::Etcd(message) => {
                let delivered = self.bridge.on_message(
                    now,
                    &mut self.replica,
                    &message,
                    &mut transport(&mut self.outbox),
                );
                delivered.expect("its entries are known");
            }
        }
    }

    pub(crate) fn tick(&mut self, now: Time, random: &mut Random) {
        self.bridge.on_time(now, &mut self.replica, &mut transport(&mut self.outbox));
        self.replica.on_time(now);
        if self.begun.is_some()
            && random.chance(600_000)
            && let Some(begun) = self.begun.take()
        {
            self.replica.on_log_done(now, self.log.finish(begun).expect("a sound disk"));
        }
        while let Some(job) = self.replica.poll_job() {
            match job {
                Job::Send { to, message } => {
                    let own = self.bridge.on_send(
                        now,
                        &mut self.replica,
                        to,
                        message,
                        &mut transport(&mut self.outbox),
                    );
                    self.outbox.extend(own.map(|message| (to.as_u64(), Packet::Tenure(message))));
                }
                Job::Log(job) => self.jobs.push_back(job),
                Job::Checkpoint(job) => {
                    self.replica
                        .on_checkpoint_done(now, self.checkpoints.run(job).expect("a sound disk"));
                }
                Job::Apply(job) => self.replica.on_apply_done(now, job.run()),
                Job::Reply { request, reply: Reply::Write(Ok(_)), .. } => {
                    self.acknowledged.extend(self.puts.remove(&request));
                }
                Job::Reply { .. }
                | Job::SaveRecord(_)
                | Job::Discard(_)
                | Job::Event(_)
                | Job::Notice(_) => {}
            }
        }
        if self.begun.is_none()
            && let Some(job) = self.jobs.pop_front()
        {
            self.begun = self.log.begin(job).expect("a sound disk");
        }
        assert_eq!(self.replica.halt(), None, "no member stops");
    }
}
