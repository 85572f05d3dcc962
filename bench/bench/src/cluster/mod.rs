//! The parts that `bench failover` and `bench zones` share: the measured systems, their running
//! clusters and clients, and the results of a comparison.

pub(crate) mod client;
pub(crate) mod figures;
pub(crate) mod members;
mod slow_sync;
pub(crate) mod system;
pub(crate) mod table;
mod tls;
mod zookeeper;

use std::os::fd::IntoRawFd;
use std::path::{Path, PathBuf};
use std::{fs, io};

use clap::ValueEnum;
use tokio::signal::unix::{SignalKind, signal};

/// How the result is printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Output {
    /// As text
    Table,
    /// As a Markdown table
    Markdown,
    /// As JSON, with all measurements
    Json,
}

/// Checks that a server's binary exists, so that a run fails at once, and not after another system
/// has been measured for minutes. Returns its absolute path.
pub(crate) fn program(path: &Path) -> Result<PathBuf, String> {
    let found = std::path::absolute(path).ok().filter(|path| path.is_file());
    found.ok_or_else(|| format!("there is no program at {}", path.display()))
}

/// Returns the Tenure binary to measure: the one at `path`, or else the one beside this program.
pub(crate) fn tenure_program(path: Option<&Path>) -> Result<PathBuf, String> {
    if let Some(path) = path {
        return program(path);
    }
    let path = tenure_launcher::sibling_program("tenure").map_err(|error| error.to_string())?;
    let path = program(&path)?;
    Ok(pinned(&path).unwrap_or(path))
}

/// Returns a path that names the file at `path` until this process exits, even if a build replaces
/// that file. All rounds of a run must measure the same program. Works only on Linux.
fn pinned(path: &Path) -> io::Result<PathBuf> {
    // The path has this process's id, because `self` would be strace if that starts the member.
    let process = fs::canonicalize("/proc/self")?;
    let descriptor = fs::File::open(path)?.into_raw_fd();
    Ok(process.join(format!("fd/{descriptor}")))
}

/// Runs `measure` with a new directory in `data`, until it ends or this process is interrupted.
/// The directory is kept only after an error.
pub(crate) async fn in_new_directory(
    data: &Path,
    measure: impl AsyncFnOnce(&Path) -> Result<(), String>,
) -> Result<(), String> {
    let directory = data.join(format!("run-{}", std::process::id()));
    fs::create_dir_all(&directory)
        .map_err(|error| format!("cannot create {}: {error}", directory.display()))?;
    let done = tokio::select! {
        done = measure(&directory) => done,
        interrupted = interrupted() => Err(interrupted),
    };
    match &done {
        Ok(()) => remove(data, &directory),
        Err(_) => eprintln!("the members' logs are in {}", directory.display()),
    }
    done
}

/// Waits for SIGINT or SIGTERM, and returns the error message with which the run ends.
async fn interrupted() -> String {
    let (Ok(mut interrupt), Ok(mut terminate)) =
        (signal(SignalKind::interrupt()), signal(SignalKind::terminate()))
    else {
        return "cannot listen for signals".to_owned();
    };
    tokio::select! {
        _ = interrupt.recv() => {}
        _ = terminate.recv() => {}
    }
    "interrupted".to_owned()
}

/// Removes the run's `directory`, and also its parent `data` if that is then empty.
fn remove(data: &Path, directory: &Path) {
    if let Err(error) = fs::remove_dir_all(directory) {
        eprintln!("cannot remove {}: {error}", directory.display());
    }
    // This fails if `data` still contains the directories of other runs.
    let _ = fs::remove_dir(data);
}
