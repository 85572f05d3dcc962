//! A Tenure member: the real replica and bridge, in the simulated cluster.

use std::collections::BTreeMap;
use std::convert::Infallible;

use prost::Message as _;
use tenure_api::pb::etcdserverpb::PutRequest;
use tenure_kv::Kv;
use tenure_migrate::bridge::{self, Bridge};
use tenure_migrate::format::raftpb;
use tenure_migrate::format::request::Request;
use tenure_migrate::translate::{Rules, meaning, translate};
use tenure_raft::{Configuration, Entry, HardState, Index, NodeId, Snapshot, Term};
use tenure_replica::identity::InitialState;
use tenure_replica::takeover::{InheritedLog, InheritedState, write_log, write_state};
use tenure_replica::{MemberRecord, PeerMessage, RecoveryError, Reply, RequestId, State};
use tenure_sim_cluster::history::History;
use tenure_sim_cluster::observation::Observation;
use tenure_sim_cluster::{
    AnyReply, Cluster, ClusterPlan, Disks, Launch, Process, Random, Workload,
};

use crate::etcd::{Divergence, Etcd};

/// The duration of a step of the etcd models, and the usual latency of a message.
pub(crate) const TICK_US: u64 = 10_000;

const LOG_OPTIONS: tenure_wal::Options = tenure_wal::Options {
    first_segment_bytes: 64 << 10,
    segment_bytes: 64 << 10,
    max_spares: 0,
    salt: 1,
};

/// The value that replaces a put's real value, to simulate a corrupt etcd database.
pub(crate) const WRONG: &str = "wrong";
/// A prefix that makes a request undecodable for Tenure, so that only etcd can execute it.
pub(crate) const OPAQUE: &[u8] = &[0xff; 11];

#[derive(Clone, Debug)]
pub(crate) enum Packet {
    Etcd(raftpb::Message),
    Tenure(PeerMessage),
}

/// A running Tenure member.
pub(crate) type Tenure = Process<FrontEnd>;

/// The state of a Tenure member besides its replica.
pub(crate) struct FrontEnd {
    pub(crate) bridge: Bridge,
    /// The puts that wait for a response: for each request id, the number that identifies the key.
    pub(crate) puts: BTreeMap<RequestId, u64>,
    pub(crate) acknowledged: Vec<u64>,
    /// The packets to send at the next tick, each with its receiver.
    pub(crate) outbox: Vec<(u64, Packet)>,
}

/// The simulator workload that routes each replica's messages through a `Bridge`, the translator
/// for etcd's peer protocol.
#[derive(Default)]
pub(crate) struct Bridged {
    /// The messages of etcd's protocol that have arrived since the last tick.
    pub(crate) arrived: Vec<raftpb::Message>,
}

pub(crate) fn id(number: u64) -> NodeId {
    NodeId::new(number).expect("not zero")
}

/// Returns the request of an entry, if it is a transaction.
pub(crate) fn transaction(entry: &raftpb::Entry) -> Option<Request> {
    let request = Request::decode(entry.data.clone()).ok()?;
    (entry.kind == raftpb::NORMAL_ENTRY && request.txn.is_some()).then_some(request)
}

/// Converts a simulated etcd member to Tenure's formats. Returns its state after the entries up to
/// `applied`, and its whole log as Tenure entries.
fn import(etcd: &Etcd, applied: u64, founders: &Configuration) -> (InheritedState, Vec<Entry>) {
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
            // The models execute every transaction, as an old release of etcd may.
            if let Some(mut request) = transaction(entry) {
                request.header.get_or_insert_default().username = "root".into();
                executed.data = request.encode_to_vec().into();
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
            machine: state.machine::<Kv>().clone().into(),
            snapshot,
            removed: Vec::new(),
            origin: id(etcd.id),
        },
        entries,
    )
}

/// Builds a Tenure member's disks from a simulated etcd member that has applied the entries up to
/// `applied`. The new log keeps the last `kept` of the applied entries.
pub(crate) fn take_over(etcd: &Etcd, applied: u64, kept: u64, founders: &Configuration) -> Disks {
    let (state, mut entries) = import(etcd, applied, founders);
    let tail = entries.split_off(applied.saturating_sub(kept).max(1) as usize);
    let hard_state = HardState { current_term: Term(etcd.term), voted_for: NodeId::new(etcd.vote) };
    let mut record = MemberRecord::new(1, id(etcd.id), etcd.id, Configuration::default());
    record.history.initial_state = InitialState::Inherited;
    let disks = Disks::default();
    record.save(&disks.identity).expect("a record");
    let start = entries[entries.len() - 1].id;
    let log = InheritedLog { hard_state, entries: tail };
    write_log(disks.log.clone(), LOG_OPTIONS, start, &log).expect("a log");
    write_state(disks.checkpoints.clone(), state).expect("a checkpoint");
    disks
}

/// Installs an etcd member's database at index `applied` as the state on `disks`.
pub(crate) fn install(disks: &Disks, etcd: &Etcd, applied: u64, founders: &Configuration) {
    write_state(disks.checkpoints.clone(), import(etcd, applied, founders).0)
        .expect("a checkpoint");
}

/// Returns the simulator's settings for a cluster whose messages and fsyncs take about one tick.
pub(crate) fn plan(seed: u64, machines: usize) -> ClusterPlan {
    let mut options =
        tenure_replica::Options { checkpoint_entries: 50, reserve_bytes: 0, ..Default::default() };
    options.raft.election_timeout_us = 300_000;
    options.raft.election_spread_us = 100_000;
    options.raft.heartbeat_interval_us = 50_000;
    let mut plan = ClusterPlan::without_faults(seed, machines, options);
    plan.log = LOG_OPTIONS;
    plan.publish_names = false;
    plan.disks.mean_sync_us = TICK_US;
    plan.network.min_delay_us = TICK_US;
    plan.network.mean_extra_delay_us = 0;
    plan.network.mean_tail_us = 70 * TICK_US;
    plan.network.bandwidth_bytes_per_s = u64::MAX;
    plan.network.in_order = false;
    plan.network.notice_ppm = 0;
    plan
}

pub(crate) fn transport(outbox: &mut Vec<(u64, Packet)>) -> impl FnMut(raftpb::Message) -> bool {
    |message| {
        outbox.push((message.to, Packet::Etcd(message)));
        true
    }
}

impl Workload for Bridged {
    type FrontEnd = FrontEnd;
    type Event = raftpb::Message;
    type Activity<'a> = Infallible;

    const IS_SCRIPTED: bool = true;

    fn start(&mut self, launch: Launch, _: &mut Random) -> Result<Tenure, RecoveryError> {
        let (replica, workers) = launch.recover(Kv::default().into())?;
        let options = bridge::Options {
            rules: Rules::default(),
            max_leaderless_us: 4_000_000,
            skips_v2_keys: false,
        };
        let front_end = FrontEnd {
            bridge: Bridge::new(options, &replica),
            puts: BTreeMap::new(),
            acknowledged: Vec::new(),
            outbox: Vec::new(),
        };
        Ok(Process::new(replica, workers, front_end))
    }

    fn on_event(cluster: &mut Cluster<Self>, message: raftpb::Message) {
        cluster.workload.arrived.push(message);
    }

    fn on_reply(
        cluster: &mut Cluster<Self>,
        member: usize,
        request: RequestId,
        reply: AnyReply,
        _: Index,
    ) {
        let FrontEnd { puts, acknowledged, .. } = &mut cluster.process(member).front_end;
        if let Reply::Write(Ok(_)) = reply {
            acknowledged.extend(puts.remove(&request));
        }
    }

    fn observe(&mut self, _: u64, _: &History, seen: &Observation<'_, Infallible>) {
        match seen {
            Observation::Settled { member, .. } => {
                assert_eq!(member.replica.halt(), None, "no member stops");
            }
            Observation::Stopped { .. } => panic!("{seen}"),
            _ => {}
        }
    }

    fn route(cluster: &mut Cluster<Self>, member: usize, to: NodeId, message: PeerMessage) {
        let now = cluster.members[member].clock.time_at(cluster.now_us);
        let Tenure { replica, front_end, .. } = cluster.process(member);
        let FrontEnd { bridge, outbox, .. } = front_end;
        let own = bridge.on_send(now, replica, to, message, &mut transport(outbox));
        outbox.extend(own.map(|message| (to.as_u64(), Packet::Tenure(message))));
    }
}
