//! One run: members, a network, clients and faults, driven by one event queue.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{Debug, Display};

use tenure_disk::Crash;
use tenure_raft::{Configuration, Event as RaftEvent, Index, Learner, NodeId, Time};
use tenure_replica::identity::{Hello, Verdict};
use tenure_replica::{
    ApplyJob, Codec, Failure, Job, LogJob, MemberChange, Options, PeerMessage, Reply, RequestId, StateMachine,
};

use crate::checker::{Checker, Subject, Violation};
use crate::member::{Host, Pending, Process};
use crate::queue::Queue;
use crate::random::{CERTAIN_PPM, Random};

const TICK_US: u64 = 5_000;
const ELECTION_TIMEOUT_US: u64 = 100_000;
/// How long faults happen, and how long the cluster then has to recover.
const FAULTS_US: u64 = 5_000_000;
const RECOVERY_US: u64 = 30_000_000;
/// The mean times between two requests, and between two faults.
const REQUEST_US: u64 = 10_000;
const FAULT_US: u64 = 300_000;

/// What has happened in one or more runs.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Report {
    /// Proposals that returned an output.
    pub outputs: u64,
    /// Linearizable reads.
    pub reads: u64,
    /// Processes that crashed.
    pub crashes: u64,
    /// Machines that lost power.
    pub power_losses: u64,
    /// Network partitions.
    pub partitions: u64,
    /// Members that were added or removed.
    pub membership_changes: u64,
    /// Snapshots that a follower received and installed.
    pub snapshots_installed: u64,
}

impl Report {
    pub(crate) fn add(&mut self, other: &Report) {
        self.outputs += other.outputs;
        self.reads += other.reads;
        self.crashes += other.crashes;
        self.power_losses += other.power_losses;
        self.partitions += other.partitions;
        self.membership_changes += other.membership_changes;
        self.snapshots_installed += other.snapshots_installed;
    }
}

enum Event<M> {
    Tick,
    Request,
    Fault,
    Heal,
    Boot(NodeId),
    Message {
        from: NodeId,
        to: NodeId,
        message: PeerMessage,
    },
    /// A worker is done, if the member has still crashed this often.
    Worker(NodeId, u64, Work<M>),
}

enum Work<M> {
    Log,
    Checkpoint,
    Apply(ApplyJob<M>),
}

pub(crate) struct Cluster<'a, M: StateMachine, V> {
    subject: &'a Subject<M, V>,
    checker: Checker<'a, M, V>,
    random: Random,
    options: Options,
    now: Time,
    queue: Queue<Event<M>>,
    hosts: BTreeMap<NodeId, Host<M>>,
    /// One side of a partition.
    isolated: BTreeSet<NodeId>,
    loss_ppm: u32,
    report: Report,
    /// Whether a read that began after the faults has succeeded.
    has_recovered: bool,
}

impl<'a, M: StateMachine<Output: PartialEq + Debug>, V: PartialEq + Debug> Cluster<'a, M, V> {
    pub(crate) fn new(subject: &'a Subject<M, V>, seed: u64) -> Self {
        let mut random = Random::new(seed).split();
        let first = Configuration::of_voters((1..=random.pick(&[3, 3, 5])).filter_map(NodeId::new));
        let mut options = Options::default();
        (options.raft.election_timeout_us, options.raft.election_spread_us) =
            (ELECTION_TIMEOUT_US, ELECTION_TIMEOUT_US);
        options.raft.heartbeat_interval_us = ELECTION_TIMEOUT_US / 5;
        options.raft.snapshot_chunk_bytes = random.pick(&[4 << 10, 1 << 20]);
        options.request_timeout_us = 7 * ELECTION_TIMEOUT_US;
        (options.read_retry_us, options.forward_repeat_us) =
            (ELECTION_TIMEOUT_US / 2, ELECTION_TIMEOUT_US / 2);
        (options.checkpoint_entries, options.catch_up_entries) =
            (random.pick(&[5, 20, 100]), random.pick(&[0, 10]));
        (options.compare_entries, options.reserve_bytes) = (32, 0);
        Cluster {
            subject,
            options,
            now: Time(0),
            queue: Queue::default(),
            hosts: first.members().map(|id| (id, Host::new(first.clone()))).collect(),
            checker: Checker::new(subject, first),
            isolated: BTreeSet::new(),
            loss_ppm: random.pick(&[0, 10_000, 100_000]),
            random,
            report: Report::default(),
            has_recovered: false,
        }
    }

    /// Returns what has happened, and the last state.
    pub(crate) fn run(mut self) -> Result<(Report, V), Violation> {
        let boots = self.hosts.keys().copied().map(Event::Boot);
        boots.chain([Event::Tick, Event::Request, Event::Fault]).for_each(|event| self.queue.add(0, event));
        while !self.is_settled() {
            let (at_us, event) = self.queue.pop().expect("ticks never end");
            self.now = Time(at_us);
            if at_us > FAULTS_US + RECOVERY_US {
                return Err(Violation::Stuck);
            }
            self.on_event(event)?;
        }
        Ok((self.report, self.checker.finish()?))
    }

    fn is_faulty(&self) -> bool {
        self.now.0 < FAULTS_US
    }

    /// Whether all members have applied all that is committed, after the faults.
    fn is_settled(&self) -> bool {
        let is_current = |process: &Process<M>| process.compared == Some(self.checker.commit_index());
        self.has_recovered
            && self
                .checker
                .configuration
                .members()
                .all(|id| self.hosts[&id].process.as_ref().is_some_and(is_current))
    }

    fn schedule(&mut self, mean_us: u64, event: Event<M>) {
        self.queue.add(self.now.0 + self.random.exponential(mean_us), event);
    }

    fn on_event(&mut self, event: Event<M>) -> Result<(), Violation> {
        let now = self.now;
        match event {
            Event::Tick => {
                self.queue.add(now.0 + TICK_US, Event::Tick);
                for id in self.hosts.keys().copied().collect::<Vec<_>>() {
                    if let Some(process) =
                        self.process(id).filter(|it| it.started.replica.next_deadline() <= now)
                    {
                        process.started.replica.on_time(now);
                        self.drain(id)?;
                    }
                }
            }
            Event::Request => self.request()?,
            Event::Fault if self.is_faulty() => self.fault()?,
            Event::Fault | Event::Heal => self.isolated.clear(),
            Event::Boot(id) => {
                let host = self.hosts.get_mut(&id).expect("hosts stay");
                host.boot(id, (self.subject.new)(), self.options.clone(), self.random.next_u64(), now)
                    .map_err(stopped(id))?;
                self.drain(id)?;
            }
            Event::Message { from, to, message } => {
                if let Some(process) = self.process(to) {
                    process.started.replica.on_peer(now, from, message);
                    self.drain(to)?;
                }
            }
            Event::Worker(id, crashes, work) if self.hosts[&id].crashes == crashes => {
                self.on_work(id, work)?;
            }
            Event::Worker(..) => {}
        }
        Ok(())
    }

    fn process(&mut self, id: NodeId) -> Option<&mut Process<M>> {
        self.hosts.get_mut(&id)?.process.as_mut()
    }

    fn any_member(&mut self) -> NodeId {
        self.random.pick(&self.checker.configuration.members().collect::<Vec<_>>())
    }

    /// A client proposes or reads at any member.
    fn request(&mut self) -> Result<(), Violation> {
        self.schedule(REQUEST_US, Event::Request);
        let (id, now) = (self.any_member(), self.now);
        let is_write = self.is_faulty() && self.random.chance(CERTAIN_PPM / 4 * 3);
        let command = is_write.then(|| (self.subject.generate)(&mut self.random, self.checker.machine()));
        let mut pending = Pending { floor: self.checker.acknowledged, command: Vec::new() };
        let Some(process) = self.hosts.get_mut(&id).and_then(|host| host.process.as_mut()) else {
            return Ok(());
        };
        let request = if let Some(command) = command {
            command.encode(&mut pending.command).map_err(stopped(id))?;
            self.checker.count(pending.command.clone(), 1);
            process.started.replica.propose(now, &command)
        } else {
            process.started.replica.read(now)
        };
        process.requests.insert(request, pending);
        self.drain(id)
    }

    fn fault(&mut self) -> Result<(), Violation> {
        self.schedule(FAULT_US, Event::Fault);
        let (id, other, now) = (self.any_member(), self.any_member(), self.now);
        let is_small = self.checker.configuration.members().count() <= 3;
        match self.random.below(8) {
            0 | 1 => self.crash(id, Crash::Process),
            2 => self.crash(id, Crash::Power),
            3 => self
                .hosts
                .keys()
                .copied()
                .collect::<Vec<_>>()
                .into_iter()
                .for_each(|id| self.crash(id, Crash::Power)),
            4 | 5 => {
                self.report.partitions += 1;
                self.isolated = [id, other].into();
                self.schedule(4 * ELECTION_TIMEOUT_US, Event::Heal);
            }
            _ => {
                let change = if is_small { self.add_host() } else { MemberChange::Remove { id: other } };
                if let Some(process) = self.process(id) {
                    process.started.replica.change_members(now, change, false, None);
                }
            }
        }
        self.drain(id)
    }

    fn add_host(&mut self) -> MemberChange {
        let id = NodeId::new(self.hosts.len() as u64 + 1).expect("not zero");
        self.hosts.insert(id, Host::new(Configuration::default()));
        self.schedule(ELECTION_TIMEOUT_US, Event::Boot(id));
        MemberChange::Add { id, peer_urls: vec![id.to_string()], learner: Learner::Joins { votes: 1 } }
    }

    fn crash(&mut self, id: NodeId, crash: Crash) {
        if let Some(host) = self.hosts.get_mut(&id).filter(|host| host.process.is_some()) {
            host.crash(crash, &mut self.random);
            *(if crash == Crash::Power {
                &mut self.report.power_losses
            } else {
                &mut self.report.crashes
            }) += 1;
            self.schedule(3 * ELECTION_TIMEOUT_US, Event::Boot(id));
        }
    }

    /// Does the jobs of a member, and compares its state.
    fn drain(&mut self, id: NodeId) -> Result<(), Violation> {
        while let Some(process) = self.hosts.get_mut(&id).and_then(|host| host.process.as_mut()) {
            let job = process.started.replica.poll_job();
            if let Some(Job::Log(LogJob::Write { entries, .. })) = &job {
                self.checker.on_written(entries);
            }
            let replica = &process.started.replica;
            let applied = replica.node().log().last_applied();
            self.checker.follow(replica.node().log())?;
            if let Some(machine) = replica.machine().filter(|_| process.compared != Some(applied)) {
                self.checker.check_state(id, applied, machine)?;
                process.compared = Some(applied);
            }
            replica.halt().map_or(Ok(()), Err).map_err(stopped(id))?;
            match job {
                Some(job) => self.on_job(id, job)?,
                None => return self.begin_log_job(id),
            }
        }
        Ok(())
    }

    fn on_job(&mut self, id: NodeId, job: Job<M>) -> Result<(), Violation> {
        let crashes = self.hosts[&id].crashes;
        let process = self.process(id).expect("a running member has jobs");
        match job {
            Job::Send { to, message } => self.send(id, to, &message),
            Job::Log(job) => process.log_jobs.push_back(job),
            Job::Checkpoint(job) => {
                process.checkpoint_jobs.push_back(job);
                self.schedule(5_000, Event::Worker(id, crashes, Work::Checkpoint));
            }
            Job::Apply(job) => self.schedule(2_000, Event::Worker(id, crashes, Work::Apply(job))),
            Job::Reply { request, reply, index } => return self.on_reply(id, request, reply, index),
            Job::Event(RaftEvent::SnapshotInstalled { .. }) => self.report.snapshots_installed += 1,
            Job::SaveRecord(record) => {
                self.hosts.get_mut(&id).expect("hosts stay").save(&record).map_err(stopped(id))?;
            }
            Job::Event(_) | Job::Discard(_) | Job::Notice(_) => {}
        }
        Ok(())
    }

    /// Runs the handshake if `from` is not connected to the current process of `to`. None if it fails, or `to` is down.
    fn connect(&mut self, from: NodeId, to: NodeId) -> Option<()> {
        let crashes = self.hosts.get(&to)?.crashes;
        if self.process(from)?.connections.get(&to) == Some(&crashes) {
            return Some(());
        }
        // A removed member runs on here, as a server does until it is told.
        let hello =
            |process: &mut Process<M>, to| Hello { is_removed: false, ..process.started.replica.hello(to) };
        let (own, peers) = (hello(self.process(from)?, to), hello(self.process(to)?, from));
        let verdicts = [
            self.process(to)?.started.replica.on_hello(&own),
            self.process(from)?.started.replica.on_hello(&peers),
        ];
        let process = self.process(from).filter(|_| verdicts == [Verdict::Accept, Verdict::Accept])?;
        process.started.replica.on_connected(&peers);
        process.connections.insert(to, crashes);
        Some(())
    }

    fn send(&mut self, from: NodeId, to: NodeId, message: &PeerMessage) {
        let loss_ppm = if self.is_faulty() { self.loss_ppm } else { 0 };
        if self.isolated.contains(&from) == self.isolated.contains(&to)
            && !self.random.chance(loss_ppm)
            && self.connect(from, to).is_some()
        {
            for _ in 0..=u8::from(self.random.chance(loss_ppm)) {
                self.schedule(1_000, Event::Message { from, to, message: message.clone() });
            }
        }
    }

    fn on_reply(
        &mut self,
        id: NodeId,
        request: RequestId,
        reply: Reply<M::Output>,
        index: Index,
    ) -> Result<(), Violation> {
        let pending = self.process(id).and_then(|process| process.requests.remove(&request));
        match (reply, pending) {
            (Reply::Write(Ok(output)), Some(Pending { floor, command })) => {
                self.report.outputs += 1;
                self.checker.on_output(id, floor, index, &command, output)?;
            }
            (Reply::Write(Err(failure @ Failure::Undecodable)), _) => return Err(stopped(id)(failure)),
            (Reply::Write(Err(failure)), Some(pending)) if failure.is_certainly_not_done() => {
                self.checker.count(pending.command, -1);
            }
            (Reply::Read(Ok(())), Some(Pending { floor, .. })) => {
                self.report.reads += 1;
                self.has_recovered = self.now.0 > FAULTS_US + self.options.request_timeout_us;
                self.checker.on_read(floor, index)?;
            }
            (Reply::Change(Ok(_)), _) => self.report.membership_changes += 1,
            _ => {}
        }
        Ok(())
    }

    /// A write reaches the page cache now, and is synced later: a crash may come in between.
    fn begin_log_job(&mut self, id: NodeId) -> Result<(), Violation> {
        let crashes = self.hosts[&id].crashes;
        if let Some(process) = self.process(id).filter(|process| process.log_running.is_none())
            && let Some(job) = process.log_jobs.pop_front()
        {
            process.log_running = process.started.log.begin(job).map_err(stopped(id))?;
            self.schedule(2_000, Event::Worker(id, crashes, Work::Log));
        }
        Ok(())
    }

    fn on_work(&mut self, id: NodeId, work: Work<M>) -> Result<(), Violation> {
        let now = self.now;
        let Process { started, log_running, checkpoint_jobs, .. } =
            self.process(id).expect("it has not crashed");
        match work {
            Work::Log => {
                let done = started
                    .log
                    .finish(log_running.take().expect("the disk has space"))
                    .map_err(stopped(id))?;
                started.replica.on_log_done(now, done);
            }
            Work::Checkpoint => {
                let job = checkpoint_jobs.pop_front().expect("each has its event");
                let outcome = started.checkpoints.run(job).map_err(stopped(id))?;
                started.replica.on_checkpoint_done(now, outcome);
            }
            Work::Apply(job) => started.replica.on_apply_done(now, job.run()),
        }
        self.drain(id)
    }
}

fn stopped<E: Display>(id: NodeId) -> impl Fn(E) -> Violation {
    move |error| Violation::Stopped(format!("member {} fails: {error}", id.as_u64()))
}
