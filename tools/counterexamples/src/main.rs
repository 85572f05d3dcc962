//! Searches for the shortest run in which each switch of the paper's Raft violates a guarantee, and
//! updates `counterexamples.txt`. A recorded run stays if it is still valid and none is shorter.
//!
//! ```sh
//! cd tools/counterexamples && cargo run --release -- FIRST_SEED SEEDS [SWITCH…]
//! ```
#![forbid(unsafe_code)]

use std::error::Error;
use std::ops::Range;

use tenure_lab_models::raft::{Counterexample, PaperRaft, Switch};
use tenure_raft_tester::{Case, Ending, Plan, Random, Rule, play, shrink};

const FILE: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../../lab/lab-models/src/raft/counterexamples.txt");
/// The number of failures after which the search for one switch ends.
const FAILURES: usize = 6;
/// The number of random changes that are tried on the best run of a switch.
const MUTATIONS: usize = 2_500;

fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [first, count, names @ ..] = &arguments[..] else {
        return Err("usage: FIRST_SEED SEEDS [SWITCH…]".into());
    };
    let first: u64 = first.parse()?;
    let seeds = first..first + count.parse::<u64>()?;
    let mut paragraphs = Vec::new();
    for &switch in Switch::BASIC {
        let mut plans = Vec::from_iter(Counterexample::of(switch).map(|known| known.plan));
        let is_selected = names.is_empty() || names.iter().any(|name| name == switch.name());
        if is_selected {
            plans.extend(search(switch, seeds.clone()));
        }
        let found = plans.iter().filter_map(|plan| simplify(switch, plan));
        let Some(mut best) = found.min_by_key(rank) else {
            println!("{:<24} none found", switch.name());
            continue;
        };
        if is_selected {
            best = shorten(switch, best, Random::new(first));
        }
        let Plan { steps, length_ms, .. } = &best.plan;
        println!(
            "{:<24} {} steps, {length_ms} ms: {}",
            switch.name(),
            steps.len(),
            best.rule.name()
        );
        paragraphs.push(best.to_text(switch));
    }
    Ok(std::fs::write(FILE, paragraphs.join("\n"))?)
}

/// Prefers a property of figure 3, and then few steps, few nodes and little time.
fn rank(Counterexample { rule, plan }: &Counterexample) -> (bool, usize, u64) {
    (*rule == Rule::Linearizability, plan.steps.len() + plan.nodes, plan.length_ms)
}

fn search(switch: Switch, seeds: Range<u64>) -> Vec<Plan> {
    let ignored = [&Rule::INVARIANTS[..], &Rule::PROGRESS].concat();
    let program = &mut PaperRaft::new(&[switch]);
    let failures = seeds.filter_map(|seed| {
        let case = Case::new(switch.stage(), seed, &ignored);
        let run = case.run(program);
        run.violated().filter(|rule| Rule::GUARANTEES.contains(rule))?;
        Some(shrink(program, &case, run, &mut |_| {}).plan)
    });
    failures.take(FAILURES).collect()
}

/// Removes the steps that a failing plan does not need, also from its recovery phase.
fn simplify(switch: Switch, plan: &Plan) -> Option<Counterexample> {
    let mut best = verify(switch, plan)?;
    for position in (0..best.plan.steps.len()).rev() {
        let mut shorter = best.plan.clone();
        if position < shorter.steps.len() {
            shorter.steps.remove(position);
            best = verify(switch, &shorter).filter(|it| it.rule == best.rule).unwrap_or(best);
        }
    }
    Some(best)
}

/// Tries other seeds, earlier times and fewer steps, and keeps each run that is no worse.
fn shorten(switch: Switch, mut best: Counterexample, mut random: Random) -> Counterexample {
    for _ in 0..MUTATIONS {
        let mut plan = best.plan.clone();
        if random.below(2) == 0 {
            plan.seed = random.below(1_000);
        }
        let position = random.below(plan.steps.len() as u64) as usize;
        if random.below(4) == 0 && !plan.steps.is_empty() {
            plan.steps.remove(position);
        }
        let limit_ms = plan.length_ms >> random.below(4);
        let shift_ms = random.below(limit_ms);
        for step in &mut plan.steps[position..] {
            step.at_ms = step.at_ms.saturating_sub(shift_ms);
        }
        best = verify(switch, &plan).filter(|it| rank(it) <= rank(&best)).unwrap_or(best);
    }
    best
}

/// Returns `plan` as a script that ends at its violation, if it violates a guarantee.
fn verify(switch: Switch, plan: &Plan) -> Option<Counterexample> {
    let trace = play(&mut PaperRaft::new(&[switch]), plan);
    let violation = trace.violation.filter(|it| Rule::GUARANTEES.contains(&it.rule))?;
    let length_ms = violation.at_ms + 1;
    let plan = Plan { steps: trace.steps, length_ms, ending: Ending::Stop, ..plan.clone() };
    Some(Counterexample { rule: violation.rule, plan })
}
