//! Runs the seeds of one stage, and turns the first failure into a short, confirmed run.

use std::ops::Range;
use std::time::{Duration, Instant};

use tenure_raft_tester::{Case, Rule, Run, Stage, compare_runs, play, shrink};

use crate::processes::Processes;

/// The interval, in seeds, at which a passing run is repeated with new processes.
const CONFIRMATION_INTERVAL: u64 = 100;

/// A program under test, and the options of its test.
pub struct Tester {
    /// The program.
    pub program: Processes,
    /// The rules that are not checked.
    pub ignored: Vec<Rule>,
    /// Whether a failure is shrunk.
    pub is_shrinking: bool,
}

/// The result of a stage.
pub struct StageResult {
    /// The stage.
    pub stage: Stage,
    /// The last seed that was run.
    pub seed: u64,
    /// The run of that seed. The stage has failed if it violates a rule.
    pub run: Run,
    /// The number of faults that the run had before it was shrunk.
    pub original_faults: usize,
    /// The number of seeds that passed.
    pub passed: u64,
    /// The number of those seeds whose history was too complex to check for linearizability.
    pub inconclusive: u64,
    /// The simulated time of the seeds that passed.
    pub simulated: Duration,
    /// The real time of the stage, including the shrinking.
    pub elapsed: Duration,
}

impl Tester {
    /// Runs `seeds`, of which there must be at least one, until one fails. Calls `on_progress` with
    /// a line of text after each seed, and while a failure is shrunk.
    pub fn run_stage(
        &mut self,
        stage: Stage,
        seeds: Range<u64>,
        on_progress: &mut dyn FnMut(&str),
    ) -> StageResult {
        let began = Instant::now();
        let total = seeds.end - seeds.start;
        let mut passed = 0;
        let mut inconclusive = 0;
        let mut simulated = Duration::ZERO;
        loop {
            on_progress(&format!("{passed} of {total} seeds"));
            let seed = seeds.start + passed;
            let case = Case::new(stage, seed, &self.ignored);
            let mut run = case.run(&mut self.program);
            let original_faults = run.plan.faults();
            if run.violated().is_some() || passed % CONFIRMATION_INTERVAL == 0 {
                run = self.confirm(run);
            }
            match run.violated() {
                None => {
                    passed += 1;
                    inconclusive += u64::from(run.trace.is_inconclusive);
                    simulated += Duration::from_millis(run.trace.length_ms);
                }
                Some(rule) if self.is_shrinking && rule != Rule::Determinism => {
                    let mut on_shrunk = |run: &Run| {
                        let steps = run.plan.steps.len();
                        on_progress(&format!("seed {seed} fails; shrinking, {steps} steps left"));
                    };
                    on_shrunk(&run);
                    run = shrink(&mut self.program, &case, run, &mut on_shrunk);
                    run = self.confirm(run);
                }
                Some(_) => {}
            }
            if run.violated().is_some() || passed == total {
                let elapsed = began.elapsed();
                return StageResult {
                    stage,
                    seed,
                    run,
                    original_faults,
                    passed,
                    inconclusive,
                    simulated,
                    elapsed,
                };
            }
        }
    }

    /// Repeats `run` with a new process for each start of a node. If the output differs, that is
    /// the failure to report, because no other could be replayed.
    fn confirm(&self, mut run: Run) -> Run {
        // These failures speak for themselves, and their exact place can depend on real time.
        let is_evident = |rule| matches!(rule, Rule::Protocol | Rule::Hang | Rule::Flood);
        if run.violated().is_some_and(is_evident) {
            return run;
        }
        let trace = play(&mut self.program.without_reuse(), &run.plan);
        if trace.violation.as_ref().is_some_and(|violation| is_evident(violation.rule)) {
            run.trace = trace;
        } else if let Some(violation) = compare_runs(&run.trace, &trace) {
            run.trace.violation = Some(violation);
        }
        run
    }
}
