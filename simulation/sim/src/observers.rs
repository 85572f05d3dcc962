//! All observers of a run: the trace, the coverage counts, the checkers, and an optional listener.

use std::fmt;
use std::hash::Hasher;

use tenure_sim_cluster::TraceHash;
use tenure_sim_cluster::history::History;
use tenure_verdicts::Verdicts;

use crate::checkers::{Checkers, Judge, Moment, Violation};
use crate::coverage::Coverage;
use crate::observation::{Activity, Detail, Observation, hash_observation};
use crate::plan::Plan;

/// A callback that receives each observation, with its simulated time in microseconds.
pub type Listener = Box<dyn FnMut(u64, &Observation<'_>)>;

/// The consumers of a run's observations: the checkers, the coverage counts, the hash of all
/// observations, and an optional listener callback.
#[derive(Clone, Debug)]
pub(crate) struct Observers {
    plan: Plan,
    checkers: Checkers,
    judge: Judge,
    coverage: Coverage,
    hash: TraceHash,
    violation: Option<Violation>,
    listener: ListenerSlot,
}

/// An optional callback that receives the run's observations. Cloning gives `None`, so a copy of a
/// run has no such callback.
#[derive(Default)]
struct ListenerSlot(Option<Listener>);

impl Clone for ListenerSlot {
    fn clone(&self) -> ListenerSlot {
        ListenerSlot(None)
    }
}

impl fmt::Debug for ListenerSlot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", if self.0.is_some() { "a listener" } else { "nobody" })
    }
}

impl Observers {
    /// Creates the observers for a run of `plan`.
    pub(crate) fn new(plan: &Plan) -> Observers {
        Observers {
            plan: plan.clone(),
            checkers: Checkers::default(),
            judge: Judge::new(plan.rules_off.clone()),
            coverage: Coverage::default(),
            hash: TraceHash::default(),
            violation: None,
            listener: ListenerSlot::default(),
        }
    }

    /// Sets the listener, which receives all observations from now on.
    pub(crate) fn listen(&mut self, listener: Listener) {
        self.listener = ListenerSlot(Some(listener));
    }

    /// Passes an observation to all observers. After the first violation, observations are ignored.
    pub(crate) fn observe(&mut self, at_us: u64, history: &History, observation: &Observation<'_>) {
        if self.violation.is_some() {
            return;
        }
        if let Some(listener) = &mut self.listener.0 {
            listener(at_us, observation);
        }
        // Only visualisations need to know when a message will arrive.
        if matches!(observation, Observation::Departed { .. }) {
            return;
        }
        if Detail::from_observation(observation) <= Detail::Full {
            self.hash.write_u64(at_us);
            hash_observation(observation, &mut self.hash);
        }
        self.coverage.observe(observation);
        let moment = Moment { at_us, plan: &self.plan, history, judge: &self.judge };
        self.violation = self.checkers.observe(&moment, observation).err();
    }

    /// Passes a workload event, such as a client's request, to the checkers and other observers.
    pub(crate) fn report(&mut self, at_us: u64, history: &History, activity: Activity<'_>) {
        self.observe(at_us, history, &Observation::Workload(activity));
    }

    /// The first violation that a checker has found, if any.
    pub(crate) fn violation(&self) -> Option<&Violation> {
        self.violation.as_ref()
    }

    /// The verdict of each rule whose subject has occurred so far.
    pub(crate) fn verdicts(&self) -> Verdicts {
        self.judge.verdicts()
    }

    /// The counts of the noteworthy situations, such as elections, that have occurred in the run.
    pub(crate) fn coverage(&self) -> &Coverage {
        &self.coverage
    }

    /// The hash of the observations so far. Two runs have equal hashes only if the same events
    /// happened in them.
    pub(crate) fn hash(&self) -> u64 {
        self.hash.finish()
    }
}
