//! A simulated cluster that a test controls step by step. It has no random faults, and its network
//! immediately delivers every message that the test does not drop. Members are numbered from 1.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::error::Error;

use tenure_disk::Disk;
use tenure_kv::{Kv, KvReplica, Proposal, Replica, Written};
use tenure_raft::{Index, NodeId, RoleKind, Time};
use tenure_replica::{
    AnyOutput, MemberChange, MemberInfo, MemberRecord, Options, PeerMessage, RecoveryError,
    RequestId, Start, State, recover,
};
pub(crate) use tenure_sim_cluster::Disks;
use tenure_sim_cluster::history::History;
use tenure_sim_cluster::observation::DiskPart;
use tenure_sim_cluster::observation::{MemberError, Observation};
use tenure_sim_cluster::{AnyReply, ClusterPlan, Launch, Process, Random, Workload, peer_urls};
use tenure_store::{Command, DeleteRangeRequest, PutRequest, RangeRequest};

const MACHINES: usize = 7;

pub(crate) type Reply = tenure_replica::Reply<Written>;
type Replies = BTreeMap<RequestId, Reply>;
type Simulation = tenure_sim_cluster::Cluster<Script>;

/// The network's behaviour: given a sender, a receiver and a message, returns how many copies of
/// the message to deliver.
type Network = Box<dyn FnMut(u64, u64, &PeerMessage) -> usize>;

pub(crate) fn id(number: u64) -> NodeId {
    NodeId::new(number).unwrap()
}

/// The initial peer URLs of member `number`.
pub(crate) fn url(number: u64) -> Vec<String> {
    peer_urls(id(number), 0)
}

/// The simulator's `Workload` for these tests. It starts members with the test's options, applies
/// the test's network rules, and collects the members' responses.
struct Script {
    /// The initial state machine, of which each member gets a clone when it starts.
    machine: Kv,
    options: Options,
    network: Network,
    cut_off: Option<u64>,
}

impl Workload for Script {
    type FrontEnd = Replies;
    type Event = Infallible;
    type Activity<'a> = Infallible;

    const IS_SCRIPTED: bool = true;

    fn start(
        &mut self,
        mut launch: Launch,
        _: &mut Random,
    ) -> Result<Process<Replies>, RecoveryError> {
        launch.start.options = self.options.clone();
        let (replica, workers) = launch.recover(self.machine.clone().into())?;
        Ok(Process::new(replica, workers, Replies::new()))
    }

    fn on_event(_: &mut Simulation, _: Infallible) {}

    fn on_reply(
        simulation: &mut Simulation,
        member: usize,
        request: RequestId,
        reply: AnyReply,
        _: Index,
    ) {
        let replies = &mut simulation.process(member).front_end;
        let earlier = replies.insert(request, reply.map(AnyOutput::downcast::<Kv>));
        assert!(earlier.is_none(), "a request has one response");
    }

    fn observe(&mut self, _: u64, _: &History, seen: &Observation<'_, Infallible>) {
        match seen {
            Observation::Settled { member, .. } => tenure_raft::invariants::check(member.node()),
            // The test runner shows this output only if the test fails.
            Observation::Stopped { .. } => eprintln!("{seen}"),
            _ => {}
        }
    }

    fn route(simulation: &mut Simulation, member: usize, to: NodeId, message: PeerMessage) {
        let Script { network, cut_off, .. } = &mut simulation.workload;
        let from = member as u64 + 1;
        if *cut_off != Some(from) && *cut_off != Some(to.as_u64()) {
            for _ in 0..network(from, to.as_u64(), &message) {
                simulation.send(member, to, message.clone());
            }
        }
    }
}

pub(crate) struct Cluster {
    simulation: Simulation,
    log_options: tenure_wal::Options,
}

impl Cluster {
    pub(crate) fn new(options: Options) -> Cluster {
        Cluster::with_size(3, options)
    }

    pub(crate) fn with_size(size: u64, options: Options) -> Cluster {
        Cluster::with_machine(size, options, machine())
    }

    pub(crate) fn with_machine(size: u64, options: Options, machine: Kv) -> Cluster {
        let mut cluster = Cluster::stopped(size, options);
        cluster.simulation.workload.machine = machine;
        for number in 1..=size {
            cluster.start_member(number, Disks::default()).unwrap();
        }
        cluster
    }

    /// Creates a cluster in which no member runs. Members 1 to `size` form the initial
    /// configuration; a member with a higher number joins the existing cluster.
    pub(crate) fn stopped(size: u64, options: Options) -> Cluster {
        let mut plan = ClusterPlan::without_faults(1, size as usize, options.clone());
        plan.spares = MACHINES - plan.members;
        plan.publish_names = false;
        plan.network.min_delay_us = 0;
        plan.network.mean_extra_delay_us = 0;
        plan.network.bandwidth_bytes_per_s = u64::MAX;
        plan.network.notice_ppm = 0;
        plan.disks.mean_sync_us = 0;
        plan.disks.checkpoint_bytes_per_s = u64::MAX;
        let script =
            Script { machine: machine(), options, network: Box::new(|_, _, _| 1), cut_off: None };
        Cluster { log_options: plan.log, simulation: Simulation::new(plan, |_| script) }
    }

    // ---- Members --------------------------------------------------------------------------------

    /// Sets the options of the members that start from now on.
    pub(crate) fn set_options(&mut self, options: Options) {
        self.simulation.workload.options = options;
    }

    /// Starts member `number` from `disks`. If the member is running, its process is replaced.
    pub(crate) fn start_member(&mut self, number: u64, disks: Disks) -> Result<(), MemberError> {
        self.simulation.members[number as usize - 1].disks = disks;
        self.simulation.try_start(number as usize - 1)
    }

    pub(crate) fn restart(&mut self, number: u64) {
        self.simulation.try_start(number as usize - 1).unwrap();
    }

    pub(crate) fn stop(&mut self, number: u64) {
        self.simulation.stop(number as usize - 1);
    }

    pub(crate) fn stall_log(&mut self, number: u64, lasts_us: u64) {
        self.simulation.stall(number as usize - 1, DiskPart::Log, lasts_us);
    }

    pub(crate) fn stop_all(&mut self) {
        (0..MACHINES).for_each(|member| self.simulation.stop(member));
    }

    /// Makes the stopped member that owns `disks` the only member of its cluster, as
    /// `--force-new-cluster` does.
    pub(crate) fn force_new_cluster(&self, disks: &Disks) -> Result<(), Box<dyn Error>> {
        let record = MemberRecord::load(&disks.identity)?.ok_or("it has never run")?;
        let options = self.simulation.workload.options.clone();
        let start = Start { record, options, log_options: self.log_options, seed: 1 };
        let mut state = State::new(machine(), Index(0));
        recover(&start, &mut state, disks.log.clone(), disks.checkpoints.clone())?
            .force_new_cluster(&start, state, None)?
            .write()?;
        Ok(())
    }

    pub(crate) fn is_running(&self, number: u64) -> bool {
        self.simulation.members[number as usize - 1].process.is_some()
    }

    /// The numbers of the running members.
    pub(crate) fn running(&self) -> Vec<u64> {
        (1..=MACHINES as u64).filter(|&number| self.is_running(number)).collect()
    }

    /// The replicas of the running members.
    pub(crate) fn replicas(&self) -> impl Iterator<Item = &Replica> {
        self.running().into_iter().map(|number| self.replica(number))
    }

    fn process(&self, number: u64) -> &Process<Replies> {
        self.simulation.members[number as usize - 1].process.as_ref().expect("the member runs")
    }

    pub(crate) fn replica(&self, number: u64) -> &Replica {
        &self.process(number).replica
    }

    /// Returns the replica of member `number`, so that a test can call it directly. The simulator
    /// performs the resulting I/O at the next tick.
    pub(crate) fn replica_mut(&mut self, number: u64) -> &mut Replica {
        self.simulation.wake_later(number as usize - 1);
        &mut self.simulation.process(number as usize - 1).replica
    }

    pub(crate) fn disks(&self, number: u64) -> &Disks {
        &self.simulation.members[number as usize - 1].disks
    }

    /// The responses of member `number` that no test has awaited yet.
    pub(crate) fn replies(&self, number: u64) -> &Replies {
        &self.process(number).front_end
    }

    // ---- Time and the network -------------------------------------------------------------------

    pub(crate) fn now(&self) -> Time {
        Time(self.simulation.now_us)
    }

    /// Runs the simulation for `duration_us` microseconds.
    pub(crate) fn run_for(&mut self, duration_us: u64) {
        let until_us = self.simulation.now_us + duration_us;
        while self.simulation.step(until_us) {}
    }

    /// Runs the simulation for one millisecond.
    pub(crate) fn tick(&mut self) {
        self.run_for(1_000);
    }

    /// Sets the function that decides how many copies of each message are delivered.
    pub(crate) fn set_network(
        &mut self,
        network: impl FnMut(u64, u64, &PeerMessage) -> usize + 'static,
    ) {
        self.simulation.workload.network = Box::new(network);
    }

    /// Partitions one member from all others, in place of any earlier partition.
    pub(crate) fn cut_off(&mut self, number: u64) {
        self.simulation.workload.cut_off = Some(number);
    }

    /// Ends the partition.
    pub(crate) fn heal(&mut self) {
        self.simulation.workload.cut_off = None;
    }

    /// Partitions a follower, and runs for three election timeouts so that the leader considers the
    /// follower unreachable.
    pub(crate) fn cut_off_for_long(&mut self, number: u64) {
        self.cut_off(number);
        self.run_for(3 * self.simulation.workload.options.raft.election_timeout_us + 1_000);
    }

    pub(crate) fn deliver(&mut self, from: u64, to: u64, message: PeerMessage) {
        let now = self.now();
        self.replica_mut(to).on_peer(now, id(from), message);
    }

    pub(crate) fn run_until(&mut self, what: &str, condition: impl Fn(&Cluster) -> bool) {
        for _ in 0..20_000 {
            if condition(self) {
                return;
            }
            self.tick();
        }
        panic!("not within 20 seconds: {what}");
    }

    /// The running members that are not partitioned.
    fn connected(&self) -> impl Iterator<Item = u64> {
        self.running()
            .into_iter()
            .filter(|&number| Some(number) != self.simulation.workload.cut_off)
    }

    pub(crate) fn leader(&self) -> Option<u64> {
        self.connected().find(|&number| self.replica(number).node().role() == RoleKind::Leader)
    }

    /// Runs until all reachable members know the leader, and returns the leader's number.
    pub(crate) fn await_leader(&mut self) -> u64 {
        self.run_until("a leader", |cluster| {
            let leader = cluster.leader().map(id);
            let follows = |number| cluster.replica(number).node().leader_id() == leader;
            leader.is_some() && cluster.connected().all(follows)
        });
        self.leader().unwrap()
    }

    // ---- Requests -------------------------------------------------------------------------------

    pub(crate) fn put(&mut self, at: u64, key: &str, value: &str) -> RequestId {
        let request = PutRequest {
            key: key.to_owned().into(),
            value: value.to_owned().into(),
            ..PutRequest::default()
        };
        self.write(at, &Command::put(request))
    }

    pub(crate) fn delete(&mut self, at: u64, key: &str) -> RequestId {
        let request =
            DeleteRangeRequest { key: key.to_owned().into(), ..DeleteRangeRequest::default() };
        self.write(at, &Command::delete_range(request))
    }

    /// Proposes, at member `at`, a compaction of the store's whole MVCC history.
    pub(crate) fn compact(&mut self, at: u64) -> RequestId {
        let revision = self.replica(at).store().revision();
        self.write(at, &Command::compact(revision))
    }

    pub(crate) fn write(&mut self, at: u64, command: &Command) -> RequestId {
        let now = self.now();
        self.replica_mut(at).propose::<Kv>(now, &Proposal(command.clone()))
    }

    pub(crate) fn change_members(
        &mut self,
        at: u64,
        change: MemberChange,
        force: bool,
    ) -> RequestId {
        let now = self.now();
        self.replica_mut(at).change_members(now, change, force, None)
    }

    /// Returns the information about member `of` in the applied configuration of member `at`.
    pub(crate) fn info(&self, at: u64, of: u64) -> MemberInfo {
        MemberInfo::from_configuration(self.replica(at).applied_configuration(), id(of))
    }

    pub(crate) fn await_reply(&mut self, at: u64, request: RequestId) -> Reply {
        self.run_until("a reply", |cluster| cluster.replies(at).contains_key(&request));
        self.simulation.process(at as usize - 1).front_end.remove(&request).unwrap()
    }

    /// Reads `key` linearizably at member `at`, and returns its value and version.
    pub(crate) fn get_versioned(&mut self, at: u64, key: &str) -> Option<(String, i64)> {
        let now = self.now();
        let request = self.replica_mut(at).read(now);
        assert!(matches!(self.await_reply(at, request), Reply::Read(Ok(()))));
        let state = self.replica(at).store().snapshot();
        let range = RangeRequest { key: key.to_owned().into(), ..RangeRequest::default() };
        let response = state.range(&range).unwrap();
        response.kvs.first().map(|pair| {
            (String::from_utf8(pair.value.read().unwrap().to_vec()).unwrap(), pair.version)
        })
    }

    pub(crate) fn get(&mut self, at: u64, key: &str) -> Option<String> {
        self.get_versioned(at, key).map(|(value, _)| value)
    }

    /// The number of checkpoint segments on the disk of member `number`.
    pub(crate) fn segment_count(&self, number: u64) -> usize {
        let names = self.disks(number).checkpoints.list().unwrap();
        names.iter().filter(|name| name.ends_with(".segment")).count()
    }

    pub(crate) fn assert_equal_states(&mut self) {
        self.run_until("all have applied the same", |cluster| {
            let applied: Vec<u64> =
                cluster.replicas().map(|replica| replica.store().applied_index()).collect();
            applied.iter().all(|&index| index == applied[0])
        });
        let hashes: Vec<_> = self.replicas().map(|replica| replica.store().state_hash()).collect();
        assert!(
            hashes.iter().all(|&hash| hash == hashes[0]),
            "equal states at an equal index: {hashes:?}"
        );
    }
}

/// Creates a state machine without value compression, so that tests can fill a disk with repetitive
/// values.
pub(crate) fn machine() -> Kv {
    Kv::default().with_values(tenure_kv::ValueOptions { compress: false, ..Default::default() })
}
