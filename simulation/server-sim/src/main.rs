//! The command that runs seeds of the whole-server simulation, or its fault map.
#![forbid(unsafe_code)]
#![warn(missing_docs)]

use std::process::ExitCode;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Instant;

use clap::{Args, Parser, Subcommand};
use tenure_server_sim::fault_map::{self, Cell, Verdict};
use tenure_server_sim::{Coverage, Outcome, Plan, Rule, elapsed, play};
use tenure_verdicts::Table;
use tracing_subscriber::fmt::format::Writer;

/// The number of seeds in which every rule's subject must occur, unless `--having` selects them.
const SEEDS_FOR_ALL_RULES: u64 = 1_000;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Runs complete servers and their clients under faults, from seeds. Exits with 1 if a seed fails,
/// if none is played, or if a rule skips more than a fifth of the runs that contain its subject.
#[derive(Parser)]
#[expect(clippy::struct_excessive_bools, reason = "they are flags")]
#[command(args_conflicts_with_subcommands = true)]
struct Arguments {
    #[command(subcommand)]
    mode: Option<Mode>,
    /// The first seed
    #[arg(long, default_value_t = 1)]
    from: u64,
    /// How many seeds
    #[arg(long, default_value_t = 1)]
    seeds: u64,
    /// Skip the seeds whose plan, as --log prints it, lacks this text; can be repeated
    #[arg(long)]
    having: Vec<String>,
    /// Ignore the violations of all other rules
    #[arg(long, value_name = "NAME", value_parser = parse_rule, conflicts_with = "pairs")]
    only_rule: Option<Rule>,
    /// Print the names of the rules, and exit
    #[arg(long)]
    rules: bool,
    /// Go on after a seed has failed
    #[arg(long)]
    keep_going: bool,
    /// Play each seed twice, and fail if the two runs differ
    #[arg(long)]
    twice: bool,
    /// Also play later seeds with the pairs of features and faults that have not been judged
    /// together; fail if a pair remains without a reason
    #[arg(long)]
    pairs: bool,
    /// Print the plan, and the log of the servers, the faults and the operator
    #[arg(long)]
    log: bool,
    /// How many seeds to play at a time; by default one for each core, and always one with --log
    #[arg(long)]
    jobs: Option<usize>,
}

#[derive(Subcommand)]
enum Mode {
    /// Run each cell of the fault map with the defaults and without adaptive mechanisms; exit with
    /// 1 if clients fare worse with the defaults
    Map(MapArguments),
}

#[derive(Args)]
#[expect(clippy::struct_excessive_bools, reason = "they are flags")]
struct MapArguments {
    /// Run only the cells whose name contains this text, in which ^ and $ match the ends of the
    /// name; if repeated, the name must contain each
    #[arg(long, value_name = "TEXT")]
    only: Vec<String>,
    /// Combine all timings, weaknesses and sizes, which triples the number of cells
    #[arg(long)]
    exhaustive: bool,
    /// The first seed of each cell
    #[arg(long, default_value_t = 1)]
    from: u64,
    /// The number of seeds over which a verdict other than "level" must hold
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u64).range(1..))]
    runs: u64,
    /// Print all cells, not only the worse ones
    #[arg(long)]
    all: bool,
    /// Print the names of the cells, and exit
    #[arg(long)]
    list: bool,
    /// Print the log of the servers, the fault and the clients
    #[arg(long)]
    log: bool,
    /// How many cells to run at a time; by default one for each core, and always one with --log
    #[arg(long)]
    jobs: Option<usize>,
}

fn parse_rule(name: &str) -> Result<Rule, &'static str> {
    Rule::from_name(name).ok_or("there is no such rule; see --rules")
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    if let Some(Mode::Map(arguments)) = &arguments.mode {
        return run_map(arguments);
    }
    if arguments.rules {
        for rule in Rule::ALL {
            println!("{}", rule.name());
        }
        return ExitCode::SUCCESS;
    }
    if arguments.log {
        start_log();
    }
    let began = Instant::now();
    let taken = AtomicU64::new(0);
    let played = AtomicU64::new(0);
    let failed = AtomicU64::new(0);
    let simulated_ms = AtomicU64::new(0);
    let coverage = Mutex::new(Coverage::default());
    let table = Mutex::new(empty_table(arguments.only_rule));
    let work = || {
        while arguments.keep_going || failed.load(Relaxed) == 0 {
            let number = taken.fetch_add(1, Relaxed);
            if number >= arguments.seeds {
                return;
            }
            let plan = Plan::from_seed(arguments.from + number);
            if !arguments.having.iter().all(|text| format!("{plan:?}").contains(text)) {
                continue;
            }
            let (outcome, has_passed) = check(&plan, &arguments);
            coverage.lock().expect("no thread panics").merge(&outcome.coverage);
            table.lock().expect("no thread panics").add(&outcome.verdicts);
            played.fetch_add(1, Relaxed);
            failed.fetch_add(u64::from(!has_passed), Relaxed);
            simulated_ms.fetch_add(outcome.duration.as_millis() as u64, Relaxed);
        }
    };
    run_on_threads(if arguments.log { Some(1) } else { arguments.jobs }, work);
    let played = played.into_inner();
    let failed = failed.into_inner();
    let table = table.into_inner().expect("no thread panics");
    println!("{table}");
    let blind = table.blind();
    for rule in &blind {
        println!("{rule}");
    }
    let draws_everything = arguments.having.is_empty() && played >= SEEDS_FOR_ALL_RULES;
    let unjudged = if draws_everything { table.never_judged() } else { Vec::new() };
    for rule in &unjudged {
        println!("{rule} has judged none of the runs");
    }
    println!(
        "{} of {played} seeds pass: {} s simulated in {:.1} s",
        played - failed,
        simulated_ms.into_inner() / 1000,
        began.elapsed().as_secs_f64()
    );
    let coverage = coverage.into_inner().expect("no thread panics");
    let is_covered = !arguments.pairs || cover_pairs(coverage, &arguments);
    let has_passed =
        failed == 0 && played > 0 && blind.is_empty() && unjudged.is_empty() && is_covered;
    if has_passed { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn start_log() {
    let timer: fn(&mut Writer<'_>) -> std::fmt::Result =
        |out| write!(out, "{:8.3}", elapsed().as_secs_f64());
    tracing_subscriber::fmt().with_timer(timer).with_ansi(false).with_target(false).init();
}

/// Runs `work` on `jobs` threads at once, by default on one for each core.
fn run_on_threads(jobs: Option<usize>, work: impl Fn() + Sync) {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| (0..jobs.unwrap_or(cores)).for_each(|_| drop(scope.spawn(&work))));
}

fn run_map(arguments: &MapArguments) -> ExitCode {
    let mut cells = Cell::all(arguments.exhaustive);
    cells.retain(|cell| arguments.only.iter().all(|text| format!("^{cell}$").contains(text)));
    if arguments.list {
        for cell in &cells {
            println!("{cell}");
        }
        return ExitCode::SUCCESS;
    }
    if arguments.log {
        start_log();
    }
    let began = Instant::now();
    let taken = AtomicU64::new(0);
    let verdicts = Mutex::new(Vec::new());
    run_on_threads(if arguments.log { Some(1) } else { arguments.jobs }, || {
        while let Some(&cell) = cells.get(taken.fetch_add(1, Relaxed) as usize) {
            match fault_map::compare(cell, arguments.from..arguments.from + arguments.runs) {
                Ok(comparison) => {
                    if arguments.all || arguments.log || comparison.verdict() == Verdict::Worse {
                        println!("{cell} {comparison}");
                    }
                    verdicts.lock().expect("no thread panics").push(comparison.verdict());
                }
                Err(violation) => {
                    println!("{cell} FAILS {}: {}", violation.checker, violation.what);
                }
            }
        }
    });
    let verdicts = verdicts.into_inner().expect("no thread panics");
    let [better, level, worse] = [Verdict::Better, Verdict::Level, Verdict::Worse]
        .map(|verdict| verdicts.iter().filter(|&&it| it == verdict).count());
    let failed = cells.len() - verdicts.len();
    println!(
        "{} cells in {:.1} s: {better} better, {level} level, {worse} worse, {failed} failed",
        cells.len(),
        began.elapsed().as_secs_f64()
    );
    if worse + failed == 0 && !cells.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Returns a table with a row for each rule that is on.
fn empty_table(only_rule: Option<Rule>) -> Table {
    let rules = Rule::ALL.iter().filter(|&&rule| only_rule.is_none_or(|only| only == rule));
    Table::new(rules.map(|rule| rule.name()))
}

/// Plays the next seeds whose plans have a pair that `coverage` lacks, and prints the pairs that
/// remain. Returns whether those seeds pass, and each remaining pair has a reason.
///
/// Only one in thousands of seeds draws two given steps of the operator, so consecutive seeds would
/// take a day to cover all pairs.
fn cover_pairs(mut coverage: Coverage, arguments: &Arguments) -> bool {
    const MAX_PLANS: usize = 1_000_000;
    const MAX_RUNS: usize = 30;
    let mut has_passed = true;
    for pair in coverage.missing().into_iter().filter(|pair| pair.reason.is_none()) {
        let plans = (arguments.from + arguments.seeds..).take(MAX_PLANS).map(Plan::from_seed);
        let mut plans = plans.filter(|plan| pair.is_planned_by(plan)).take(MAX_RUNS);
        while !coverage.contains(&pair)
            && let Some(plan) = plans.next()
        {
            let (outcome, is_ok) = check(&plan, arguments);
            coverage.merge(&outcome.coverage);
            has_passed &= is_ok;
        }
    }
    for pair in coverage.missing() {
        println!("never together: {pair}");
        has_passed &= pair.reason.is_some();
    }
    has_passed
}

/// Runs a plan, and prints the reason if it fails. Returns the outcome, and whether the plan
/// passed.
fn check(plan: &Plan, arguments: &Arguments) -> (Outcome, bool) {
    tracing::info!("{plan:?}");
    let outcome = play(plan, arguments.only_rule);
    let failure = match &outcome.violation {
        Some(violation) => Some(format!("{}: {}", violation.checker, violation.what)),
        None if arguments.twice && play(plan, arguments.only_rule) != outcome => {
            Some("determinism: a second run differs".to_owned())
        }
        None => None,
    };
    if let Some(failure) = &failure {
        println!(
            "seed {} fails after {:.3} s: {failure}",
            plan.seed,
            outcome.duration.as_secs_f64()
        );
    }
    (outcome, failure.is_none())
}
