//! Shrinks a failing run by delta debugging (A. Zeller and R. Hildebrandt, 2002).
//!
//! Attacks are removed first. They choose their targets during the run, so the remaining ones still
//! hit the leader if that is now another node. Then single steps are removed from the script.

use super::case::{Case, Run};
use crate::cluster::play;
use crate::plan::Plan;
use crate::program::Program;
use crate::rule::Rule;

/// The maximum number of lines that the program writes in each of the two phases. A limit on real
/// time would make the result differ between machines.
const MAX_LINES: usize = 400_000;
/// The number of other seeds for the nodes' timers with which the remaining attacks are tried.
const RESEEDS: u64 = 6;
/// The maximum number of final attacks that are tried on their own.
const LAST_ATTACKS: usize = 5;

/// Returns a run with as few faults as can be found that violates the same rule as `failure`, which
/// is the run of `case`. Calls `on_progress` with each improvement.
pub fn shrink(
    program: &mut dyn Program,
    case: &Case,
    failure: Run,
    on_progress: &mut dyn FnMut(&Run),
) -> Run {
    // Each repetition of a hang would take the whole time limit.
    if failure.violated().is_none_or(|rule| rule == Rule::Hang) {
        return failure;
    }
    let mut shrinker = Shrinker { best: failure, lines_left: MAX_LINES, on_progress };
    let mut case = case.clone();
    shrinker.fails(|| case.run_and_trim(program));
    // The last few attacks usually cause the failure, and their runs are cheap.
    let shortened = endings(&case).find(|ending| shrinker.fails(|| ending.run(program)));
    let mut case = shortened.unwrap_or(case);
    for _ in 0..=RESEEDS {
        // Other timeouts may reach the same situation without some of the attacks.
        case.attacks = minimize(case.attacks.clone(), |attacks| {
            case.attacks = attacks.to_vec();
            shrinker.fails(|| case.run(program))
        });
        case.plan.seed = case.plan.seed.wrapping_add(1);
    }
    shrinker.lines_left = MAX_LINES;
    let plan = shrinker.best.plan.clone();
    minimize(plan.steps.clone(), |steps| {
        let plan = Plan { steps: steps.to_vec(), ..plan.clone() };
        shrinker.fails(|| Run { trace: play(program, &plan), plan })
    });
    shrinker.best
}

/// Returns the cases that have only the last few attacks of `case`, each with several seeds.
fn endings(case: &Case) -> impl Iterator<Item = Case> {
    let starts = (1..case.attacks.len()).rev().take(LAST_ATTACKS);
    starts.flat_map(move |start| {
        (0..=RESEEDS).map(move |offset| {
            let mut ending = case.clone();
            ending.attacks.drain(..start);
            ending.plan.seed = case.plan.seed.wrapping_add(offset);
            ending
        })
    })
}

struct Shrinker<'a> {
    best: Run,
    lines_left: usize,
    on_progress: &'a mut dyn FnMut(&Run),
}

impl Shrinker<'_> {
    /// Whether a candidate violates the same rule. Keeps its run if that is the smallest so far.
    fn fails(&mut self, candidate: impl FnOnce() -> Run) -> bool {
        if self.lines_left == 0 {
            return false;
        }
        let run = candidate();
        let lines = match run.violated() {
            Some(Rule::Hang) => MAX_LINES,
            _ => run.trace.exchanges.iter().map(|exchange| exchange.output.len()).sum(),
        };
        self.lines_left = self.lines_left.saturating_sub(lines);
        if run.violated() != self.best.violated() {
            return false;
        }
        let size = |run: &Run| (run.plan.faults(), run.plan.steps.len(), run.trace.length_ms);
        if size(&run) < size(&self.best) {
            (self.on_progress)(&run);
            self.best = run;
        }
        true
    }
}

/// Removes ever smaller ranges of `items` while `fails` holds, until no single item can be removed.
fn minimize<T: Clone>(mut items: Vec<T>, mut fails: impl FnMut(&[T]) -> bool) -> Vec<T> {
    let mut size = items.len();
    while size > 0 {
        let before = items.len();
        let mut end = before;
        while end > 0 {
            let start = end.saturating_sub(size);
            let rest = [&items[..start], &items[end..]].concat();
            if fails(&rest) {
                items = rest;
            }
            end = start;
        }
        size = if items.len() < before { size.min(items.len().div_ceil(2)) } else { size / 2 };
    }
    items
}
