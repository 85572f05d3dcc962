//! Runs the seeds of one stage, and turns the first failure into a short, confirmed run.

use std::sync::mpsc::{Receiver, sync_channel};
use std::thread::{self, Scope};
use std::time::Instant;

use tenure_raft_tester::{Case, Plan, Rule, Run, Stage, Violation, compare_runs, play, shrink};

use crate::arguments::TestArguments;
use crate::processes::Processes;
use crate::result::{StageResult, Totals};

/// The interval, in seeds, at which a passing run is repeated with new processes.
const CONFIRMATION_INTERVAL: u64 = 100;
/// The number of faults above which a shrunk run is hard to read, so that later seeds are tried.
const READABLE_FAULTS: usize = 10;
/// The maximum number of failures that are shrunk in a stage.
const MAX_FAILURES: usize = 4;

/// A program under test, and the options of its test.
pub(crate) struct Tester<'a> {
    program: Processes,
    arguments: &'a TestArguments,
}

impl<'a> Tester<'a> {
    pub(crate) fn new(arguments: &'a TestArguments) -> Tester<'a> {
        Tester { program: Processes::new(&arguments.program, arguments.step_timeout()), arguments }
    }

    /// Runs a script as it is, without shrinking it.
    pub(crate) fn run_script(&mut self, plan: &Plan) -> StageResult {
        let began = Instant::now();
        let run = Run::of_script(&mut self.program, plan);
        let mut run = self.confirm(run);
        self.refuse_exemptions(&mut run);
        let mut totals = Totals::default();
        totals.add(&run);
        let original_faults = run.plan.faults();
        StageResult { seed: None, run, original_faults, totals, elapsed: began.elapsed() }
    }

    /// Runs the seeds until one fails with few faults. Calls `on_progress` with a line of text
    /// after each seed, and while a failure is shrunk.
    pub(crate) fn run_stage(
        &mut self,
        stage: Stage,
        on_progress: &mut dyn FnMut(&str),
    ) -> StageResult {
        thread::scope(|scope| {
            let workers: Vec<_> =
                (0..self.arguments.jobs).map(|job| self.spawn_worker(scope, stage, job)).collect();
            // The runs are taken in the order of their seeds, whichever finishes first.
            let runs = workers.iter().cycle().map_while(|worker| worker.recv().ok());
            self.judge(runs, on_progress)
        })
    }

    /// Starts a thread that runs its share of the seeds, until the receiver is dropped.
    fn spawn_worker<'scope>(
        &self,
        scope: &'scope Scope<'scope, '_>,
        stage: Stage,
        job: u8,
    ) -> Receiver<(Case, Run)>
    where
        'a: 'scope,
    {
        let arguments = self.arguments;
        // Runs differ in length, so parallel workers may get a little ahead of each other.
        let (sender, receiver) = sync_channel(if arguments.jobs > 1 { 2 } else { 0 });
        scope.spawn(move || {
            let mut tester = Tester::new(arguments);
            let seeds = (0..).zip(arguments.seed_range());
            for (done, seed) in seeds.skip(job.into()).step_by(arguments.jobs.into()) {
                let mut case = Case::new(stage, seed, &arguments.ignored);
                if let Some(nodes) = arguments.nodes {
                    case = case.with_nodes(nodes.into());
                }
                let mut run = case.run(&mut tester.program);
                if run.violated().is_some() || done % CONFIRMATION_INTERVAL == 0 {
                    run = tester.confirm(run);
                }
                let is_last = run.violated().is_some_and(|rule| !tester.shrinks(rule));
                if sender.send((case, run)).is_err() || is_last {
                    break;
                }
            }
        });
        receiver
    }

    fn shrinks(&self, rule: Rule) -> bool {
        !self.arguments.no_shrink && !matches!(rule, Rule::Determinism | Rule::Hang)
    }

    /// Applies `--strict` to a run that has passed. Returns whether the run now fails.
    fn refuse_exemptions(&self, run: &mut Run) -> bool {
        if !self.arguments.strict || run.violated().is_some() || run.trace.exemptions.is_empty() {
            return false;
        }
        let exemptions = run.trace.exemptions.join(" and ");
        let cause = format!("the program {exemptions}, which --strict does not allow");
        run.trace.violation = Some(Violation { at_ms: 0, rule: Rule::Protocol, cause });
        true
    }

    fn judge(
        &mut self,
        runs: impl Iterator<Item = (Case, Run)>,
        on_progress: &mut dyn FnMut(&str),
    ) -> StageResult {
        let began = Instant::now();
        let seeds = self.arguments.seed_range();
        let mut totals = Totals::default();
        let mut last_pass = None;
        let mut failures = Vec::new();
        for (seed, (case, mut run)) in seeds.clone().zip(runs) {
            on_progress(&format!(
                "{} of {} seeds",
                seed + 1 - seeds.start,
                seeds.end - seeds.start
            ));
            let original_faults = run.plan.faults();
            let is_refused = self.refuse_exemptions(&mut run);
            let Some(rule) = run.violated() else {
                totals.add(&run);
                last_pass = Some((seed, run, original_faults));
                continue;
            };
            let is_shrinking = self.shrinks(rule) && !is_refused;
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
        StageResult { seed: Some(seed), run, original_faults, totals, elapsed: began.elapsed() }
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
