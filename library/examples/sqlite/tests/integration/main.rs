//! Tests of the application and the program. They need `sqlite3`.

mod bank;
mod process;
mod processes;

use std::path::Path;
use std::process::Command;

/// Runs SQLite's own shell on a database, and returns its output.
fn sqlite3(path: &Path, input: &[&str]) -> String {
    let output = Command::new("sqlite3").arg(path).args(input).output().expect("sqlite3 runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}
