//! `tenure sim`: runs the simulator, with one seed to examine or many seeds to find one that fails.
//!
//! The simulator has one thread and no clock. This module adds parallel runs (one per thread), the
//! choice of seeds, the progress bar and the exit code.

use std::io::{IsTerminal, Write};
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use clap::{Args, ValueEnum};
use tenure_sim::exhaustive::{Explored, Scenario, search};
use tenure_sim::{
    Coverage, Detail, Failure, Plan, Report, Rule, Run, Setting, Shrunk, Table, UnknownRule,
    Verdict, run, run_traced, shrink,
};

use crate::lab;
use crate::stdout::print_line;

/// Interval between updates of the progress bar.
const REDRAW: Duration = Duration::from_millis(200);
/// The default number of seeds to run.
const DEFAULT_SEEDS: u64 = 100;
/// The number of seeds in which every rule's subject and every coverage mark must occur, unless
/// flags change the plans.
const SEEDS_FOR_ALL_RULES: u64 = 2_000;
/// The name under which a failed assertion is reported, like the violation of a rule.
const ASSERTION: &str = "assertion";

/// The arguments of `sim`.
#[derive(Debug, Args)]
#[command(after_help = "Without --seed, it runs --seeds consecutive seeds from a random \
        starting point, and stops at the first failure. It then prints in how many runs each rule \
        passed, failed or was skipped, and fails if a rule skipped more than a fifth of them.")]
pub(crate) struct SimArguments {
    /// Run this seed
    #[arg(long, value_name = "N", conflicts_with_all = ["seeds", "from"])]
    seed: Option<u64>,
    /// Check every state of a small scenario instead of running seeds; `all` for all scenarios
    #[arg(long, value_name = "SCENARIO", exclusive = true)]
    exhaustive: Option<String>,
    /// List the rules that the checkers enforce
    #[arg(long, exclusive = true)]
    rules: bool,
    #[command(flatten)]
    trace_arguments: TraceArguments,
    /// Run this many seeds, on all cores
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    seeds: Option<u64>,
    /// Begin with this seed instead of a random one
    #[arg(long, value_name = "N")]
    from: Option<u64>,
    /// The number of parallel runs [default: all cores]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=1024))]
    jobs: Option<u64>,
    /// Continue after a failure, and list all failures
    #[arg(long)]
    keep_going: bool,
    /// Shrink the first failure to a smaller run that fails in the same way
    #[arg(long, conflicts_with_all = ["keep_going", "trace", "short"])]
    shrink: bool,
    #[command(flatten)]
    changes: Changes,
}

/// The flags that set the level of detail of a trace.
#[derive(Clone, Copy, Debug, Args)]
struct TraceArguments {
    /// Print everything that happens: every message, every write, every fault
    #[arg(long, requires = "seed")]
    trace: bool,
    /// Print only changes of state
    #[arg(long, requires = "seed", conflicts_with = "trace")]
    short: bool,
}

/// The flags that override the simulation parameters drawn from a seed.
#[derive(Clone, Debug, Args)]
struct Changes {
    /// The kind of plan that is drawn from the seed
    #[arg(long, value_enum, default_value_t = Mix::Swarm)]
    mix: Mix,
    /// Override the seed's number of members
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=15))]
    members: Option<u64>,
    /// Override the seed's duration of the fault phase, in seconds
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=86_400))]
    seconds: Option<u64>,
    /// Override a parameter of the plan, by the name that --shrink prints; may be repeated
    #[arg(long = "set", value_name = "NAME=N")]
    settings: Vec<Setting>,
    /// Switch off all rules but this one; `assertion` switches off all of them
    #[arg(long, value_name = "RULE", value_parser = parse_rule)]
    only_rule: Option<&'static str>,
}

fn parse_rule(name: &str) -> Result<&'static str, UnknownRule> {
    if name == ASSERTION { Ok(ASSERTION) } else { name.parse().map(Rule::name) }
}

/// The presets for a simulation run's cluster, workload and faults.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Mix {
    /// Everything drawn from the seed: sizes, rates, the kinds of faults
    Swarm,
    /// Three members, crashes and partitions, about thirty operations a second
    Typical,
    /// No faults
    Calm,
}

impl Changes {
    fn plan(&self, seed: u64) -> Plan {
        let mut plan = match self.mix {
            Mix::Swarm => Plan::from_seed(seed),
            Mix::Typical => Plan::typical(seed),
            Mix::Calm => Plan::calm(seed),
        };
        if let Some(members) = self.members {
            plan.cluster.members = members as usize;
        }
        if let Some(seconds) = self.seconds {
            plan.faults_us = seconds * 1_000_000;
        }
        for setting in &self.settings {
            setting.apply(&mut plan);
        }
        if let Some(only) = self.only_rule {
            plan.rules_off = Rule::ALL.iter().copied().filter(|rule| rule.name() != only).collect();
        }
        plan
    }

    /// Whether no flag overrides the parameters that a seed draws.
    fn is_empty(&self) -> bool {
        let Changes { mix, members, seconds, settings, only_rule } = self;
        *mix == Mix::Swarm
            && members.is_none()
            && seconds.is_none()
            && settings.is_empty()
            && only_rule.is_none()
    }

    /// Returns instructions for reproducing the simulation run of `seed`.
    ///
    /// They include a link to the run in `tenure lab` only if no flag overrides the run's
    /// parameters, because that link carries only the seed.
    fn how_to_see(&self, seed: u64) -> String {
        let replay = format!("to reproduce it: {}", self.replay(seed));
        if self.is_empty() {
            format!("{replay}\nor `tenure lab`, and then {}#seed={seed}", lab::default_url())
        } else {
            replay
        }
    }

    /// Returns the shell command that replays `seed` with a trace.
    fn replay(&self, seed: u64) -> String {
        let mut command = format!("cargo sim --seed {seed} --trace");
        match self.mix {
            Mix::Swarm => {}
            Mix::Typical => command += " --mix typical",
            Mix::Calm => command += " --mix calm",
        }
        for (flag, value) in [("members", self.members), ("seconds", self.seconds)] {
            if let Some(value) = value {
                command += &[" --", flag, " ", &value.to_string()].concat();
            }
        }
        for setting in &self.settings {
            command += &[" --set ", &setting.to_string()].concat();
        }
        if let Some(rule) = self.only_rule {
            command += &[" --only-rule ", rule].concat();
        }
        command
    }
}

/// Runs `tenure sim`.
pub(crate) fn main(arguments: &SimArguments) -> ExitCode {
    if let Some(name) = &arguments.exhaustive {
        return search_all(name);
    }
    if arguments.rules {
        for rule in Rule::ALL {
            print_line(rule.name());
        }
        return ExitCode::SUCCESS;
    }
    match arguments.seed {
        Some(seed) => play_one(arguments, seed),
        None => play_many(arguments),
    }
}

fn search_all(name: &str) -> ExitCode {
    let (chosen, others): (Vec<_>, Vec<_>) =
        Scenario::all().into_iter().partition(|it| name == "all" || it.name == name);
    if chosen.is_empty() {
        let names: Vec<&str> = others.iter().map(|scenario| scenario.name).collect();
        eprintln!("unknown scenario {name:?}; available: {}", names.join(", "));
        return ExitCode::from(2);
    }
    for scenario in chosen {
        let name = scenario.name;
        let began = Instant::now();
        match search(&scenario) {
            Ok(Explored { states, transitions, max_commit_index }) => print_line(&format!(
                "{name}: {states} states, {transitions} transitions, \
                 commit index up to {max_commit_index}, {:.1} s",
                began.elapsed().as_secs_f64()
            )),
            Err(counterexample) => {
                print_line(&format!("{name} fails: {counterexample}"));
                return ExitCode::FAILURE;
            }
        }
    }
    ExitCode::SUCCESS
}

fn play_one(arguments: &SimArguments, seed: u64) -> ExitCode {
    let plan = arguments.changes.plan(seed);
    print_line(&format!("seed {seed}: {}", plan.summary()));
    let began = Instant::now();
    let TraceArguments { trace, short } = arguments.trace_arguments;
    let outcome = if trace || short {
        let detail = if trace { Detail::Full } else { Detail::Short };
        let mut out = std::io::BufWriter::new(std::io::stdout());
        // Write errors are ignored: a pager may close the pipe early.
        run_traced(plan, detail, Box::new(move |line| drop(writeln!(out, "{line}"))))
    } else {
        run(plan)
    };
    match outcome {
        Ok(report) => {
            print_report(&report, arguments.changes.only_rule, began.elapsed());
            ExitCode::SUCCESS
        }
        Err(failure) => {
            print_line(&failure.to_string());
            if !trace {
                print_line(&arguments.changes.how_to_see(seed));
            }
            if arguments.shrink {
                shrink_failure(arguments, failure);
            }
            ExitCode::FAILURE
        }
    }
}

/// Searches for a smaller run that fails in the same way, and prints how to reproduce it.
fn shrink_failure(arguments: &SimArguments, failure: Failure) {
    std::panic::set_hook(Box::new(|_| {}));
    let seed = failure.seed;
    let mut changes = arguments.changes.clone();
    let Shrunk { settings, failure, runs } = shrink(&changes.plan(seed), failure);
    print_line(&format!("shrunk in {runs} runs, with {} settings: {failure}", settings.len()));
    changes.settings.extend(settings);
    print_line(&changes.how_to_see(seed));
}

fn print_report(report: &Report, only_rule: Option<&str>, took: Duration) {
    let Report { simulated_us, events, operations, completed, committed, checkpoint_bytes, .. } =
        report;
    let Report { trace_hash, coverage, .. } = report;
    let seconds = *simulated_us as f64 / 1e6;
    let outcome = match only_rule {
        None => "no rule was broken".to_owned(),
        Some(ASSERTION) => "no assertion failed".to_owned(),
        Some(rule) if report.verdicts.contains_key(rule) => format!("{rule} was not broken"),
        Some(rule) => format!("the subject of {rule} did not occur"),
    };
    let text = format!(
        "{outcome} in {seconds:.1} simulated seconds ({:.0} a second): \
         {events} events, {operations} operations, {completed} answered, \
         {committed} entries committed, {checkpoint_bytes} bytes of checkpoints, \
         trace {trace_hash:016x}\n{coverage}",
        seconds / took.as_secs_f64()
    );
    print_line(text.trim_end());
    for (rule, verdict) in &report.verdicts {
        if *verdict != Verdict::Passed {
            print_line(&format!("{rule} was {verdict}"));
        }
    }
}

/// The combined results of all runs.
struct Totals {
    runs: u64,
    simulated_us: u64,
    operations: u64,
    coverage: Coverage,
    verdicts: Table,
    failures: Vec<Failure>,
}

impl Totals {
    fn new(changes: &Changes) -> Totals {
        let names = Rule::ALL.iter().map(|rule| rule.name());
        let names = names.filter(|&name| changes.only_rule.is_none_or(|only| only == name));
        Totals {
            runs: 0,
            simulated_us: 0,
            operations: 0,
            coverage: Coverage::default(),
            verdicts: Table::new(names),
            failures: Vec::new(),
        }
    }

    fn add(&mut self, outcome: Result<Report, Failure>) {
        self.runs += 1;
        match outcome {
            Ok(report) => {
                self.simulated_us += report.simulated_us;
                self.operations += report.operations;
                self.coverage.add(&report.coverage);
                self.verdicts.add(&report.verdicts);
            }
            Err(failure) => {
                self.verdicts.add(&failure.verdicts);
                self.failures.push(failure);
            }
        }
    }

    /// Describes each rule that has judged too few of the runs, and each situation that they should
    /// have reached. `changes` are the flags with which the runs were played.
    fn blind_spots(&self, changes: &Changes) -> Vec<String> {
        let mut lines: Vec<String> =
            self.verdicts.blind().iter().map(ToString::to_string).collect();
        if self.runs >= SEEDS_FOR_ALL_RULES && changes.is_empty() {
            let idle = self.verdicts.never_judged().into_iter();
            lines.extend(idle.map(|rule| format!("{rule} has judged none of the runs")));
            let missing = self.coverage.missing().into_iter();
            lines.extend(missing.map(|mark| format!("no run has reached the situation {mark:?}")));
        }
        lines
    }

    fn line(&self, of: u64, took: Duration) -> String {
        let simulated_s = self.simulated_us as f64 / 1e6;
        let took_s = took.as_secs_f64().max(1e-9);
        format!(
            "{}/{of} seeds in {took_s:.0} s, {:.1} a second; \
             {:.0} simulated seconds a second, {:.0} operations in each",
            self.runs,
            self.runs as f64 / took_s,
            simulated_s / took_s,
            self.operations as f64 / simulated_s.max(1e-9),
        )
    }
}

fn play_many(arguments: &SimArguments) -> ExitCode {
    let count = arguments.seeds.unwrap_or(DEFAULT_SEEDS);
    let first = arguments.from.unwrap_or_else(fresh_seed);
    let cores = std::thread::available_parallelism().map_or(1, |cores| cores.get() as u64);
    let jobs = arguments.jobs.unwrap_or(cores).min(count.max(1));
    print_line(&format!(
        "seeds {first} to {} on {jobs} threads",
        first.saturating_add(count).saturating_sub(1)
    ));
    // Silence the panic hook: a failed assertion is reported as the failure of its seed.
    std::panic::set_hook(Box::new(|_| {}));
    let began = Instant::now();
    let totals = play_on_threads(arguments, first, count, jobs, began);
    print_line(&totals.verdicts.to_string());
    print_line(&totals.line(count, began.elapsed()));
    let blind_spots = totals.blind_spots(&arguments.changes);
    for line in &blind_spots {
        print_line(line);
    }
    for failure in &totals.failures {
        print_line(&format!("{failure}\n{}", arguments.changes.how_to_see(failure.seed)));
    }
    if arguments.shrink
        && let Some(failure) = totals.failures.first()
    {
        shrink_failure(arguments, failure.clone());
    }
    if !totals.failures.is_empty() || !blind_spots.is_empty() {
        return ExitCode::FAILURE;
    }
    let missing = totals.coverage.missing();
    if !missing.is_empty() {
        print_line(&format!("not covered by these runs: {missing:?}"));
    }
    ExitCode::SUCCESS
}

fn play_on_threads(
    arguments: &SimArguments,
    first: u64,
    count: u64,
    jobs: u64,
    began: Instant,
) -> Totals {
    let next = AtomicU64::new(0);
    let stop = AtomicBool::new(false);
    let (outcomes, received) = channel();
    let mut totals = Totals::new(&arguments.changes);
    std::thread::scope(|scope| {
        for _ in 0..jobs {
            let outcomes = outcomes.clone();
            let changes = &arguments.changes;
            let shared = (&next, &stop);
            scope.spawn(move || play_seeds(changes, first, count, shared, &outcomes));
        }
        drop(outcomes);
        let shows_bar = std::io::stderr().is_terminal();
        let mut redraw_at = Instant::now();
        loop {
            match received.recv_timeout(REDRAW) {
                Ok(outcome) => totals.add(outcome),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => break,
            }
            if !totals.failures.is_empty() && !arguments.keep_going {
                stop.store(true, Ordering::Relaxed);
            }
            if shows_bar && Instant::now() >= redraw_at {
                redraw_at = Instant::now() + REDRAW;
                draw_bar(&totals, count, began.elapsed());
            }
        }
        if shows_bar {
            eprint!("\r\x1b[2K");
        }
    });
    totals
}

/// Runs seeds on one worker thread, taking each from the shared counter, until none is left or
/// `stop` is set.
fn play_seeds(
    changes: &Changes,
    first: u64,
    count: u64,
    (next, stop): (&AtomicU64, &AtomicBool),
    outcomes: &Sender<Result<Report, Failure>>,
) {
    while !stop.load(Ordering::Relaxed) {
        let number = next.fetch_add(1, Ordering::Relaxed);
        if number >= count {
            return;
        }
        let Some(seed) = first.checked_add(number) else { return };
        let Some(outcome) = play_unless_stopped(changes.plan(seed), stop).transpose() else {
            return;
        };
        if outcomes.send(outcome).is_err() {
            return;
        }
    }
}

/// Plays a plan to its end, or returns `None` once `stop` is set. A bug can make a run very slow,
/// and must not delay the report of another seed's failure.
fn play_unless_stopped(plan: Plan, stop: &AtomicBool) -> Result<Option<Report>, Failure> {
    const SLICE_US: u64 = 10_000;
    let mut run = Run::new(plan);
    while run.step()? {
        if stop.load(Ordering::Relaxed) {
            return Ok(None);
        }
        run.play_until(run.now_us() + SLICE_US)?;
    }
    Ok(Some(run.report()))
}

fn draw_bar(totals: &Totals, count: u64, took: Duration) {
    const WIDTH: u64 = 24;
    let done = (totals.runs * WIDTH).checked_div(count).unwrap_or(WIDTH).min(WIDTH) as usize;
    let bar = "█".repeat(done) + &"░".repeat(WIDTH as usize - done);
    eprint!("\r\x1b[2K{bar} {}", totals.line(count, took));
    // The bar is not essential.
    let _ = std::io::stderr().flush();
}

/// Returns an arbitrary seed, derived from the clock and short enough to type.
fn fresh_seed() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    (since.as_millis() as u64).wrapping_mul(1_000) % 1_000_000_000_000
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Words {
        #[command(flatten)]
        arguments: SimArguments,
    }

    fn parse(words: &str) -> Result<SimArguments, clap::Error> {
        Words::try_parse_from(words.split(' ')).map(|words| words.arguments)
    }

    #[test]
    fn the_replay_command_includes_overrides() {
        let arguments = parse("sim --seeds 5 --members 3 --mix typical").unwrap();
        let replay = arguments.changes.replay(17);
        assert_eq!(replay, "cargo sim --seed 17 --trace --mix typical --members 3");
        let again = parse(replay.strip_prefix("cargo ").unwrap()).unwrap();
        assert!(again.trace_arguments.trace && again.seed == Some(17));
        assert_eq!(again.changes.plan(17).cluster.members, 3);
        let set = parse("sim --seed 4 --set clients=1 --set loss-ppm=0").unwrap().changes.replay(4);
        assert_eq!(set, "cargo sim --seed 4 --trace --set clients=1 --set loss-ppm=0");
    }

    #[test]
    fn flags_that_contradict_each_other_are_refused() {
        for words in [
            "sim --seed 1 --seeds 2",
            "sim --trace",
            "sim --seed 1 --trace --short",
            "sim --members 0",
            "sim --seeds 0",
            "sim --shrink --keep-going",
            "sim --set colour=3",
            "sim --only-rule safety",
        ] {
            assert!(parse(words).is_err(), "{words}");
        }
    }

    #[test]
    fn only_the_chosen_rule_is_on() {
        let rules_on = |name| {
            let plan = parse(&format!("sim --only-rule {name}")).unwrap().changes.plan(1);
            Rule::ALL.iter().copied().filter(|it| !plan.rules_off.contains(it)).collect::<Vec<_>>()
        };
        assert_eq!(rules_on("progress"), [Rule::Progress]);
        assert_eq!(rules_on("assertion"), []);
    }

    #[test]
    fn a_batch_fails_if_a_rule_skips_too_many_runs_or_never_has_its_subject() {
        let changes = parse("sim").unwrap().changes;
        let mut totals = Totals::new(&changes);
        let mut verdicts: tenure_sim::Verdicts =
            Rule::ALL.iter().map(|rule| (rule.name(), Verdict::Passed)).collect();
        verdicts.insert("progress", Verdict::Skipped("why"));
        verdicts.remove("calm");
        (0..100).for_each(|_| totals.verdicts.add(&verdicts));
        let skipped = "progress has skipped 100 of the 100 runs with its subject, over a fifth";
        assert_eq!(totals.blind_spots(&changes), [skipped]);
        totals.runs = SEEDS_FOR_ALL_RULES;
        assert!(totals.blind_spots(&changes).contains(&"calm has judged none of the runs".into()));
    }

    #[test]
    fn every_seed_runs_once_with_any_number_of_threads() {
        let arguments = parse("sim --from 40 --seeds 7 --seconds 5 --mix calm").unwrap();
        let on_three = play_on_threads(&arguments, 40, 7, 3, Instant::now());
        let on_one = play_on_threads(&arguments, 40, 7, 1, Instant::now());
        assert_eq!((on_three.runs, on_three.failures.len()), (7, 0));
        assert_eq!((on_three.operations, on_three.coverage), (on_one.operations, on_one.coverage));
    }
}
