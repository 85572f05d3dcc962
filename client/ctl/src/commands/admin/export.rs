//! `tenure zk export`: hands the znodes and sessions back to ZooKeeper, as files for its dataDir.
//!
//! The whole export is done once while the cluster serves, so that a wrong login or a full disk
//! changes nothing. The files get the name that ZooKeeper reads only once the tree is frozen.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::Instant;

use tenure_api::pb::tenurepb::{ExportZnodesRequest, ExportZnodesResponse};
use tonic::Streaming;

use super::members::{Admin, ask_any};
use crate::connection::Kind;
use crate::options::Options;
use crate::{Failure, exit, print};

/// The subdirectory of its dataDir in which ZooKeeper looks for snapshots.
const FINAL_DIRECTORY: &str = "version-2";
const TRIAL_DIRECTORY: &str = "version-2.dry-run";

/// The arguments of `tenure zk export`.
#[derive(Debug, clap::Args)]
pub struct ZnodeExport {
    /// The directory in which to create version-2, for the dataDir of each of ZooKeeper's servers
    #[arg(long, value_name = "DIR")]
    output: PathBuf,
    /// Export although ZooKeeper cannot resume the sessions, as after `zk finish`
    #[arg(long)]
    expire_sessions: bool,
    /// Confirm that ZooKeeper has extendedTypesEnabled=true, without which it deletes TTL znodes
    #[arg(long)]
    extended_types: bool,
    /// Go on serving, and write the files to version-2.dry-run
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    connection: Options,
}

impl ZnodeExport {
    /// Runs the command. An error is a message for the user.
    pub async fn run(&self) -> Result<(), String> {
        self.export().await.map_err(|failure| failure.message.unwrap_or_default())
    }

    async fn export(&self) -> Result<(), Failure> {
        let started = Instant::now();
        let trial = self.try_out().await;
        let trial = trial.map_err(|why| why.followed_by("This run has changed nothing."))?;
        let [from, to] = [TRIAL_DIRECTORY, FINAL_DIRECTORY].map(|name| self.output.join(name));
        let report = if self.dry_run {
            let summary = summary(&trial, &from);
            let time = started.elapsed();
            format!("{summary} in {time:.1?}. Use these files only for a test\n")
        } else {
            let exported = async {
                let last = self.fetch(true).await?;
                fs::rename(&from, &to).map_err(|error| self.file_failure(&error))?;
                Ok::<_, Failure>(last)
            };
            let last = exported.await.map_err(|why| {
                why.followed_by("The cluster may have stopped serving: repeat this command.")
            })?;
            format!("{}. The cluster no longer serves ZooKeeper's clients\n", summary(&last, &to))
        };
        print(report.as_bytes())
    }

    async fn try_out(&self) -> Result<ExportZnodesResponse, Failure> {
        let existing = self.output.join(FINAL_DIRECTORY);
        if existing.symlink_metadata().is_ok() {
            let why = format!("{} exists: move it away", existing.display());
            return Err(Failure::new(exit::ERROR, why));
        }
        let trial = self.fetch(false).await?;
        if trial.ttl_znodes > 0 && !self.extended_types {
            let why = format!(
                "ZooKeeper would delete {} znodes with a TTL, unless it has \
                 extendedTypesEnabled=true (confirm that with --extended-types)",
                trial.ttl_znodes
            );
            return Err(Failure::new(exit::ERROR, why));
        }
        Ok(trial)
    }

    /// Replaces the trial directory with one that has a new snapshot. Returns the last message.
    async fn fetch(&self, hand_back: bool) -> Result<ExportZnodesResponse, Failure> {
        let request = ExportZnodesRequest { hand_back, expire_sessions: self.expire_sessions };
        let call = async |mut admin: Admin| admin.export_znodes(request).await;
        // A second hand-back changes nothing, so it may be repeated like a read.
        let chunks = ask_any(&self.connection, Kind::Read, call).await?;
        let received = receive(chunks, &self.output.join(TRIAL_DIRECTORY)).await;
        received.map_err(|error| self.file_failure(&error))
    }

    fn file_failure(&self, error: &io::Error) -> Failure {
        Failure::new(exit::ERROR, format!("cannot export to {}: {error}", self.output.display()))
    }
}

async fn receive(
    mut chunks: Streaming<ExportZnodesResponse>,
    directory: &Path,
) -> io::Result<ExportZnodesResponse> {
    if directory.exists() {
        fs::remove_dir_all(directory)?;
    }
    // The file has every znode, whatever its ACL.
    DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
    let part = directory.join("incomplete");
    let mut file = File::create_new(&part)?;
    let failed = |status: tonic::Status| io::Error::other(status.message().to_owned());
    while let Some(chunk) = chunks.message().await.map_err(failed)? {
        file.write_all(&chunk.blob)?;
        if chunk.zxid != 0 {
            file.sync_all()?;
            fs::rename(&part, directory.join(format!("snapshot.{:x}", chunk.zxid)))?;
            File::open(directory)?.sync_all()?;
            return Ok(chunk);
        }
    }
    Err(io::Error::other("the member has not sent the whole file"))
}

fn summary(last: &ExportZnodesResponse, directory: &Path) -> String {
    let ExportZnodesResponse { zxid, znodes, sessions, .. } = last;
    let directory = directory.display();
    format!("exported {znodes} znodes and {sessions} sessions up to zxid {zxid:#x} to {directory}")
}
