//! Plants known faults in a copy of the tree, and checks that the simulator detects each of them.
//!
//! The copy is built once, with each fault behind its own run-time switch
//! (docs/internals/design/testing.md). The program exits with 1 if a fault no longer
//! applies to the source, if the rule that it names does not find it while all other rules are off,
//! if a rule has no fault, or if a checker fails while no fault is enabled.

#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod exhaustive;
mod fault;
mod hunt;
mod place;
mod rules;
mod tree;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use fault::Fault;
use hunt::{Bounds, Outcome, hunt};
use tree::{Simulator, Source, VARIABLE};

/// The maximum number of seeds in which an assertion may fail before a fault's own rule does.
const MAX_PREEMPTIONS: u64 = 200;

const USAGE: &str =
    "tests/planted/run [--only NAME…] [--tenth K] [--max-seeds N] [--from N] [--head] \
    [--list]
    [--build] [--unproven] [--exhaustive] [--servers] [--copy] [--real-server]

  --only NAME…   search only for these faults
  --tenth K      search for every tenth fault, starting with the K-th
  --max-seeds N  maximum seeds for each fault (default 10000)
  --from N       first seed (default 1)
  --head         plant the faults in the last commit instead of the working tree
  --list         list the faults, and exit
  --build        build both simulators with the faults, check that each rule has one, and exit
  --exhaustive   search for the faults of the Raft core with the model checker
  --servers      search for the faults of tests/planted/servers, in whole servers
  --unproven     search for the faults that no seed has detected so far
  --copy         copy the tree with the faults, print its directory, and exit
  --real-server  build a real server with the faults, print its path, and exit";

/// The command-line arguments, which `USAGE` describes.
#[derive(Debug)]
struct Arguments {
    only: Vec<String>,
    tenth: Option<u64>,
    simulator: Simulator,
    max_seeds: u64,
    from: u64,
    source: Source,
    list: bool,
    build: bool,
    unproven: bool,
    exhaustive: bool,
    copy: bool,
    real_server: bool,
}

fn main() -> ExitCode {
    match parse(std::env::args().skip(1)).and_then(|arguments| run(&arguments)) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(why) => {
            eprintln!("{why}");
            ExitCode::FAILURE
        }
    }
}

fn parse(words: impl Iterator<Item = String>) -> Result<Arguments, String> {
    let mut arguments = Arguments {
        only: Vec::new(),
        tenth: None,
        simulator: Simulator::Core,
        max_seeds: 10_000,
        from: 1,
        source: Source::WorkingTree,
        list: false,
        build: false,
        unproven: false,
        exhaustive: false,
        copy: false,
        real_server: false,
    };
    let mut words = words.peekable();
    while let Some(word) = words.next() {
        let mut number = || words.next().and_then(|word| word.parse::<u64>().ok()).ok_or(USAGE);
        match word.as_str() {
            "--tenth" => arguments.tenth = Some(number()? % 10),
            "--max-seeds" => arguments.max_seeds = number()?.max(1),
            "--servers" => arguments.simulator = Simulator::Servers,
            "--from" => arguments.from = number()?,
            "--head" => arguments.source = Source::Head,
            "--list" => arguments.list = true,
            "--build" => arguments.build = true,
            "--unproven" => arguments.unproven = true,
            "--exhaustive" => arguments.exhaustive = true,
            "--copy" => arguments.copy = true,
            "--real-server" => arguments.real_server = true,
            "--only" => {
                while let Some(name) = words.next_if(|word| !word.starts_with("--")) {
                    arguments.only.push(name);
                }
            }
            _ => return Err(USAGE.to_owned()),
        }
    }
    Ok(arguments)
}

fn run(arguments: &Arguments) -> Result<bool, String> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let root = root.canonicalize().map_err(|error| format!("{}: {error}", root.display()))?;
    if arguments.copy || arguments.real_server {
        let target_dir = target_dir(&root);
        let mut path =
            tree::copy(&root, &target_dir, arguments.source, &tree::proven_faults(&root)?)?;
        if arguments.real_server {
            path = tree::build_real_server(&path, &target_dir)?;
        }
        println!("{}", path.display());
        return Ok(true);
    }
    let directory = root.join(arguments.simulator.faults());
    let faults = if arguments.unproven {
        fault::read(&directory.join("unproven.txt"))?
    } else {
        fault::read_all(&directory)?
    };
    let chosen = choose(&faults, arguments)?;
    if arguments.list {
        for Fault { theme, name, what, .. } in &chosen {
            println!("{theme:<14} {name:<34} {what}");
        }
        println!("{} faults", chosen.len());
        return Ok(true);
    }
    let began = Instant::now();
    // Plants all faults even if only some are tested, so that every run checks that they all still
    // apply.
    let planted = if arguments.unproven { faults.clone() } else { tree::proven_faults(&root)? };
    let simulators: &[Simulator] =
        if arguments.build { &Simulator::ALL } else { &[arguments.simulator] };
    let binaries = tree::build(&root, &target_dir(&root), arguments.source, simulators, &planted)?;
    println!("{} faults planted and built in {} s", planted.len(), began.elapsed().as_secs());
    // With `--only`, a fault can be tried before the other rules have theirs.
    if arguments.only.is_empty() {
        for &simulator in simulators {
            let faults = fault::read_all(&root.join(simulator.faults()))?;
            rules::check(&binaries.join(simulator.binary()), simulator, &faults)?;
        }
    }
    if arguments.build {
        return Ok(true);
    }
    let binary = binaries.join(arguments.simulator.binary());
    if arguments.exhaustive {
        return exhaustive::search_all(&binary, &chosen);
    }
    // The control run is skipped with `--only`, which is used to test a few faults repeatedly.
    let is_sound = !arguments.only.is_empty() || hunt_nothing(&binary, arguments);
    let found = chosen.iter().filter(|fault| hunt_one(&binary, fault, arguments)).count();
    println!("{found} of {} caught, in {} s", chosen.len(), began.elapsed().as_secs());
    Ok(is_sound && found == chosen.len())
}

fn choose<'a>(faults: &'a [Fault], arguments: &Arguments) -> Result<Vec<&'a Fault>, String> {
    if let Some(name) =
        arguments.only.iter().find(|name| faults.iter().all(|fault| fault.name != **name))
    {
        return Err(format!("there is no fault {name}"));
    }
    let is_chosen = |&(at, fault): &(u64, &Fault)| {
        (arguments.only.is_empty() || arguments.only.contains(&fault.name))
            && arguments.tenth.is_none_or(|tenth| at % 10 == tenth)
    };
    Ok((0..).zip(faults).filter(is_chosen).map(|(_, fault)| fault).collect())
}

fn target_dir(root: &Path) -> PathBuf {
    // Relative to the root, where `tests/planted/run` starts cargo.
    root.join(std::env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into()))
}

fn bounds(simulator: Simulator, from: u64, max_seeds: u64) -> Bounds {
    // An upper bound on the time of one seed, even on the slowest machine.
    let seed_ms = if simulator == Simulator::Core { 100 } else { 5000 };
    Bounds {
        simulator,
        from,
        max_seeds,
        time_limit: Duration::from_millis(120_000 + max_seeds * seed_ms),
    }
}

/// Plays seeds with no fault enabled, and returns whether they all pass. This control run shows
/// that the switches themselves break nothing.
fn hunt_nothing(binary: &Path, &Arguments { simulator, from, .. }: &Arguments) -> bool {
    let sound_seeds = if simulator == Simulator::Core { 500 } else { 50 };
    let began = Instant::now();
    let outcome = hunt(binary, None, &[], bounds(simulator, from, sound_seeds));
    let seconds = began.elapsed().as_secs_f64();
    match outcome {
        Outcome::Passed => {
            println!(
                "nothing is seen in {sound_seeds} seeds with none switched on ({seconds:.1} s)"
            );
        }
        Outcome::Caught { checker, cause, seeds } => {
            println!("WITH NONE SWITCHED ON seed {}: {checker}: {cause}", from + seeds - 1);
            return false;
        }
        Outcome::Broken(why) => {
            println!("WITH NONE SWITCHED ON: {why}");
            return false;
        }
    }
    true
}

/// Plays seeds with `fault` until the fault's own rule fails. Assertions cannot be switched off, so
/// the search goes on after a seed in which one of them fails first.
fn hunt_by_rule(binary: &Path, fault: &Fault, arguments: &Arguments) -> Outcome {
    let &Arguments { simulator, from, max_seeds, .. } = arguments;
    let flags = simulator.arguments_for(fault);
    let mut played = 0;
    for _ in 0..MAX_PREEMPTIONS {
        let bounds = bounds(simulator, from + played, max_seeds - played);
        let outcome = hunt(binary, Some(&fault.name), &flags, bounds);
        let Outcome::Caught { checker, cause, seeds } = outcome else { return outcome };
        played += seeds;
        if fault.rule.as_ref().is_none_or(|rule| *rule == checker) {
            return Outcome::Caught { checker, cause, seeds: played };
        }
        if played == max_seeds {
            return Outcome::Passed;
        }
    }
    Outcome::Broken(format!("an assertion fails first in {MAX_PREEMPTIONS} seeds"))
}

/// Replays a failing seed without the fault. If the seed fails then too, the fault is not the
/// cause, and the outcome becomes `Broken`.
fn check_innocence(
    binary: &Path,
    fault: &Fault,
    &Arguments { simulator, from, .. }: &Arguments,
    outcome: Outcome,
) -> Outcome {
    let Outcome::Caught { seeds, .. } = &outcome else { return outcome };
    let seed = from + seeds - 1;
    match hunt(binary, None, &simulator.arguments_for(fault), bounds(simulator, seed, 1)) {
        Outcome::Passed => outcome,
        Outcome::Caught { checker, .. } => {
            Outcome::Broken(format!("seed {seed} fails without it, too: {checker}"))
        }
        Outcome::Broken(why) => Outcome::Broken(why),
    }
}

/// Searches for one fault, prints the outcome, and returns whether the fault was found.
fn hunt_one(binary: &Path, fault: &Fault, arguments: &Arguments) -> bool {
    let began = Instant::now();
    let simulator = arguments.simulator;
    let outcome = hunt_by_rule(binary, fault, arguments);
    let took = began.elapsed();
    let outcome = check_innocence(binary, fault, arguments, outcome);
    let Fault { name, what, .. } = fault;
    println!("{name:<12} {what}\n{:12} {outcome} ({:.1} s)", "", took.as_secs_f64());
    if let Outcome::Caught { cause, seeds, .. } = &outcome {
        println!("{:12} {}", "", cause.chars().take(160).collect::<String>());
        if !arguments.only.is_empty() {
            let seed = arguments.from + seeds - 1;
            let replay = match simulator {
                Simulator::Core => format!("sim --seed {seed} --short"),
                Simulator::Servers => format!("--from {seed} --log"),
            };
            let flags = simulator.arguments_for(fault).join(" ");
            println!("{:12} again: {VARIABLE}={name} {} {replay} {flags}", "", binary.display());
        }
    }
    matches!(outcome, Outcome::Caught { .. })
}
