//! The crate's entry point, which runs a state machine with generated commands for a range of
//! seeds.

use std::fmt::Debug;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::time::Duration;

use tenure_replica::StateMachine;
use tenure_sim_cluster::Random;

use crate::clients::Clients;
use crate::plan::Usage;
use crate::reference::{Subject, Testable, View, WithTimer};
use crate::report::{Report, Violation, diff};
use crate::{conformance, driver};

/// A simulation test of the state machine `M`. After [`upgrade_to`](Self::upgrade_to), the test
/// covers a rolling upgrade from the release `Old` to `M`.
pub struct Simulation<M: StateMachine, Old: StateMachine = M> {
    subject: Subject<M>,
    old: Option<Subject<Old>>,
}

impl<M: Testable> Simulation<M> {
    /// Creates a simulation. `new` returns a state machine in its initial state. `generate` returns
    /// a random command, given the latest committed state.
    pub fn new(
        new: impl Fn() -> M + 'static,
        generate: impl Fn(&mut Random, &M) -> M::Command + 'static,
    ) -> Self
    where
        M: Clone + PartialEq + Debug,
    {
        Simulation::with_view(new, generate, M::clone)
    }

    /// Like [`Self::new`], but compares states by the value that `view` extracts from them, so the
    /// state machine need not implement `Clone` or `PartialEq`.
    pub fn with_view<V: PartialEq + Debug + 'static>(
        new: impl Fn() -> M + 'static,
        generate: impl Fn(&mut Random, &M) -> M::Command + 'static,
        view: impl Fn(&M) -> V + 'static,
    ) -> Self {
        const { assert!(!M::HAS_DATABASE, "use `Simulation::with_database`") };
        Simulation::with_database(move |_| new(), generate, view)
    }

    /// Like [`Self::with_view`], for a state machine with [a database](tenure_replica::Database).
    /// `open` opens the database in a directory, or creates it there. After a crash, the directory
    /// has the files that the crash has left.
    ///
    /// Each run begins with the conformance suite, which checks every rule of the trait. For
    /// crashes inside the methods, the suite runs the calling `#[test]` again in a child process.
    pub fn with_database<V: PartialEq + Debug + 'static>(
        open: impl Fn(&Path) -> M + 'static,
        generate: impl Fn(&mut Random, &M) -> M::Command + 'static,
        view: impl Fn(&M) -> V + 'static,
    ) -> Self {
        let view = Box::new(move |machine: &M| {
            Box::new(WithTimer(view(machine), machine.next_timer())) as Box<dyn View>
        });
        let subject = Subject {
            open: Box::new(open),
            generate: Box::new(generate),
            view,
            invariants: Vec::new(),
        };
        Simulation { subject, old: None }
    }

    /// Returns a simulation of a rolling upgrade from this release to the release `next`, under the
    /// same faults.
    ///
    /// The cluster starts with this release. Members are upgraded and rolled back at random while
    /// `max_feature_level` keeps the level from rising. Then all members are upgraded, one after
    /// the other, and the level rises.
    pub fn upgrade_to<New: Testable>(self, next: Simulation<New>) -> Simulation<New, M> {
        Simulation { subject: next.subject, old: Some(self.subject) }
    }
}

impl<M: Testable, Old: Testable> Simulation<M, Old> {
    /// Adds a condition that must hold after every entry.
    #[must_use]
    pub fn invariant(mut self, name: &'static str, holds: impl Fn(&M) -> bool + 'static) -> Self {
        self.subject.invariants.push((name, Box::new(holds)));
        self
    }

    /// Runs the simulation for each of `seeds`, or only for the seed in the environment variable
    /// `TENURE_SEED` if that is set. Returns the sum of the reports. Panics at the first violation,
    /// with a message that names its seed.
    #[track_caller]
    pub fn run(&self, seeds: Range<u64>) -> Report {
        let chosen = std::env::var("TENURE_SEED")
            .ok()
            .map(|seed| seed.parse::<u64>().expect("TENURE_SEED is a number"));
        match self.check(chosen.map_or(seeds, |seed| seed..seed + 1)) {
            Ok(report) => report,
            Err((seed, violation)) => {
                panic!("seed {seed}: {violation}\nreplay it with TENURE_SEED={seed}")
            }
        }
    }

    /// Runs the simulation for each of `seeds`, and returns the sum of the reports. The first seed
    /// is then repeated after a one-second sleep, to detect a state machine that reads a clock.
    ///
    /// # Errors
    ///
    /// Returns the first violation, with its seed.
    pub fn check(&self, seeds: Range<u64>) -> Result<Report, (u64, Violation)> {
        let mut sum = Report::default();
        let mut first = None;
        if M::HAS_DATABASE {
            let check = || conformance::check(&self.subject, seeds.start);
            sum.database_crashes = catch_panic(check).map_err(|it| (seeds.start, it))?;
        }
        for seed in seeds {
            let (report, last_state) = self.run_seed(seed)?;
            sum.add(&report);
            first.get_or_insert((seed, last_state));
        }
        if let Some((seed, before)) = first {
            // A run takes only milliseconds, during which a clock that counts seconds may not
            // advance.
            std::thread::sleep(Duration::from_secs(1));
            let (_, after) = self.run_seed(seed)?;
            if !before.equals(&*after) {
                return Err((
                    seed,
                    Violation::NotRepeatable { diff: diff(("first", &before), ("second", &after)) },
                ));
            }
        }
        Ok(sum)
    }

    fn run_seed(&self, seed: u64) -> Result<(Report, Box<dyn View>), (u64, Violation)> {
        let usage = Usage::draw(seed);
        let result = catch_panic(|| {
            let mut clients = Clients::new(self.old.as_ref(), &self.subject, usage);
            driver::run(&mut clients, seed, self.old.is_some() || usage.upgrades_library)?;
            clients.finish()
        });
        result.map_err(|violation| (seed, violation))
    }
}

impl<M: StateMachine, Old: StateMachine> Debug for Simulation<M, Old> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Simulation").field("machine", &M::name()).finish_non_exhaustive()
    }
}

/// Runs a check, and reports its panic as a violation.
fn catch_panic<T>(check: impl FnOnce() -> Result<T, Violation>) -> Result<T, Violation> {
    catch_unwind(AssertUnwindSafe(check)).unwrap_or_else(|panic| {
        let text = panic
            .downcast_ref::<String>()
            .map(String::as_str)
            .or(panic.downcast_ref::<&str>().copied());
        Err(Violation::Stopped(text.unwrap_or("a panic").to_owned()))
    })
}
