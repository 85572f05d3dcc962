//! Runs one plan on its own tokio runtime, until the plan ends or the first violation occurs.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Once;
use std::time::Duration;

#[cfg(tokio_unstable)]
use tenure_random::Random;
use tenure_verdicts::Verdicts;
use tenure_workload::{Report, Rule, Violation};
use tokio::runtime::Builder;

use tokio::task::LocalSet;
use tokio::time::Instant;

use crate::cluster::Cluster;
use crate::coverage::Coverage;
use crate::plan::Plan;
use crate::script;

thread_local! {
    /// The handle through which panics and busy loops are reported as violations of the run on this
    /// thread.
    static REPORT: RefCell<Option<Report>> = const { RefCell::new(None) };
    static STARTED: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// Counts the task polls at the current instant, and reports a busy loop if there are too many. The
/// clock advances only when all tasks wait, so a task that never waits would keep the run from
/// ending.
#[cfg(tokio_unstable)]
fn count_poll() {
    const MAX_POLLS: u32 = 200_000;
    thread_local!(static POLLS: Cell<Option<(Instant, u32)>> = const { Cell::new(None) });
    let now = Instant::now();
    let polls = POLLS.get().filter(|&(at, _)| at == now).map_or(0, |(_, polls)| polls + 1);
    POLLS.set(Some((now, polls)));
    if polls == MAX_POLLS
        && let Some(report) = REPORT.with_borrow(Clone::clone)
    {
        report.abort(Rule::NoBusyLoop, format!("tasks have run {MAX_POLLS} times without waiting"));
    }
}

/// The result of a run. Two runs of one plan have equal outcomes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Outcome {
    /// The first violation, or `None` if the run passed.
    pub violation: Option<Violation>,
    /// The verdicts of the rules whose subjects occurred in the run.
    pub verdicts: Verdicts,
    /// The duration of the run, in simulated time.
    pub duration: Duration,
    /// A hash of all network packets of the run.
    pub trace_hash: u64,
    /// The pairs of features and faults that occurred in the run, and whose rules were judged.
    pub coverage: Coverage,
}

/// The simulated time since this thread's run started, for the timestamps of the log.
pub fn elapsed() -> Duration {
    STARTED.get().map_or(Duration::ZERO, |started| started.elapsed())
}

/// Runs a plan on the calling thread, and returns its outcome. With `only_rule`, the violations of
/// all other rules are ignored.
pub fn play(plan: &Plan, only_rule: Option<Rule>) -> Outcome {
    simulate(plan, only_rule, script::run).0
}

/// Runs `script` on a new cluster. Also returns the script's result, unless a violation has ended
/// the run early.
pub(crate) fn simulate<F: Future<Output: 'static> + 'static>(
    plan: &Plan,
    only_rule: Option<Rule>,
    script: impl FnOnce(Rc<Cluster>) -> F,
) -> (Outcome, Option<F::Output>) {
    report_panics();
    let mut builder = Builder::new_current_thread();
    builder.enable_time().start_paused(true);
    // .cargo/config.toml sets `tokio_unstable`. Without it, a failure is still real, but its seed
    // does not reproduce it.
    #[cfg(tokio_unstable)]
    builder
        .rng_seed(tokio::runtime::RngSeed::from_bytes(&Random::stream(plan.seed, "tokio").noise(8)))
        .on_before_task_poll(|_| count_poll());
    let runtime = builder.build().expect("a runtime without I/O");
    let report = Report::new(only_rule);
    REPORT.set(Some(report.clone()));
    let outcome = runtime.block_on(async {
        STARTED.set(Some(Instant::now()));
        let cluster = Rc::new(Cluster::new(plan, report.clone()));
        let tasks = LocalSet::new();
        let mut scenario = tasks.spawn_local(script(cluster.clone()));
        let end = async {
            tokio::select! {
                biased;
                () = report.ended() => None,
                result = &mut scenario => result.ok(),
            }
        };
        let result = tasks.run_until(end).await;
        report.pass(Rule::Assertion);
        if cfg!(tokio_unstable) {
            report.pass(Rule::NoBusyLoop);
        } else {
            report.skip(Rule::NoBusyLoop, "the build lacks --cfg tokio_unstable");
        }
        let verdicts = report.verdicts();
        let coverage = Coverage::from_run(&cluster.events.borrow(), &verdicts);
        let outcome = Outcome {
            violation: report.violation(),
            verdicts,
            coverage,
            duration: cluster.simulation.elapsed(),
            trace_hash: cluster.simulation.trace_hash(),
        };
        (outcome, result)
    });
    STARTED.set(None);
    drop(runtime);
    REPORT.set(None);
    outcome
}

/// Installs a panic hook that reports a panic in any task as a violation, even if the server
/// survives the panic.
fn report_panics() {
    static INSTALL: Once = Once::new();
    INSTALL.call_once(|| {
        let others = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| match REPORT.with_borrow(Clone::clone) {
            Some(report) => report.abort(Rule::Assertion, panic.to_string().replace('\n', " ")),
            None => others(panic),
        }));
    });
}
