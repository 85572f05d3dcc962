//! Plays seeds with one fault enabled, until a checker detects the fault.

use std::fmt;
use std::io::Read;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use crate::tree::{Simulator, VARIABLE};

/// The interval at which the simulator's process is polled for its exit.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The limits of a search: the seeds to play, and the time limit.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    /// The simulator that plays the seeds.
    pub simulator: Simulator,
    /// The first seed.
    pub from: u64,
    /// Maximum number of seeds to play.
    pub max_seeds: u64,
    /// Time limit for the whole search, after which the simulator is killed.
    pub time_limit: Duration,
}

/// The outcome of the search for one fault.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// A checker detected the fault.
    Caught {
        /// The name of the checker.
        checker: String,
        /// The checker's message.
        cause: String,
        /// The number of seeds played, including the seed that failed.
        seeds: u64,
    },
    /// All seeds passed: no checker detected the fault.
    Passed,
    /// The search itself failed, for this reason. For example, the simulator crashed or timed out.
    Broken(String),
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Outcome::Caught { checker, seeds, .. } => write!(f, "{checker} after {seeds}"),
            Outcome::Passed => write!(f, "NOT CAUGHT"),
            Outcome::Broken(why) => write!(f, "BROKEN: {why}"),
        }
    }
}

/// Plays seeds with the named fault enabled, or with no fault if it is `None`. `flags` are further
/// arguments of the simulator.
pub fn hunt(binary: &Path, fault: Option<&str>, flags: &[&str], bounds: Bounds) -> Outcome {
    let Bounds { simulator, from, max_seeds, time_limit } = bounds;
    let mut command = Command::new(binary);
    command.args((simulator == Simulator::Core).then_some("sim"));
    command.args(["--from", &from.to_string(), "--seeds", &max_seeds.to_string()]);
    command.env_remove(VARIABLE).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null());
    command.envs(fault.map(|name| (VARIABLE, name)));
    command.args(flags);
    let mut child = match command.spawn() {
        Ok(child) => child,
        Err(error) => return Outcome::Broken(format!("{}: {error}", binary.display())),
    };
    let ended = wait(&mut child, time_limit);
    let mut output = String::new();
    if let Some(stdout) = &mut child.stdout {
        // If the output cannot be read, it names no failing seed, which is reported below.
        let _ = stdout.read_to_string(&mut output);
    }
    match ended {
        Err(why) => Outcome::Broken(why),
        Ok(true) => Outcome::Passed,
        Ok(false) => output
            .lines()
            .find_map(|line| parse_failure(line, from))
            .unwrap_or_else(|| Outcome::Broken("the simulator failed and named no seed".into())),
    }
}

/// Waits for the process to exit, and returns whether it succeeded. After `time_limit`, kills the
/// process and returns an error.
fn wait(child: &mut Child, time_limit: Duration) -> Result<bool, String> {
    let began = Instant::now();
    loop {
        match child.try_wait() {
            Ok(Some(status)) => return Ok(status.success()),
            Ok(None) if began.elapsed() < time_limit => std::thread::sleep(POLL_INTERVAL),
            Ok(None) => {
                let killed = child.kill().and_then(|()| child.wait());
                return Err(format!(
                    "no end after {} s{}",
                    time_limit.as_secs(),
                    if killed.is_ok() { "" } else { "!" }
                ));
            }
            Err(error) => return Err(error.to_string()),
        }
    }
}

/// Parses a line of the form `seed 17 fails after 3.141592 s: checker: cause`. `from` is the first
/// seed of the search.
fn parse_failure(line: &str, from: u64) -> Option<Outcome> {
    let (seed, rest) = line.strip_prefix("seed ")?.split_once(" fails after ")?;
    let (_, violation) = rest.split_once(" s: ")?;
    let (checker, cause) = violation.split_once(": ")?;
    let seeds = seed.parse::<u64>().ok()?.checked_sub(from)? + 1;
    Some(Outcome::Caught { checker: checker.to_owned(), cause: cause.to_owned(), seeds })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn simulator_failure_line_is_parsed() {
        let outcome = parse_failure("seed 17 fails after 3.141592 s: log-matching: 5@2: twice", 11);
        let Some(Outcome::Caught { checker, cause, seeds }) = outcome else {
            panic!("{outcome:?}")
        };
        assert_eq!((checker.as_str(), cause.as_str(), seeds), ("log-matching", "5@2: twice", 7));
        assert_eq!(parse_failure("17/100 seeds in 3 s", 1), None);
    }
}
