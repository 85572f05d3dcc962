//! Records the files that this release of the library writes, in `archives/VERSION.tar.gz`.
//!
//! ```sh
//! cargo run --manifest-path library/integrations/Cargo.toml --package tenure-recordings
//! ```
//!
//! The tests of every later release open each archive. Never replace that of a released version.
//! An archive has a directory for each kind of state machine:
//!
//! ```text
//! a/ b/ c/       the members' data directories and databases
//! backup         the file of `Member::backup`
//! bucket/        the continuous backup
//! report.json    the content, as the recording release has reported it
//! ```

#![forbid(unsafe_code)]

mod cluster;
#[cfg(test)]
mod format_samples;
mod machines;
mod record;
mod report;
#[cfg(test)]
mod tests;

use std::path::Path;
use std::process::Command;

use crate::machines::{InMemory, OnRedb, OnSqlite};
use crate::record::record;

const ARCHIVES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/archives");

type Fallible<T> = Result<T, Box<dyn std::error::Error>>;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Fallible<()> {
    let archive = Path::new(ARCHIVES).join(concat!(env!("CARGO_PKG_VERSION"), ".tar.gz"));
    if archive.exists() {
        return Err(format!("{} exists", archive.display()).into());
    }
    record_archive(&archive).await
}

async fn record_archive(archive: &Path) -> Fallible<()> {
    let files = tempfile::tempdir()?;
    record::<InMemory>(files.path()).await?;
    record::<OnSqlite>(files.path()).await?;
    record::<OnRedb>(files.path()).await?;
    let options = ["--create", "--sparse", "--gzip", "--owner=0", "--group=0", "."];
    tar(archive, files.path(), &options)
}

fn tar(archive: &Path, directory: &Path, options: &[&str]) -> Fallible<()> {
    let mut command = Command::new("tar");
    let status =
        command.arg("--file").arg(archive).args(options).current_dir(directory).status()?;
    if status.success() { Ok(()) } else { Err(format!("tar has failed ({status})").into()) }
}
