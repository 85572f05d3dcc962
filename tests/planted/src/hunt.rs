//! Plays seeds with one fault switched on until a checker detects it.

use std::fmt;
use std::io::Read;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use crate::fault::Fault;
use crate::tree::{Simulator, VARIABLE};

/// How often it checks whether the seeds are done.
const LOOK: Duration = Duration::from_millis(20);

/// The seeds to play, and the time limit.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    /// The program that plays them.
    pub simulator: Simulator,
    /// The first seed.
    pub from: u64,
    /// How many.
    pub max_seeds: u64,
    /// A run that takes longer is given up.
    pub time_limit: Duration,
}

/// The result.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// A checker detected it.
    Caught {
        /// The checker.
        checker: String,
        /// Its message.
        cause: String,
        /// The number of seeds up to that one.
        seeds: u64,
    },
    /// No checker detected it.
    Passed,
    /// The simulator itself failed.
    Broken(String),
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Outcome::Caught { seeds, .. } => write!(f, "{} after {seeds}", self.verdict_of()),
            Outcome::Passed => write!(f, "NOT CAUGHT"),
            Outcome::Broken(why) => write!(f, "BROKEN: {why}"),
        }
    }
}

impl Outcome {
    /// The name of the checker in the table. The members' own assertions are not checkers, and are
    /// listed separately.
    pub fn verdict_of(&self) -> String {
        match self {
            Outcome::Caught { checker, .. } if checker == "assertion" => "an assertion".into(),
            Outcome::Caught { checker, .. } => checker.clone(),
            Outcome::Passed | Outcome::Broken(_) => "none".into(),
        }
    }
}

/// Plays seeds with one fault switched on, or with none.
pub fn hunt(binary: &Path, fault: Option<&Fault>, bounds: Bounds) -> Outcome {
    let Bounds { simulator, from, max_seeds, time_limit } = bounds;
    let mut command = Command::new(binary);
    command.args((simulator == Simulator::Core).then_some("sim"));
    command.args(["--from", &from.to_string(), "--seeds", &max_seeds.to_string()]);
    command.env_remove(VARIABLE).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null());
    if let Some(fault) = fault {
        command.env(VARIABLE, &fault.name);
        command.args(fault.needs.iter().flat_map(|text| ["--having", text]));
    }
    let mut child = match command.spawn() {
        Ok(child) => child,
        Err(error) => return Outcome::Broken(format!("{}: {error}", binary.display())),
    };
    let ended = wait(&mut child, time_limit);
    let mut output = String::new();
    if let Some(stdout) = &mut child.stdout {
        // Output that cannot be read names no failure, and that is reported below.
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

/// Waits for the end of the process; returns whether it succeeded.
fn wait(child: &mut Child, time_limit: Duration) -> Result<bool, String> {
    let began = Instant::now();
    loop {
        match child.try_wait() {
            Ok(Some(status)) => return Ok(status.success()),
            Ok(None) if began.elapsed() < time_limit => std::thread::sleep(LOOK),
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

/// `seed 17 fails after 3.141592 s: checker: cause`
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
