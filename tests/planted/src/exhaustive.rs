//! Has the model checker look for the faults of the Raft core. Many are beyond its bounds, or break
//! only liveness.

use std::path::Path;
use std::process::Command;

use crate::fault::Fault;
use crate::tree::VARIABLE;

/// The scenarios that take about a second at most, the quick ones first.
const SCENARIOS: [&str; 8] = [
    "election-small",
    "figure-8-small",
    "read-index-small",
    "joint-change-small",
    "election-with-crashes",
    "read-index",
    "replication-with-crash",
    "figure-8",
];
const AT_LEAST: usize = 10;

/// Prints what is found; returns whether that is enough.
pub fn search_all(binary: &Path, faults: &[&Fault]) -> Result<bool, String> {
    if let Some(failure) = search(binary, "")? {
        return Err(format!("WITH NONE SWITCHED ON: {failure}"));
    }
    let of_core =
        faults.iter().filter(|fault| fault.edits.iter().all(|edit| edit.in_crate == "raft"));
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
    Ok(found >= AT_LEAST.min(tried))
}

/// The first violation in any scenario. A search that runs out of memory has found nothing.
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
