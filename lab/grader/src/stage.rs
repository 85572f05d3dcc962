//! Runs the seeds of one stage, and turns the first failure into a short, confirmed run.

use std::ops::Range;
use std::time::{Duration, Instant};

use tenure_raft_tester::{Case, Rule, Run, Stage, Violation, compare_runs, play, shrink};

use crate::processes::Processes;

/// The interval, in seeds, at which a passing run is repeated with new processes.
const CONFIRMATION_INTERVAL: u64 = 100;
/// The number of faults above which a shrunk run is hard to read, so that later seeds are tried.
const READABLE_FAULTS: usize = 10;
/// The maximum number of failures that are shrunk in a stage.
const MAX_FAILURES: usize = 4;

/// A program under test, and the options of its test.
pub(crate) struct Tester {
    pub(crate) program: Processes,
    /// The rules that are not checked.
    pub(crate) ignored: Vec<Rule>,
    /// Whether a failure is shrunk.
    pub(crate) is_shrinking: bool,
    /// Whether a program fails if it is exempt from some faults or checks.
    pub(crate) is_strict: bool,
}

/// The result of a stage.
pub(crate) struct StageResult {
    pub(crate) stage: Stage,
    /// The seed that failed, or else the last one.
    pub(crate) seed: u64,
    /// The run of that seed. The stage has failed if it violates a rule.
    pub(crate) run: Run,
    /// The number of faults that the run had before it was shrunk.
    pub(crate) original_faults: usize,
    pub(crate) totals: Totals,
    /// The real time of the stage, including the shrinking.
    pub(crate) elapsed: Duration,
}

/// The sums over the seeds that passed.
#[derive(Default)]
pub(crate) struct Totals {
    pub(crate) passed: usize,
    /// The number of seeds that could not be fully checked.
    pub(crate) inconclusive: usize,
    pub(crate) simulated: Duration,
}

impl Tester {
    /// Runs `seeds`, of which there must be at least one, until one fails with few faults. Calls
    /// `on_progress` with a line of text before each seed, and while a failure is shrunk.
    pub(crate) fn run_stage(
        &mut self,
        stage: Stage,
        seeds: Range<u64>,
        on_progress: &mut dyn FnMut(&str),
    ) -> StageResult {
        let began = Instant::now();
        let mut totals = Totals::default();
        let mut last_pass = None;
        let mut failures = Vec::new();
        for (done, seed) in (0..).zip(seeds.clone()) {
            on_progress(&format!("{done} of {} seeds", seeds.end - seeds.start));
            let case = Case::new(stage, seed, &self.ignored);
            let mut run = case.run(&mut self.program);
            let original_faults = run.plan.faults();
            if run.violated().is_some() || done % CONFIRMATION_INTERVAL == 0 {
                run = self.confirm(run);
            }
            if self.is_strict && run.violated().is_none() && !run.trace.exemptions.is_empty() {
                let exemptions = run.trace.exemptions.join(" and ");
                let text = format!("the program {exemptions}, which --strict does not allow");
                run.trace.violation =
                    Some(Violation { at_ms: 0, rule: Rule::Protocol, cause: text });
                failures.push((seed, run, original_faults));
                break;
            }
            let Some(rule) = run.violated() else {
                totals.passed += 1;
                totals.inconclusive += usize::from(run.trace.is_inconclusive);
                totals.simulated += Duration::from_millis(run.trace.length_ms);
                last_pass = Some((seed, run, original_faults));
                continue;
            };
            let is_shrinking = self.is_shrinking && !matches!(rule, Rule::Determinism | Rule::Hang);
            if is_shrinking {
                let mut on_shrunk = |run: &Run| {
                    let steps = run.plan.steps.len();
                    on_progress(&format!("seed {seed} fails; shrinking, {steps} steps left"));
                };
                on_shrunk(&run);
                run = shrink(&mut self.program, &case, run, &mut on_shrunk);
                run = self.confirm(run);
            }
            let is_final = !is_shrinking || run.plan.faults() <= READABLE_FAULTS;
            failures.push((seed, run, original_faults));
            if is_final || failures.len() == MAX_FAILURES {
                break;
            }
        }
        let shortest = failures.into_iter().min_by_key(|(_, run, _)| run.plan.faults());
        let (seed, run, original_faults) = shortest.or(last_pass).expect("a stage has a seed");
        StageResult { stage, seed, run, original_faults, totals, elapsed: began.elapsed() }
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
        } else if let Some(mut violation) = compare_runs(&run.trace, &trace) {
            let again = play(&mut self.program.without_reuse(), &run.plan);
            if compare_runs(&trace, &again).is_none() {
                violation.cause += "; two runs with new processes agree, so probably a global or \
                                    class variable survives init";
            }
            run.trace.violation = Some(violation);
        }
        run
    }
}
