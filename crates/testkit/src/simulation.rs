//! The entry point: a state machine, a source of commands, and seeds.

use std::fmt::Debug;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use tenure_replica::StateMachine;

use crate::checker::{Subject, Violation};
use crate::cluster::{Cluster, Report};
use crate::random::Random;

/// Simulated runs of the state machine `M`, whose states are compared as `V`.
pub struct Simulation<M: StateMachine, V> {
    subject: Subject<M, V>,
}

#[expect(clippy::mismatching_type_param_order, reason = "the machine is its own view")]
impl<M: StateMachine<Output: PartialEq + Debug> + Clone + PartialEq + Debug> Simulation<M, M> {
    /// `new` makes a machine in its initial state. `generate` makes a command, given the latest committed state.
    pub fn new(
        new: impl Fn() -> M + 'static,
        generate: impl Fn(&mut Random, &M) -> M::Command + 'static,
    ) -> Self {
        Simulation::with_view(new, generate, M::clone)
    }
}

impl<M: StateMachine<Output: PartialEq + Debug>, V: PartialEq + Debug> Simulation<M, V> {
    /// The same for a machine whose states are equal if their `view`s are.
    pub fn with_view(
        new: impl Fn() -> M + 'static,
        generate: impl Fn(&mut Random, &M) -> M::Command + 'static,
        view: impl Fn(&M) -> V + 'static,
    ) -> Self {
        Simulation {
            subject: Subject { new: Box::new(new), generate: Box::new(generate), view: Box::new(view) },
        }
    }

    /// Runs these seeds, or the one in the environment variable `TENURE_SEED`. Panics at the first violation, with its seed.
    #[track_caller]
    pub fn run(&self, seeds: Range<u64>) -> Report {
        let chosen = std::env::var("TENURE_SEED")
            .ok()
            .map(|seed| seed.parse::<u64>().expect("TENURE_SEED is a number"));
        match self.check(chosen.map_or(seeds, |seed| seed..seed + 1)) {
            Ok(report) => report,
            Err((seed, violation)) => panic!("seed {seed}: {violation}\nreplay it with TENURE_SEED={seed}"),
        }
    }

    /// Runs these seeds. Returns the sum of their reports, or the first violation and its seed.
    pub fn check(&self, seeds: Range<u64>) -> Result<Report, (u64, Violation)> {
        let (mut sum, mut first) = (Report::default(), None);
        for seed in seeds {
            let (report, last_state) = self.run_seed(seed)?;
            sum.add(&report);
            first.get_or_insert((seed, last_state));
        }
        if let Some((seed, before)) = first {
            // A run takes milliseconds, in which a clock that counts seconds may not move.
            std::thread::sleep(Duration::from_secs(1));
            let (_, after) = self.run_seed(seed)?;
            if after != before {
                return Err((
                    seed,
                    Violation::NotRepeatable { first: format!("{before:?}"), second: format!("{after:?}") },
                ));
            }
        }
        Ok(sum)
    }

    fn run_seed(&self, seed: u64) -> Result<(Report, V), (u64, Violation)> {
        let result = catch_unwind(AssertUnwindSafe(|| Cluster::new(&self.subject, seed).run()))
            .unwrap_or_else(|panic| {
                let text = panic
                    .downcast_ref::<String>()
                    .map(String::as_str)
                    .or(panic.downcast_ref::<&str>().copied());
                Err(Violation::Stopped(text.unwrap_or("a panic").to_owned()))
            });
        result.map_err(|violation| (seed, violation))
    }
}
