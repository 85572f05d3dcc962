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

use crate::checkers::Violation;
use crate::coverage::Coverage;
use crate::intervention::Intervention;
use crate::observation::{Detail, Goal, MemberView};
use crate::observers::Listener;
use crate::plan::Plan;
use crate::world::World;

/// The number of checkpoints that a follower may have to wait for: one that is being taken on
/// either side, the chunk that is read for it, and its own installation.
const LONGEST_TRANSFER: u64 = 4;
/// The number of long messages that a follower may have to wait for: one that a former leader has
/// sent, and the one that it needs.
const LONG_MESSAGES: u64 = 2;
/// So many events without progress are a storm: members reply to each other without end.
const MAX_IDLE_EVENTS: u64 = 1 << 19;
/// How often a run checks whether a phase is over.
const LOOK_US: u64 = 10_000;
/// A backlog may take this many times as long as one entry may.
const MAX_BACKLOG: u64 = 5;

/// Receives the lines of a trace.
pub type Sink = Box<dyn FnMut(&str)>;

/// The result of a run without violations.
#[derive(Clone, Debug)]
pub struct Report {
    /// Its duration, in simulated time.
    pub simulated_us: u64,
    /// The number of events.
    pub events: u64,
    /// The number of operations that clients began.
    pub operations: u64,
    /// The number of those that got a response.
    pub answered: u64,
    /// The number of committed entries.
    pub committed: u64,
    /// The number of bytes that all members have written to their own checkpoints.
    pub checkpoint_bytes: u64,
    /// A hash that is equal for two runs only if the same happened in them.
    pub trace_hash: u64,
    /// The coverage of the run.
    pub coverage: Coverage,
}

/// The result of a run with a violation.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Failure {
    /// The seed that reproduces it.
    pub seed: u64,
    /// When it was detected, in simulated time.
    pub at_us: u64,
    /// The checker, and the violation.
    pub violation: Violation,
}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let seconds = self.at_us / 1_000_000;
        let micros = self.at_us % 1_000_000;
        write!(f, "seed {} fails after {seconds}.{micros:06} s: {}", self.seed, self.violation)
    }
}

/// Runs a plan.
pub fn run(plan: Plan) -> Result<Report, Failure> {
    Run::new(plan).finish()
}

/// Runs a plan, and writes the trace to `sink`, line by line.
pub fn run_traced(plan: Plan, detail: Detail, mut sink: Sink) -> Result<Report, Failure> {
    let mut run = Run::new(plan);
    run.listen(Box::new(move |at_us, observation| {
        if observation.detail() <= detail {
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
    /// Faults happen.
    Faults,
    /// An operator has requested a last change.
    LastChange,
    /// The healed majority has to acknowledge a write.
    Progress,
    /// All machines are healed, and have to agree on one configuration…
    Settling,
    /// …until no lease is left and all watchers are up to date…
    Waiting,
    /// …and to respond once more…
    Answering,
    /// …until no message is in flight…
    Quiet,
    /// …and all follow one leader.
    Led,
    /// A change is requested while that leader transfers leadership.
    Changing,
    /// All members have to become idle.
    Resting,
    /// Nothing more happens.
    Over,
}

/// How long something may take. The time limit is extended as long as logs grow and entries are
/// committed: a backlog takes as long as it needs, within a bound.
#[derive(Clone, Default, Debug)]
struct TimeLimit {
    machines: Vec<usize>,
    for_us: u64,
    last_deadline_us: u64,
    reached: u64,
    since_us: u64,
    /// How many events there were by then.
    since_events: u64,
}

/// A run that can be played step by step, copied, and continued differently.
#[derive(Clone)]
pub struct Run {
    world: World,
    phase: Phase,
    /// When to check next whether the phase is over.
    look_us: u64,
    time_limit: TimeLimit,
    /// The clients that this phase waits for.
    probes: Vec<usize>,
    /// The member that gets a new address, and how many changes were made before.
    moved: Option<(NodeId, u64)>,
}

impl Run {
    /// A run before its first event.
    pub fn new(plan: Plan) -> Run {
        Run {
            world: World::new(plan),
            phase: Phase::Before,
            look_us: 0,
            time_limit: TimeLimit::default(),
            probes: Vec::new(),
            moved: None,
        }
    }

    /// From now on `listener` receives all observations. There is one at a time, and a copy of the
    /// run has none.
    pub fn listen(&mut self, listener: Listener) {
        self.world.observers_mut().listen(listener);
    }

    /// From now on randomness comes from `seed`. Events that are already scheduled stay.
    pub fn reseed(&mut self, seed: u64) {
        self.world.reseed(seed);
    }

    /// Does something to the run at `at_us`, or now if that is past. The same interventions give
    /// the same run, and nothing before the first of them changes.
    ///
    /// # Panics
    /// If it names a machine that the plan does not have.
    pub fn intervene(&mut self, at_us: u64, intervention: Intervention) {
        self.world.intervene(at_us, intervention);
    }

    /// The simulated time.
    pub fn now_us(&self) -> u64 {
        self.world.now_us()
    }

    /// The number of events so far.
    pub fn events(&self) -> u64 {
        self.world.events()
    }

    /// The running members.
    pub fn members(&self) -> Vec<MemberView<'_>> {
        self.world.members()
    }

    /// Plays the next event. Returns whether there was one: false when the run is over.
    pub fn step(&mut self) -> Result<bool, Failure> {
        self.guard(Run::advance)
    }

    /// Plays until the simulated time is `until_us`, or the run is over.
    pub fn play_until(&mut self, until_us: u64) -> Result<(), Failure> {
        self.guard(|run| while run.now_us() < until_us && run.advance() {})
    }

    /// Plays to the end.
    pub fn finish(mut self) -> Result<Report, Failure> {
        self.guard(|run| while run.advance() {})?;
        Ok(self.report())
    }

    /// A failed assertion in the members counts like a violation found by a checker.
    fn guard<T>(&mut self, play: impl FnOnce(&mut Run) -> T) -> Result<T, Failure> {
        let played = catch_unwind(AssertUnwindSafe(|| play(self)));
        let violation = match (self.world.observers().violation(), played) {
            (Some(violation), _) => violation.clone(),
            (None, Ok(value)) => return Ok(value),
            (None, Err(panic)) => Violation::of_panic(&*panic),
        };
        Err(Failure { seed: self.world.plan().seed, at_us: self.now_us(), violation })
    }

    /// The result so far.
    pub fn report(&self) -> Report {
        let clients = self.world.clients();
        let observers = self.world.observers();
        Report {
            simulated_us: self.now_us(),
            events: self.world.events(),
            operations: clients.operations.count() as u64,
            answered: clients.answered,
            committed: observers.history.committed.last_index().0,
            checkpoint_bytes: self.world.checkpoint_bytes(),
            trace_hash: observers.hash(),
            coverage: observers.coverage().clone(),
        }
    }

    // ---- Phases ---------------------------------------------------------------------------------

    /// Plays the next event, and changes the phase when it is over.
    fn advance(&mut self) -> bool {
        while self.phase != Phase::Over && self.world.observers().violation().is_none() {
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
                self.world.begin();
                (self.phase, self.look_us) = (Phase::Faults, self.world.plan().faults_us);
            }
            Phase::Faults => {
                self.world.end_faults();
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
                if self.is_reached() || self.has_timed_out() {
                    self.go_on();
                } else {
                    self.look_us = self.now_us() + LOOK_US;
                }
            }
        }
    }

    /// Not every machine of the majority must respond: one may have to catch up while the others
    /// make progress.
    fn heal_majority(&mut self) {
        let machines = self.world.heal_majority();
        self.probes = self.world.send_probes(&machines);
        self.await_that(Phase::Progress, self.world.plan().progress_within_us, machines);
    }

    /// Whether the goal of this phase is reached.
    fn is_reached(&self) -> bool {
        let world = &self.world;
        match self.phase {
            Phase::Progress => world.has_responded_to_any(&self.probes),
            Phase::Settling => world.is_settled(),
            Phase::Waiting => world.has_nobody_waiting(),
            Phase::Answering => world.has_responded_to_all(&self.probes) && world.is_at_rest(),
            // Duplicate messages of a former leader may still be in flight, and the request after
            // them.
            Phase::Quiet => world.is_network_idle(),
            Phase::Led => world.agreed_leader().is_some(),
            // An earlier request may still remove the member.
            Phase::Changing => self.moved.is_none_or(|(id, before)| {
                // It responds when it has applied the change, which may reach it in a checkpoint.
                let may_be_late = LONGEST_TRANSFER * world.checkpoint_us()
                    > world.plan().replica.request_timeout_us;
                world.changes_made() != before
                    || may_be_late && world.has_moved(id)
                    || !world.observers().history.configuration().is_member(id)
            }),
            Phase::Resting => world.is_at_rest(),
            Phase::Before | Phase::Faults | Phase::LastChange | Phase::Over => true,
        }
    }

    /// The phase is over: begins the next one.
    fn go_on(&mut self) {
        let limit_us = self.world.plan().convergence_within_us;
        let machines = self.time_limit.machines.clone();
        match self.phase {
            Phase::Progress => {
                self.world.give_up(&self.probes);
                let all = self.world.heal_all();
                self.await_that(Phase::Settling, limit_us, all);
            }
            Phase::Settling => self.await_that(Phase::Waiting, limit_us, machines),
            Phase::Waiting => {
                self.probes = self.world.send_probes(&self.world.committed_members());
                self.await_that(Phase::Answering, limit_us, machines);
            }
            Phase::Answering => self.await_that(Phase::Quiet, limit_us, machines),
            Phase::Quiet => self.await_that(Phase::Led, limit_us, machines),
            Phase::Led => {
                let before = self.world.changes_made();
                self.moved = self.world.move_follower().map(|id| (id, before));
                self.await_that(Phase::Changing, limit_us, machines);
                // In the quiet phase a change is made by the next leader, if not by the old one,
                // and before clients time out.
                let within_us = self.world.plan().replica.request_timeout_us.min(limit_us);
                self.time_limit.last_deadline_us = self.now_us() + within_us;
            }
            Phase::Changing => self.await_that(Phase::Resting, limit_us, machines),
            Phase::Resting => {
                self.world.show_at_rest();
                self.phase = Phase::Over;
            }
            Phase::Before | Phase::Faults | Phase::LastChange | Phase::Over => {}
        }
    }

    /// Begins a phase with a goal for these machines.
    fn await_that(&mut self, phase: Phase, limit_us: u64, machines: Vec<usize>) {
        let for_us = limit_us
            + LONGEST_TRANSFER * self.world.checkpoint_us()
            + LONG_MESSAGES * self.world.long_message_us();
        let now_us = self.now_us();
        let reached = self.world.reached(&machines);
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

    /// Whether there was no progress for too long. If so, that is reported, and the run continues
    /// as if the goal had been reached.
    fn has_timed_out(&mut self) -> bool {
        let now_us = self.now_us();
        let reached = self.world.reached(&self.time_limit.machines);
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
        if is_lost {
            let goal = match self.phase {
                Phase::Progress => Goal::Progress,
                Phase::Waiting => Goal::NobodyWaits,
                Phase::Quiet | Phase::Led | Phase::Changing => Goal::Change,
                _ => Goal::Convergence,
            };
            self.world.show_stuck(goal, idle_us);
        }
        is_lost
    }
}
