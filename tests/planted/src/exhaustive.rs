//! Searches for the planted faults of the Raft core with the model checker. Many faults lie beyond
//! its bounds or break only liveness, so only some are expected to be found.

use std::path::Path;
use std::process::Command;

use crate::fault::Fault;
use crate::tree::VARIABLE;

/// The model checker's scenarios that take at most a few seconds, with the fastest first.
const SCENARIOS: [&str; 21] = [
    "election-small",
    "figure-8-small",
    "read-index-small",
    "joint-change-small",
    "early-commit-small",
    "early-read-small",
    "extension-small",
    "extension-figure-8",
    "extension-old-configuration",
    "early-commit",
    "early-learner",
    "early-figure-8",
    "early-slow-leader",
    "early-read-of-five",
    "election-with-crashes",
    "read-index",
    "replication-with-crash",
    "figure-8",
    "early-old-configuration",
    "early-divergent-log",
    "early-stale-notice",
];
/// Minimum number of faults that the model checker must find.
const MIN_FOUND: usize = 20;

/// Searches for each fault of the Raft core, and prints the faults that are found. Returns whether
/// at least `MIN_FOUND` were found, or all if there are fewer.
pub fn search_all(binary: &Path, faults: &[&Fault]) -> Result<bool, String> {
    if let Some(failure) = search(binary, "")? {
        return Err(format!("WITH NONE SWITCHED ON: {failure}"));
    }
    let is_of_core = |fault: &Fault| fault.edits.iter().all(|edit| edit.in_crate == "raft");
    let of_core = faults.iter().filter(|it| is_of_core(it) || it.name.starts_with("extension-"));
    let mut tried = 0;
    let mut found = 0;
    for fault in of_core {
        tried += 1;
        if let Some(failure) = search(binary, &fault.name)? {
            found += 1;
            println!("{:<34} {failure}", fault.name);
        }
    }
    println!("the model checker finds {found} of {tried} faults of the core");
    Ok(found >= MIN_FOUND.min(tried))
}

/// Returns the first violation in any scenario with `fault` enabled. A search that runs out of
/// memory or time counts as finding nothing.
fn search(binary: &Path, fault: &str) -> Result<Option<String>, String> {
    for scenario in SCENARIOS {
        let mut command = Command::new("timeout");
        command.arg("20").arg(binary).args(["sim", "--exhaustive", scenario]).env(VARIABLE, fault);
        let output = command.output().map_err(|error| format!("{}: {error}", binary.display()))?;
        if let Some(line) =
            String::from_utf8_lossy(&output.stdout).lines().find(|line| line.contains(" fails: "))
        {
            return Ok(Some(line.trim_end_matches(':').to_owned()));
        }
    }
    Ok(None)
}
