//! One simulated run: a calm start, a phase of faults, and the recovery.
//!
//! This module is not generic, so the simulated cluster is compiled once for all state machines.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;

use tenure_disk::Crash;
use tenure_raft::{Event as RaftEvent, Index, NodeId};
use tenure_replica::{CheckpointDone, RecoveryError, RequestId};
use tenure_sim_cluster::history::History;
use tenure_sim_cluster::observation::{Fault, Observation};
use tenure_sim_cluster::{AnyReply, CheckpointTask, Cluster, Launch, Process, Random, Workload};

use crate::clients::{Application, FrontEnd};
use crate::plan::{self, ELECTION_TIMEOUT_US, REQUEST_TIMEOUT_US};
use crate::report::{Violation, stopped};

/// The time at which the faults begin. By then the cluster has applied some commands.
const FAULTS_BEGIN_US: u64 = 500_000;
/// The end of the phase in which members are upgraded and rolled back at random. Afterwards, all
/// members are upgraded.
const ROLLBACKS_END_US: u64 = 2_500_000;
const FAULTS_END_US: u64 = 5_000_000;
/// The time by which the cluster must have recovered from the faults.
const DEADLINE_US: u64 = FAULTS_END_US + 30_000_000;
/// The mean time between two client requests.
const REQUEST_INTERVAL_US: u64 = 10_000;

enum Event {
    Request,
    /// Ends the random rollbacks, and begins to upgrade all machines.
    EndRollbacks,
    /// Restarts this machine on the new release, and schedules the same for the next machine.
    Upgrade(usize),
}

/// The simulated cluster's `Workload`: sends client requests to the state machine under test, and
/// records the first failed check.
struct Driver<'a> {
    application: &'a mut dyn Application,
    random: Random,
    violation: Option<Violation>,
    /// Whether a member that restarts may run the old release, or the old library.
    may_roll_back: bool,
    /// For each member, the number of injected disk errors that have not stopped it yet.
    disk_errors: BTreeMap<NodeId, u64>,
    /// The members whose disks are full.
    full_disks: BTreeSet<NodeId>,
    /// The checkpoints that consist of several files, by their last index and their member.
    incremental: BTreeSet<(Index, NodeId)>,
    /// The last index of each member's newest checkpoint.
    checkpoints: BTreeMap<NodeId, Index>,
}

/// Runs the simulation for one seed, until the cluster has recovered from the injected faults or a
/// check fails.
pub(crate) fn run(
    application: &mut dyn Application,
    seed: u64,
    is_upgrade: bool,
) -> Result<(), Violation> {
    let mut cluster = Cluster::new(plan::draw(seed, is_upgrade), |random| Driver {
        application,
        random,
        violation: None,
        may_roll_back: is_upgrade,
        disk_errors: BTreeMap::new(),
        full_disks: BTreeSet::new(),
        incremental: BTreeSet::new(),
        checkpoints: BTreeMap::new(),
    });
    cluster.start_founders();
    cluster.schedule(0, Event::Request);
    if is_upgrade {
        cluster.schedule(ROLLBACKS_END_US, Event::EndRollbacks);
    }
    play_until(&mut cluster, FAULTS_BEGIN_US)?;
    cluster.begin_faults();
    play_until(&mut cluster, FAULTS_END_US)?;
    cluster.heal_all();
    cluster.workload.full_disks.clear();
    cluster.workload.disk_errors.clear();

    // Requests from the time of faults end first, so that only a new read counts as a recovery.
    play_until(&mut cluster, FAULTS_END_US + REQUEST_TIMEOUT_US)?;
    let reads = cluster.workload.application.report().reads;
    while cluster.workload.application.report().reads == reads || !has_converged(&cluster) {
        if !cluster.step(DEADLINE_US) {
            cluster.workload.application.check_at_rest()?;
            return Err(Violation::Stuck);
        }
        cluster.workload.violation.take().map_or(Ok(()), Err)?;
    }
    Ok(())
}

fn play_until(cluster: &mut Cluster<Driver<'_>>, until_us: u64) -> Result<(), Violation> {
    while !cluster.workload.has_failed() && cluster.step(until_us) {}
    cluster.workload.violation.take().map_or(Ok(()), Err)
}

/// Whether the run can end: no timer of the state machine is overdue, any upgrade is complete, and
/// every member's state was checked at the last committed entry.
fn has_converged(cluster: &Cluster<Driver<'_>>) -> bool {
    let last = cluster.history.committed.last_index();
    let is_current = |member: usize| {
        let process = cluster.members[member].process.as_ref();
        process.is_some_and(|process| process.front_end.compared == Some(last))
    };
    cluster.committed_members().into_iter().all(is_current)
        && cluster.workload.application.check_at_rest().is_ok()
}

/// Sends a request to a random member, and schedules the next request.
fn send_request(cluster: &mut Cluster<Driver<'_>>) {
    let in_us = cluster.workload.random.exponential(REQUEST_INTERVAL_US);
    cluster.schedule(in_us, Event::Request);
    let members = cluster.committed_members();
    let driver = &mut cluster.workload;
    let member = driver.random.pick(&members);
    let machine = &mut cluster.members[member];
    if machine.is_paused() {
        return;
    }
    let Some(process) = &mut machine.process else { return };
    let now = machine.clock.time_at(cluster.now_us);
    if cluster.now_us >= FAULTS_END_US || driver.random.below(4) == 0 {
        driver.application.read(process, now);
    } else {
        let result = driver.application.propose(process, now, &mut driver.random);
        driver.record(result);
    }
    cluster.wake(member);
}

impl Driver<'_> {
    /// Records the error in `result` as the run's failure, unless an earlier one is already
    /// recorded.
    fn record(&mut self, result: Result<(), Violation>) {
        self.violation = self.violation.take().or(result.err());
    }

    fn on_fault(&mut self, member: NodeId, fault: Fault<'_>) {
        let report = self.application.report();
        match fault {
            Fault::Paused { .. } => report.pauses += 1,
            Fault::ClockChanged { .. } => report.clock_changes += 1,
            Fault::DiskStalled { .. } => report.disk_stalls += 1,
            Fault::DiskRotted { .. } | Fault::Gone => report.damaged_disks += 1,
            Fault::DiskFails { .. } => {
                report.disk_errors += 1;
                *self.disk_errors.entry(member).or_default() += 1;
            }
            Fault::DiskFilled { .. } => {
                report.full_disks += 1;
                self.full_disks.insert(member);
            }
            Fault::DiskHasSpace => drop(self.full_disks.remove(&member)),
            Fault::Resumed | Fault::Slowed(_) | Fault::Link { .. } => {}
        }
    }

    fn on_checkpoint(&mut self, member: NodeId, done: &CheckpointDone) {
        let index = match done {
            CheckpointDone::Taken { snapshot, segments, .. } => {
                let index = snapshot.last_included.index;
                self.incremental.extend((*segments > 1).then_some((index, member)));
                index
            }
            CheckpointDone::Installed { last_included } => {
                let is_incremental = self.incremental.iter().any(|it| it.0 == last_included.index);
                self.application.report().incremental_snapshots += u64::from(is_incremental);
                last_included.index
            }
            _ => return,
        };
        self.checkpoints.insert(member, index);
        self.application.directory(member).after_sync();
    }

    /// Whether a stop of `member` is expected, because its disk is full or an I/O error was
    /// injected. Each injected error excuses only one stop. The member's own error is not
    /// inspected, since the state machine's `save` and `load` may wrap it.
    fn explain_stop(&mut self, member: NodeId) -> bool {
        if self.full_disks.contains(&member) {
            return true;
        }
        let errors = self.disk_errors.entry(member).or_default();
        std::mem::replace(errors, errors.saturating_sub(1)) > 0
    }
}

impl Workload for Driver<'_> {
    type FrontEnd = FrontEnd;
    type Event = Event;
    type Activity<'a> = Infallible;

    fn start(
        &mut self,
        launch: Launch,
        random: &mut Random,
    ) -> Result<Process<FrontEnd>, RecoveryError> {
        self.application.start(launch, self.may_roll_back, random)
    }

    fn on_event(cluster: &mut Cluster<Self>, event: Event) {
        match event {
            Event::Request => send_request(cluster),
            Event::EndRollbacks => {
                cluster.workload.may_roll_back = false;
                // The feature level does not wait for a process outside the configuration. If that
                // process were added later with the old release, it would have to stop.
                let members = cluster.committed_members();
                for machine in (0..cluster.members.len()).filter(|it| !members.contains(it)) {
                    cluster.crash(machine, Crash::Process);
                }
                Self::on_event(cluster, Event::Upgrade(0));
            }
            Event::Upgrade(machine) if machine < cluster.members.len() => {
                cluster.crash(machine, Crash::Process);
                let in_us = cluster.workload.random.below(3 * ELECTION_TIMEOUT_US);
                cluster.schedule(in_us, Event::Upgrade(machine + 1));
            }
            Event::Upgrade(_) => {}
        }
    }

    fn on_reply(
        cluster: &mut Cluster<Self>,
        member: usize,
        request: RequestId,
        reply: AnyReply,
        index: Index,
    ) {
        // The response is checked against the reference, which must have applied its entry first.
        Self::after_jobs(cluster, member);
        if let Some(process) = &mut cluster.members[member].process
            && !cluster.workload.has_failed()
        {
            let result = cluster.workload.application.on_reply(process, request, reply, index);
            cluster.workload.record(result);
        }
    }

    fn after_jobs(cluster: &mut Cluster<Self>, member: usize) {
        if let Some(process) = &mut cluster.members[member].process
            && !cluster.workload.has_failed()
        {
            let result = cluster.workload.application.check_member(process, &cluster.history);
            cluster.workload.record(result);
        }
    }

    fn observe(&mut self, _: u64, _: &History, observation: &Observation<'_, Infallible>) {
        let report = self.application.report();
        match *observation {
            Observation::Crashed { member, crash, .. } => {
                match crash {
                    Crash::Process => report.crashes += 1,
                    Crash::Power => report.power_losses += 1,
                }
                self.application.directory(member).on_crash(crash == Crash::Power);
            }
            Observation::CheckpointJobBegun {
                member,
                job: CheckpointTask::Take(_) | CheckpointTask::Install(_),
                ..
            } => self.application.directory(member.replica.node().id()).before_sync(),
            Observation::CheckpointJobDone { member, done, .. } => self.on_checkpoint(member, done),
            Observation::Started { member, .. } => {
                let newest = self.checkpoints.get(&member.id()).map(|&index| (index, member.id()));
                report.incremental_restarts +=
                    u64::from(newest.is_some_and(|it| self.incremental.contains(&it)));
            }
            Observation::Cut { repeats: 0, .. } => report.partitions += 1,
            Observation::ChangeCompleted { outcome: Ok(_), .. }
            | Observation::MembersProposed { result: Ok(_), .. } => report.membership_changes += 1,
            Observation::Raft { event: RaftEvent::SnapshotInstalled { .. }, .. } => {
                report.snapshots_installed += 1;
            }
            Observation::Fault { member, fault } => self.on_fault(member, fault),
            Observation::Stopped { member, error, .. } => {
                let is_explained = self.explain_stop(member);
                self.record(if is_explained { Ok(()) } else { Err(stopped(member)(error)) });
            }
            _ => {}
        }
    }

    fn has_failed(&self) -> bool {
        self.violation.is_some()
    }
}
