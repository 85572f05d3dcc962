//! A run from beginning to end: faults, then a partial recovery, then a complete one.
//!
//! 1. Faults happen for a while. The checkers verify safety.
//! 2. A bare majority is healed; the others remain as broken as before, or worse. The majority must
//!    make progress within a bound (behaviours F2, Q3).
//! 3. Everything is healed and the clients stop. All members must become equal, and nothing may be
//!    left pending.
//!
//! A [`Run`] is a value. It can be copied at any moment, and each copy continues independently.

use std::panic::{AssertUnwindSafe, catch_unwind};

use tenure_raft::NodeId;
use tenure_verdicts::Verdicts;

use crate::checkers::Violation;
use crate::coverage::Coverage;
use crate::intervention::Intervention;
use crate::observation::{Detail, Goal, MemberView};
use crate::observers::Listener;
use crate::plan::Plan;
use crate::world::clients::waiting;
use crate::world::{self, KvWorkload, World, healing, interventions, quiescence};

/// The extra time that the cluster gets to recover after the faults, as a multiple of the time to
/// write a checkpoint. A follower may have to wait for the leader's checkpoint, its own checkpoint,
/// the read of a snapshot, and the snapshot's installation.
const MAX_CHECKPOINT_WAITS: u64 = 4;
/// The extra time that the cluster gets to recover after the faults, as a multiple of the time to
/// transmit an append of the maximum size. A follower may have to wait for a former leader's
/// append, and then for the append that it needs.
const MAX_LONG_MESSAGE_WAITS: u64 = 2;
/// The maximum number of simulator events that a healed cluster may take without appending or
/// committing an entry or storing a snapshot chunk. More events indicate a message storm, in which
/// members reply to each other without end.
const MAX_IDLE_EVENTS: u64 = 1 << 19;
/// The simulated time between two checks of whether a phase is over, in microseconds.
const LOOK_US: u64 = 10_000;
/// The maximum total duration of a phase in which the cluster recovers from faults, as a multiple
/// of the time that it may go without progress.
const MAX_BACKLOG: u64 = 5;

/// A callback that receives the lines of a trace.
pub type Sink = Box<dyn FnMut(&str)>;

/// The result of a run without violations.
#[derive(Clone, Debug)]
pub struct Report {
    /// The simulated duration of the run, in microseconds.
    pub simulated_us: u64,
    /// The number of simulator events that were played.
    pub events: u64,
    /// The number of operations that clients began.
    pub operations: u64,
    /// The number of operations whose clients received a result.
    pub completed: u64,
    /// The number of committed entries.
    pub committed: u64,
    /// The total number of bytes that members have written when taking checkpoints, not counting
    /// received snapshots.
    pub checkpoint_bytes: u64,
    /// The hash of the run's observations. Two runs have equal hashes only if the same events
    /// happened in them.
    pub trace_hash: u64,
    /// The counts of the noteworthy situations, such as elections, that occurred in the run.
    pub coverage: Coverage,
    /// The verdict of each rule whose subject occurred in the run.
    pub verdicts: Verdicts,
}

/// The result of a run with a violation.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Failure {
    /// The seed that reproduces the failure.
    pub seed: u64,
    /// The simulated time at which the violation was detected, in microseconds.
    pub at_us: u64,
    /// The violated rule, and a description of the violation.
    pub violation: Violation,
    /// The verdict of each rule whose subject occurred up to the violation.
    pub verdicts: Verdicts,
}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let seconds = self.at_us / 1_000_000;
        let micros = self.at_us % 1_000_000;
        write!(f, "seed {} fails after {seconds}.{micros:06} s: {}", self.seed, self.violation)
    }
}

/// Runs a plan to the end.
///
/// # Errors
/// Returns the first violation of a rule, or the first failed assertion.
pub fn run(plan: Plan) -> Result<Report, Failure> {
    Run::new(plan).finish()
}

/// Runs a plan to the end, and writes its trace at the level `detail` to `sink`, line by line.
///
/// # Errors
/// Returns the first violation of a rule, or the first failed assertion.
pub fn run_traced(plan: Plan, detail: Detail, mut sink: Sink) -> Result<Report, Failure> {
    let mut run = Run::new(plan);
    run.listen(Box::new(move |at_us, observation| {
        if Detail::from_observation(observation) <= detail {
            let seconds = at_us / 1_000_000;
            let micros = at_us % 1_000_000;
            sink(&format!("{seconds:>5}.{micros:06} {observation}"));
        }
    }));
    run.finish()
}

/// The phases of a run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Phase {
    /// No member has started yet.
    Before,
    /// Faults are injected while clients make requests.
    Faults,
    /// An operator has requested one more membership change, so that the faults end in the middle
    /// of a change.
    LastChange,
    /// The faults have ended for a quorum of the members, which now has to serve a write and a
    /// read.
    Progress,
    /// All machines are healed, and the members have to agree on one configuration.
    Settling,
    /// All leases that are not renewed have to expire, and all watchers have to catch up.
    Waiting,
    /// Every member has to serve a write and a read from a new client, and then become idle.
    Probing,
    /// The members have to send all their queued messages.
    Sending,
    /// The messages that are in flight have to arrive, which they will by this simulated time.
    /// Later messages do not count: the members send some periodically, so the network may never be
    /// idle.
    Draining { until_us: u64 },
    /// All members have to follow one leader.
    Led,
    /// A membership change that was requested during a transfer of leadership has to complete.
    Changing,
    /// All members have to become idle.
    Resting,
    /// The run has ended.
    Over,
}

impl Phase {
    /// The goal that the cluster has missed if this phase exceeds its time limit.
    fn goal(self) -> Goal {
        match self {
            Phase::Progress => Goal::Progress,
            Phase::Waiting => Goal::NobodyWaits,
            Phase::Changing => Goal::Change,
            _ => Goal::Convergence,
        }
    }
}

/// The time limit of a phase. It is extended, up to a final deadline, as long as logs grow and
/// entries are committed, so that a backlog can be worked off.
#[derive(Clone, Default, Debug)]
struct TimeLimit {
    machines: Vec<usize>,
    for_us: u64,
    last_deadline_us: u64,
    reached: u64,
    since_us: u64,
    /// The number of simulator events that had been played when the cluster last made progress.
    since_events: u64,
}

/// A run that can be played step by step, copied, and continued differently.
#[derive(Clone)]
pub struct Run {
    world: World,
    phase: Phase,
    /// The simulated time at which the run next checks whether its current `Phase` is over.
    look_us: u64,
    time_limit: TimeLimit,
    /// The numbers of the probes that this phase waits for. A probe is a client that tests whether
    /// one member serves a write and a read.
    probes: Vec<usize>,
    /// The follower that was asked to change its peer URL at the end of the run, and the number of
    /// membership changes that had completed before that request.
    moved: Option<(NodeId, u64)>,
}

impl Run {
    /// Creates a run of `plan`. No event is played yet.
    pub fn new(plan: Plan) -> Run {
        Run {
            world: World::new(plan.cluster.clone(), |random| KvWorkload::new(plan, random)),
            phase: Phase::Before,
            look_us: 0,
            time_limit: TimeLimit::default(),
            probes: Vec::new(),
            moved: None,
        }
    }

    /// Sets the listener, which receives all observations from now on. It replaces any earlier
    /// listener, and a copy of the run does not inherit it.
    pub fn listen(&mut self, listener: Listener) {
        self.world.workload.observers.listen(listener);
    }

    /// Reseeds the run's randomness with `seed`. Events that are already scheduled are kept.
    pub fn reseed(&mut self, seed: u64) {
        let random = self.world.reseed(seed);
        self.world.workload.clients.reseed(random);
    }

    /// Schedules an intervention (a scripted fault or request) for the simulated time `at_us`, or
    /// for now if that time has passed. Runs with the same plan and interventions are identical,
    /// and an intervention changes nothing before its time.
    ///
    /// # Panics
    /// Panics if the intervention names a machine that the plan does not have.
    pub fn intervene(&mut self, at_us: u64, intervention: Intervention) {
        interventions::intervene(&mut self.world, at_us, intervention);
    }

    /// The current simulated time, in microseconds.
    pub fn now_us(&self) -> u64 {
        self.world.now_us
    }

    /// The number of events played so far.
    pub fn events(&self) -> u64 {
        self.world.events()
    }

    /// The running members.
    pub fn members(&self) -> Vec<MemberView<'_>> {
        self.world.members.iter().filter_map(|member| member.view(self.now_us())).collect()
    }

    /// Plays the next event. Returns `false` if the run is over.
    ///
    /// # Errors
    /// Returns the first violation of a rule, or the first failed assertion.
    pub fn step(&mut self) -> Result<bool, Failure> {
        self.guard(Run::advance)
    }

    /// Plays events until the simulated time reaches `until_us`, or the run is over.
    ///
    /// # Errors
    /// Returns the first violation of a rule, or the first failed assertion.
    pub fn play_until(&mut self, until_us: u64) -> Result<(), Failure> {
        self.guard(|run| while run.now_us() < until_us && run.advance() {})
    }

    /// Plays the run to the end, and returns its report.
    ///
    /// # Errors
    /// Returns the first violation of a rule, or the first failed assertion.
    pub fn finish(mut self) -> Result<Report, Failure> {
        self.guard(|run| while run.advance() {})?;
        Ok(self.report())
    }

    /// Calls `play`, and returns a failure if a checker has found a violation or the code under
    /// test has panicked.
    fn guard<T>(&mut self, play: impl FnOnce(&mut Run) -> T) -> Result<T, Failure> {
        let played = catch_unwind(AssertUnwindSafe(|| play(self)));
        let violation = match (self.world.workload.observers.violation(), played) {
            (Some(violation), _) => violation.clone(),
            (None, Ok(value)) => return Ok(value),
            (None, Err(panic)) => Violation::from_panic(&*panic),
        };
        Err(Failure {
            seed: self.world.workload.plan.cluster.seed,
            at_us: self.now_us(),
            violation,
            verdicts: self.world.workload.observers.verdicts(),
        })
    }

    /// Returns the statistics of the run so far.
    pub fn report(&self) -> Report {
        let clients = &self.world.workload.clients;
        let observers = &self.world.workload.observers;
        Report {
            simulated_us: self.now_us(),
            events: self.world.events(),
            operations: clients.operations.count() as u64,
            completed: clients.completed,
            committed: self.world.history.committed.last_index().0,
            checkpoint_bytes: self.world.checkpoint_bytes(),
            trace_hash: observers.hash(),
            coverage: observers.coverage().clone(),
            verdicts: observers.verdicts(),
        }
    }

    // ---- Phases ---------------------------------------------------------------------------------

    /// Plays the next event, after moving on from any phases that are over. Returns `false` if the
    /// run is over or a rule was violated.
    fn advance(&mut self) -> bool {
        while self.phase != Phase::Over && self.world.workload.observers.violation().is_none() {
            if self.phase != Phase::Before && self.world.step(self.look_us) {
                return true;
            }
            self.look();
        }
        false
    }

    /// Changes to the next phase if this one is over.
    fn look(&mut self) {
        match self.phase {
            Phase::Before => {
                world::begin(&mut self.world);
                (self.phase, self.look_us) = (Phase::Faults, self.world.workload.plan.faults_us);
            }
            Phase::Faults => {
                healing::end_faults(&mut self.world);
                match self.world.begin_last_change() {
                    Some(in_us) => {
                        (self.phase, self.look_us) = (Phase::LastChange, self.now_us() + in_us);
                    }
                    None => self.heal_majority(),
                }
            }
            Phase::LastChange => self.heal_majority(),
            Phase::Over => {}
            _ => {
                if self.is_reached() {
                    self.show_reached();
                    self.go_on();
                } else if self.has_timed_out() {
                    self.go_on();
                } else {
                    self.look_us = self.now_us() + LOOK_US;
                }
            }
        }
    }

    /// Ends the faults for a quorum of the members, starts a client for each of them that tries a
    /// write and a read, and begins the phase `Progress`. One successful client is enough, since
    /// some members may have to catch up while the others make progress.
    fn heal_majority(&mut self) {
        let machines = healing::heal_majority(&mut self.world);
        self.probes = healing::send_probes(&mut self.world, &machines);
        self.await_that(Phase::Progress, self.world.workload.plan.progress_within_us, machines);
    }

    /// Whether the goal of this phase is reached.
    fn is_reached(&self) -> bool {
        let world = &self.world;
        match self.phase {
            Phase::Progress => quiescence::has_responded_to_any(world, &self.probes),
            Phase::Settling => world.is_settled(),
            Phase::Waiting => waiting::has_nobody_waiting(world),
            Phase::Probing => {
                quiescence::has_responded_to_all(world, &self.probes)
                    && quiescence::is_at_rest(world)
            }
            // Duplicates of a former leader's messages may still be in flight, and would delay the
            // request that follows them.
            Phase::Sending => world.network.drained_at_us().is_some(),
            Phase::Draining { until_us } => world.now_us >= until_us,
            Phase::Led => quiescence::agreed_leader(world).is_some(),
            // An earlier request may still remove the member.
            Phase::Changing => self.moved.is_none_or(|(id, before)| {
                world.changes_made() != before || !world.history.configuration().is_member(id)
            }),
            Phase::Resting => quiescence::is_at_rest(world),
            Phase::Before | Phase::Faults | Phase::LastChange | Phase::Over => true,
        }
    }

    /// Reports the goal of this phase as reached, if the run has put it to the test.
    fn show_reached(&mut self) {
        let world = &mut self.world;
        let plan = &world.workload.plan;
        let has_waiting_clients = plan.watchers + plan.lease_clients + plan.zookeeper_clients > 0;
        match (self.phase, self.moved) {
            (Phase::Progress, _) if world.workload.clients.is_load_abandoned => {
                quiescence::show_untested(world, Goal::Progress, "the load had to be stopped");
            }
            (Phase::Waiting, _) if !has_waiting_clients => {}
            (Phase::Changing, None) => {}
            (Phase::Changing, Some((id, _))) if !world.history.configuration().is_member(id) => {
                quiescence::show_untested(world, Goal::Change, "the member was removed meanwhile");
            }
            (phase, _) => quiescence::show_reached(world, phase.goal()),
        }
    }

    /// Ends the current phase, and begins the next one.
    fn go_on(&mut self) {
        let limit_us = self.world.workload.plan.convergence_within_us;
        let machines = self.time_limit.machines.clone();
        match self.phase {
            Phase::Progress => {
                healing::give_up(&mut self.world, &self.probes);
                let all = healing::heal_all(&mut self.world);
                self.await_that(Phase::Settling, limit_us, all);
            }
            Phase::Settling => self.await_that(Phase::Waiting, limit_us, machines),
            Phase::Waiting => {
                let members = self.world.committed_members();
                self.probes = healing::send_probes(&mut self.world, &members);
                self.await_that(Phase::Probing, limit_us, machines);
            }
            Phase::Probing => {
                // The members are idle, but the network may still deliver a client's write. The
                // last change would wait for its execution, which may outlast the request timeout.
                self.world.end_slow_executions();
                self.await_that(Phase::Sending, limit_us, machines);
            }
            Phase::Sending => {
                let until_us = self.world.network.drained_at_us().unwrap_or(0);
                self.await_that(Phase::Draining { until_us }, limit_us, machines);
            }
            Phase::Draining { .. } => self.await_that(Phase::Led, limit_us, machines),
            Phase::Led => {
                let before = self.world.changes_made();
                self.moved = quiescence::move_follower(&mut self.world).map(|id| (id, before));
                self.await_that(Phase::Changing, limit_us, machines);
                // Without faults, the old leader or its successor must make the change before the
                // request times out.
                let within_us =
                    self.world.workload.plan.cluster.replica.request_timeout_us.min(limit_us);
                self.time_limit.last_deadline_us = self.now_us() + within_us;
            }
            Phase::Changing => self.await_that(Phase::Resting, limit_us, machines),
            Phase::Resting => {
                quiescence::show_at_rest(&mut self.world);
                self.phase = Phase::Over;
            }
            Phase::Before | Phase::Faults | Phase::LastChange | Phase::Over => {}
        }
    }

    /// Begins `phase`, in which `machines` may go without progress for `limit_us`, plus allowances
    /// for slow disks and links.
    fn await_that(&mut self, phase: Phase, limit_us: u64, machines: Vec<usize>) {
        let for_us = limit_us
            + MAX_CHECKPOINT_WAITS * quiescence::checkpoint_us(&self.world)
            + MAX_LONG_MESSAGE_WAITS * quiescence::long_message_us(&self.world);
        let now_us = self.now_us();
        let reached = quiescence::reached(&self.world, &machines);
        let last_deadline_us = now_us + MAX_BACKLOG * for_us;
        self.time_limit = TimeLimit {
            machines,
            for_us,
            last_deadline_us,
            reached,
            since_us: now_us,
            since_events: self.world.events(),
        };
        (self.phase, self.look_us) = (phase, now_us);
    }

    /// Whether the run's current phase has exceeded its time limit. If so, this emits
    /// `Activity::Stuck`, which a checker reports as a violation. If the plan switches that check
    /// off, the run continues with the next phase.
    fn has_timed_out(&mut self) -> bool {
        let now_us = self.now_us();
        let reached = quiescence::reached(&self.world, &self.time_limit.machines);
        let events = self.world.events();
        let time_limit = &mut self.time_limit;
        if reached > time_limit.reached {
            (time_limit.reached, time_limit.since_us) = (reached, now_us);
            time_limit.since_events = events;
        }
        let idle_us = now_us - time_limit.since_us;
        let is_storm = events - time_limit.since_events > MAX_IDLE_EVENTS;
        let is_lost = is_storm
            || now_us >= time_limit.last_deadline_us.min(time_limit.since_us + time_limit.for_us);
        if is_lost && self.is_response_late() {
            let reason = "the response waits for a slow snapshot";
            quiescence::show_untested(&mut self.world, Goal::Change, reason);
        } else if is_lost {
            quiescence::show_stuck(&mut self.world, self.phase.goal(), idle_us);
        }
        is_lost
    }

    /// Whether the last membership change is committed, and its response may wait for a snapshot.
    /// The member responds when it has applied the change, which may reach it only in a snapshot.
    fn is_response_late(&self) -> bool {
        let world = &self.world;
        if !matches!(self.phase, Phase::Changing) {
            return false;
        }
        let Some((id, _)) = self.moved else { return false };
        let snapshot_us = MAX_CHECKPOINT_WAITS * quiescence::checkpoint_us(world);
        quiescence::has_moved(world, id)
            && snapshot_us > world.workload.plan.cluster.replica.request_timeout_us
    }
}
