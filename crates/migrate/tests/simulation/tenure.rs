//! A Tenure member: the real replica and bridge, on simulated disks.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use tenure_disk::{Crash, MemoryDisk};
use tenure_kv::{Kv, Replica};
use tenure_migrate::bridge::{self, Bridge};
use tenure_migrate::format::raftpb;
use tenure_migrate::translate::{Rules, meaning, translate};
use tenure_raft::{Configuration, HardState, NodeId, Snapshot, Term, Time};
use tenure_replica::inherit::{InheritedLog, InheritedState, write_log, write_state};
use tenure_replica::{
    Begun, CheckpointWorker, Identity, Job, LogJob, LogWorker, PeerMessage, Reply, RequestId, Start, Started,
    State,
};
use tenure_testkit::Random;

use crate::etcd::Etcd;

const LOG_OPTIONS: tenure_wal::Options =
    tenure_wal::Options { first_segment_bytes: 64 << 10, segment_bytes: 64 << 10, max_spares: 0, salt: 1 };

#[derive(Clone, Debug)]
pub(crate) enum Packet {
    Etcd(raftpb::Message),
    Tenure(PeerMessage),
}

/// What survives a crash.
#[derive(Clone)]
pub(crate) struct Disks {
    identity: Identity,
    log: MemoryDisk,
    checkpoints: MemoryDisk,
}

pub(crate) struct Tenure {
    pub(crate) replica: Replica,
    pub(crate) bridge: Bridge,
    log: LogWorker<MemoryDisk>,
    checkpoints: CheckpointWorker<MemoryDisk>,
    jobs: VecDeque<LogJob>,
    /// A write that is not synced yet.
    pub(crate) begun: Option<Begun>,
    /// The keys of the puts that wait.
    pub(crate) puts: BTreeMap<RequestId, u64>,
    pub(crate) acknowledged: Vec<u64>,
    pub(crate) outbox: Vec<(u64, Packet)>,
}

pub(crate) fn id(number: u64) -> NodeId {
    NodeId::new(number).expect("not zero")
}

impl Disks {
    /// Takes over the files of an etcd whose database has the entries up to `applied`.
    pub(crate) fn take_over(etcd: &Etcd, applied: u64, founders: &Configuration) -> Disks {
        let (mut configuration, rules) = (founders.clone(), Rules::default());
        let mut next = |entry| {
            let before = configuration.clone();
            (
                translate(entry, meaning(entry, rules).expect("it is known"), &mut configuration, rules)
                    .expect("it is known"),
                before,
            )
        };
        let (mut state, mut snapshot) =
            (State::new(Kv::default(), tenure_raft::Index(0)), Snapshot::default());
        let (contained, tail) = etcd.log.split_at(applied as usize);
        for (entry, before) in contained.iter().map(&mut next) {
            snapshot.last_included = entry.id;
            snapshot.configuration = match &entry.payload {
                tenure_raft::Payload::Configuration(after) => (**after).clone(),
                _ => before.clone(),
            };
            state.replay(entry, &before).expect("it is applied");
        }
        let hard_state = HardState { current_term: Term(etcd.term), voted_for: NodeId::new(etcd.vote) };
        let log = InheritedLog { hard_state, entries: tail.iter().map(|entry| next(entry).0).collect() };
        let identity = Identity { cluster_id: 1, member_id: id(etcd.id), directory_id: etcd.id, boot: 0 };
        let disks = Disks { identity, log: MemoryDisk::new(), checkpoints: MemoryDisk::new() };
        write_log(disks.log.clone(), LOG_OPTIONS, snapshot.last_included, &log).expect("a log");
        let (machine, origin) = (state.machine().clone(), id(etcd.id));
        let state = InheritedState { machine, snapshot, removed: Vec::new(), origin };
        write_state(disks.checkpoints.clone(), state).expect("a checkpoint");
        disks
    }

    pub(crate) fn lose_power(&self, seed: u64) {
        self.log.crash(Crash::Power, seed);
        self.checkpoints.crash(Crash::Power, seed);
    }

    pub(crate) fn start(&mut self, now: Time, seed: u64) -> Tenure {
        self.identity.boot += 1;
        let mut options =
            tenure_replica::Options { checkpoint_entries: 50, reserve_bytes: 0, ..Default::default() };
        let raft = &mut options.raft;
        (raft.election_timeout_us, raft.election_spread_us, raft.heartbeat_interval_us) =
            (300_000, 100_000, 50_000);
        raft.inherits_log = true;
        let (first_configuration, contacts) = (Configuration::default(), BTreeSet::new());
        let start = Start {
            identity: self.identity,
            first_configuration,
            contacts,
            options,
            log_options: LOG_OPTIONS,
            seed,
        };
        let Started { replica, log, checkpoints, .. } =
            tenure_replica::start(start, Kv::default(), self.log.clone(), self.checkpoints.clone(), now)
                .expect("it recovers");
        let bridge =
            Bridge::new(bridge::Options { rules: Rules::default(), patience_us: 4_000_000 }, &replica);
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
        if let Some(begun) = self.begun.take_if(|_| random.chance(600_000)) {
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
                    self.replica.on_checkpoint_done(now, self.checkpoints.run(job).expect("a sound disk"));
                }
                Job::Apply(job) => self.replica.on_apply_done(now, job.run()),
                Job::Reply { request, reply: Reply::Write(Ok(_)), .. } => {
                    self.acknowledged.extend(self.puts.remove(&request));
                }
                Job::Reply { .. } | Job::Discard(_) | Job::Event(_) | Job::Notice(_) => {}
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
