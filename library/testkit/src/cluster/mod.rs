//! One simulated run: the members, the network, clients and faults, all driven by one event queue.

mod jobs;
mod requests;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use tenure_disk::Crash;
use tenure_raft::{Configuration, Learner, NodeId, Time};
use tenure_replica::{FeatureLevel, MemberChange, Options, PeerMessage};

use self::jobs::Work;
use self::requests::SessionCommand;
use crate::checker::Checker;
use crate::member::{Either, Host, Process, either};
use crate::reference::{Subject, Testable, View};
use crate::report::{Report, Violation};
use tenure_sim_cluster::Queue;
use tenure_sim_cluster::Random;

const TICK_US: u64 = 5_000;
const ELECTION_TIMEOUT_US: u64 = 100_000;
/// The duration of the phase in which faults are injected.
const FAULTS_US: u64 = 5_000_000;
/// The time that the cluster has to recover after the faults end.
const RECOVERY_US: u64 = 30_000_000;
/// The mean time between two client requests.
const REQUEST_US: u64 = 10_000;
/// The mean time between two faults.
const FAULT_US: u64 = 300_000;
/// The end of the phase in which members are upgraded and rolled back at random. Afterwards, all
/// members are upgraded.
const ROLLBACKS_US: u64 = FAULTS_US / 2;

enum Event {
    Tick,
    Request,
    Fault,
    Heal,
    Boot(NodeId),
    /// Restarts the member with this id on the new release, and schedules the same for the next
    /// lower id.
    Upgrade(u64),
    Message {
        from: NodeId,
        to: NodeId,
        message: PeerMessage,
    },
    /// The completion of a worker's job. The number is the member's crash count when the job began;
    /// the event is ignored if the member has crashed since.
    Worker(NodeId, u64, Work),
}

pub(crate) struct Cluster<'a, Old: Testable, New: Testable> {
    checker: Checker<'a, Old, New>,
    random: Random,
    options: Options,
    now: Time,
    queue: Queue<Event>,
    hosts: BTreeMap<NodeId, Host<Old, New>>,
    /// The commands that were proposed in a session, and so may be retried.
    session_commands: Vec<SessionCommand>,
    /// The members on one side of the current partition; empty if there is no partition.
    isolated: BTreeSet<NodeId>,
    loss_ppm: u32,
    report: Report,
    /// Whether a read that began after the faults has succeeded.
    has_recovered: bool,
}

impl<'a, Old: Testable, New: Testable> Cluster<'a, Old, New> {
    pub(crate) fn new(old: Option<&'a Subject<Old>>, new: &'a Subject<New>, seed: u64) -> Self {
        let mut random = Random::new(seed).split();
        let first =
            Configuration::from_voters((1..=random.pick(&[3, 3, 5])).filter_map(NodeId::new));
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
            session_commands: Vec::new(),
            options,
            now: Time(0),
            queue: Queue::default(),
            hosts: first.members().map(|id| (id, Host::new(first.clone()))).collect(),
            checker: Checker::new(old, new, first),
            isolated: BTreeSet::new(),
            loss_ppm: random.pick(&[0, 10_000, 100_000]),
            random,
            report: Report::default(),
            has_recovered: false,
        }
    }

    /// Runs the simulation until the cluster has recovered from the faults. Returns the statistics
    /// of the run, and the final state in comparable form.
    pub(crate) fn run(mut self) -> Result<(Report, Box<dyn View>), Violation> {
        let boots = self.hosts.keys().copied().map(Event::Boot);
        boots
            .chain([Event::Tick, Event::Request, Event::Fault])
            .for_each(|event| self.queue.add(0, event));
        if self.checker.old.is_some() {
            self.queue.add(ROLLBACKS_US, Event::Upgrade(u64::MAX));
        }
        while !self.is_settled() {
            let (at_us, event) = self.queue.pop().expect("ticks never end");
            self.now = Time(at_us);
            if at_us > FAULTS_US + RECOVERY_US {
                let entry = self.checker.new.describe(self.checker.commit_index());
                return Err(if self.checker.new.is_timer_due() {
                    Violation::Timer { entry }
                } else {
                    Violation::Stuck
                });
            }
            self.on_event(event)?;
        }
        Ok((self.report, self.checker.finish()?))
    }

    fn is_faulty(&self) -> bool {
        self.now.0 < FAULTS_US
    }

    /// Whether the run may end: the cluster has recovered and reached the new feature level, no
    /// timer is overdue, and all members have applied every committed entry.
    fn is_settled(&self) -> bool {
        let compared = |id| {
            self.hosts[&id].process.as_ref().and_then(|it| either!(it, process => process.compared))
        };
        self.has_recovered
            && self.checker.new.feature_level() == New::FEATURE_LEVEL
            && !self.checker.new.is_timer_due()
            && self
                .checker
                .configuration
                .members()
                .all(|id| compared(id) == Some(self.checker.commit_index()))
    }

    fn schedule(&mut self, mean_us: u64, event: Event) {
        self.queue.add(self.now.0 + self.random.exponential(mean_us), event);
    }

    fn on_event(&mut self, event: Event) -> Result<(), Violation> {
        let now = self.now;
        match event {
            Event::Tick => {
                self.queue.add(now.0 + TICK_US, Event::Tick);
                for id in self.hosts.keys().copied().collect::<Vec<_>>() {
                    if let Some(process) = self.process(id)
                        && either!(&process, it => it.started.replica.next_deadline()) <= now
                    {
                        either!(process, it => it.started.replica.on_time(now));
                        self.drain(id)?;
                    }
                }
            }
            Event::Request => self.request()?,
            Event::Fault if self.is_faulty() => self.fault()?,
            Event::Fault | Event::Heal => self.isolated.clear(),
            Event::Boot(id) => self.boot(id)?,
            // Start with the newest host, which may be about to become a member.
            Event::Upgrade(number) => {
                if let Some(id) = NodeId::new(number.min(self.hosts.len() as u64)) {
                    self.crash(id, Crash::Process);
                    self.schedule(2 * ELECTION_TIMEOUT_US, Event::Upgrade(id.as_u64() - 1));
                }
            }
            Event::Message { from, to, message } => {
                if let Some(process) = self.process(to) {
                    either!(process, it => it.started.replica.on_peer(now, from, message));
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

    fn boot(&mut self, id: NodeId) -> Result<(), Violation> {
        let mut options = self.options.clone();
        let seed = self.random.next_u64();
        let old = if self.now.0 < ROLLBACKS_US { self.checker.old.as_ref() } else { None };
        if old.is_some() {
            options.feature_level = FeatureLevel(Old::FEATURE_LEVEL);
        }
        // The old release bootstraps the cluster. After that, four restarts in five switch to the
        // other release.
        let wants_old =
            |random: &mut Random| (random.below(5) == 0) == (self.hosts[&id].was_old == Some(true));
        let runs_old =
            old.is_some() && (!self.checker.new.has_feature_level() || wants_old(&mut self.random));
        let old = if runs_old { old } else { None };
        let host = self.hosts.get_mut(&id).expect("hosts stay");
        let process = match old {
            Some(old) => {
                host.boot(id, (old.subject.new)(), options, seed, self.now).map(Either::Old)
            }
            None => host
                .boot(id, (self.checker.new.subject.new)(), options, seed, self.now)
                .map(Either::New),
        };
        host.process = Some(process.map_err(stopped(id))?);
        match (host.was_old.replace(old.is_some()), old) {
            (Some(true), None) => self.report.upgrades += 1,
            (Some(false), Some(_)) => self.report.rollbacks += 1,
            _ => {}
        }
        self.drain(id)
    }

    fn process(&mut self, id: NodeId) -> Option<&mut Either<Process<Old>, Process<New>>> {
        self.hosts.get_mut(&id)?.process.as_mut()
    }

    fn any_member(&mut self) -> NodeId {
        self.random.pick(&self.checker.configuration.members().collect::<Vec<_>>())
    }

    fn fault(&mut self) -> Result<(), Violation> {
        self.schedule(FAULT_US, Event::Fault);
        let id = self.any_member();
        let other = self.any_member();
        let now = self.now;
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
                let change =
                    if is_small { self.add_host() } else { MemberChange::Remove { id: other } };
                if let Some(process) = self.process(id) {
                    either!(process, it => {
                        it.started.replica.change_members(now, change, false, None)
                    });
                }
            }
        }
        self.drain(id)
    }

    fn add_host(&mut self) -> MemberChange {
        let id = NodeId::new(self.hosts.len() as u64 + 1).expect("not zero");
        self.hosts.insert(id, Host::new(Configuration::default()));
        self.schedule(ELECTION_TIMEOUT_US, Event::Boot(id));
        MemberChange::Add {
            id,
            peer_urls: vec![id.to_string()],
            learner: Learner::Joins { votes: 1 },
        }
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
}

fn stopped<E: Display>(id: NodeId) -> impl Fn(E) -> Violation {
    move |error| Violation::Stopped(format!("member {} fails: {error}", id.as_u64()))
}
