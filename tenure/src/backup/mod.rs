//! `tenure backup`: inspects the continuous backup and restores from it. Only `restore --prefix`
//! needs a running cluster.

mod changes;
mod list;
mod live;
mod progress;
mod restore;
mod verify;
mod znode_changes;
mod znode_check;
mod znode_counters;
mod znode_plan;
mod znode_restore;

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::SystemTime;

use clap::{Args, Subcommand};
use tenure_backup::{
    Branch, Candidate, Catalog, ContinuousBackup, ContinuousBackupError, ObjectError, Plan, Target,
    Timeline, Timestamp,
};
use tenure_server::{ReplayedState, revision_target};
use tokio::signal::unix::{SignalKind, signal};

use self::changes::ChangeLog;
use self::restore::RestoreArguments;
use crate::serve::open_archive;
use crate::{stderr, stdout};

/// The end of the help of each command that takes a time.
const TIME_FORMATS: &str = "\
A time needs a zone: Z, UTC, GMT, or an offset such as +01:00, +0100 or +01. Its seconds are \
optional, and may have a fraction after a dot or a comma. The formats are:
  2026-12-28T14:05:00Z               RFC 3339, as in Tenure's logs
  2026-12-28T15:05:00.123+0100       ISO 8601, as in etcd's log and from `date -Ins`
  2026-12-28 14:05:00 UTC            the same with spaces
  2026-12-28 15:05:00 +0100 CET      as Go prints it
  Mon 2026-12-28 14:05:00 UTC        as systemd prints it
  Mon Dec 28 14:05:00 UTC 2026       as `date -u` prints it
  Mon, 28 Dec 2026 15:05:00 +0100    as `date -R` prints it, and as in HTTP";

/// The subcommands of `backup`.
#[derive(Debug, Subcommand)]
pub(crate) enum BackupCommand {
    /// List the time ranges that can be restored
    List(Source),
    /// Replay the whole backup, and fail if a state hash differs or a state cannot be restored
    Verify {
        #[command(flatten)]
        source: Source,
        /// Store the result in the bucket, for the cluster's metrics and alerts
        #[arg(long)]
        record: bool,
    },
    /// Show who changed which keys and znodes, and when, to find a restore point
    #[command(after_help = TIME_FORMATS)]
    Log {
        #[command(flatten)]
        source: Source,
        /// Only keys and znode paths with this prefix
        #[arg(long, value_name = "PREFIX", default_value = "", hide_default_value = true)]
        prefix: OsString,
        /// Only changes since this time (see below) [default: all]
        #[arg(long, value_name = "TIME")]
        from: Option<Timestamp>,
    },
    /// Point-in-time restore: to a new data directory, to a snapshot file, or the keys and znodes
    /// with a prefix into the running cluster
    Restore(Box<RestoreArguments>),
}

/// The flags that all `backup` subcommands share: where the backup is, and how to read it.
#[derive(Debug, Args)]
pub(crate) struct Source {
    /// The backup URL, as given to `serve`
    #[arg(long, value_name = "URL", env = "TENURE_BACKUP_URL")]
    backup_url: String,
    /// File with the encryption keys, if the backup is encrypted
    #[arg(long, value_name = "FILE", env = "TENURE_BACKUP_KEY_FILE")]
    backup_key_file: Option<PathBuf>,
    /// Use only this timeline. Each restore, --force-new-cluster and rollback starts a new one
    #[arg(long, value_name = "ID")]
    timeline: Option<Timeline>,
    /// Where a replay keeps its temporary files, which are up to twice as large as the state
    /// [default: beside the output, or else $TMPDIR, or else the first writable one of /tmp, the
    /// working directory and /dev/shm]
    #[arg(long, value_name = "DIR")]
    work_dir: Option<PathBuf>,
}

impl Source {
    async fn open(&self) -> Result<(ContinuousBackup, Catalog), String> {
        let archive = open_archive(&self.backup_url, self.backup_key_file.as_deref())?;
        let catalog = archive.catalog().await.map_err(explain)?;
        if self.branches(&catalog).all(|branch| branch.ranges.is_empty()) {
            let of = self
                .timeline
                .map(|timeline| format!(" of the timeline {timeline}"))
                .unwrap_or_default();
            return Err(format!("{} has no complete backup{of}", self.backup_url));
        }
        Ok((archive, catalog))
    }

    fn branches<'a>(&self, catalog: &'a Catalog) -> impl Iterator<Item = &'a Branch> {
        catalog
            .branches()
            .iter()
            .filter(|branch| self.timeline.is_none_or(|it| it == branch.timeline()))
    }

    fn work_dir(&self) -> PathBuf {
        self.work_dir.clone().unwrap_or_else(default_work_dir)
    }
}

/// Returns the directory for temporary files. In a container with a read-only root, only volumes
/// and `/dev/shm` are writable. The latter comes last, because it is small and uses memory.
fn default_work_dir() -> PathBuf {
    let usual = std::env::temp_dir();
    if std::env::var_os("TMPDIR").is_some() {
        return usual;
    }
    [usual.clone(), ".".into(), "/dev/shm".into()]
        .into_iter()
        .find(|directory| tempfile::tempfile_in(directory).is_ok())
        .unwrap_or(usual)
}

pub(crate) fn main(command: BackupCommand) -> ExitCode {
    // The replay occupies this thread, so its downloads need a worker thread.
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
    let result = runtime.map_err(|error| format!("cannot start: {error}")).and_then(|runtime| {
        runtime.block_on(async {
            let mut terminate = signal(SignalKind::terminate())
                .map_err(|error| format!("cannot start: {error}"))?;
            // On a signal the command's future is dropped, which removes its temporary files.
            tokio::select! {
                biased;
                _ = tokio::signal::ctrl_c() => Err("interrupted".to_owned()),
                _ = terminate.recv() => Err("interrupted".to_owned()),
                result = Box::pin(run(command)) => result,
            }
        })
    });
    result.map_or_else(
        |why| {
            stderr::print_line(&format!("Error: {why}"));
            ExitCode::FAILURE
        },
        |()| ExitCode::SUCCESS,
    )
}

async fn run(command: BackupCommand) -> Result<(), String> {
    match command {
        BackupCommand::List(source) => list::list(&source).await,
        BackupCommand::Verify { source, record } => verify::verify(&source, record).await,
        BackupCommand::Log { source, prefix, from } => {
            log(&source, prefix.as_encoded_bytes(), from.unwrap_or_default()).await
        }
        BackupCommand::Restore(arguments) => Box::pin(restore::restore(*arguments)).await,
    }
}

async fn log(source: &Source, prefix: &[u8], from: Timestamp) -> Result<(), String> {
    let (archive, catalog) = source.open().await?;
    let mut has_changes = false;
    for branch in source.branches(&catalog) {
        for range in branch.ranges.iter().filter(|range| range.last.time >= from) {
            let plan = Plan::to_end(range).since(from);
            print(&format!(
                "# timeline {}, from {}\n",
                branch.timeline(),
                plan.first().time.max(from)
            ))?;
            let mut log = ChangeLog::new(prefix, from);
            let replay = ReplayedState::replay(&archive, plan, &source.work_dir(), &mut log).await;
            has_changes |= log.finish().map_err(|error| cannot_write(&error))?;
            replay.map_err(explain)?;
        }
        for gap in branch.gaps().iter().filter(|gap| gap.to >= from) {
            print(&format!("# a gap: the writes from {} to {} are missing\n", gap.from, gap.to))?;
        }
    }
    if !has_changes {
        stderr::print_line("The backup has no matching change of a key or a znode.");
    }
    Ok(())
}

fn now() -> Timestamp {
    Timestamp::from_unix(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default())
}

/// Parses the value of `--to`: a time, a revision, `TIMELINE@INDEX` or `latest`.
fn target(text: &str) -> Result<Target, String> {
    match text.parse() {
        Ok(revision @ 1..) => Ok(revision_target(revision)),
        Ok(_) => Err("revisions begin at 1; `latest` is the newest state".to_owned()),
        Err(_) => text.parse().map_err(|error| {
            format!("it must be a time, a revision, TIMELINE@INDEX or `latest`; {error}")
        }),
    }
}

/// Formats an error, and appends advice on the flag or command that helps, if there is one.
#[expect(clippy::needless_pass_by_value, reason = "it is passed to `map_err`")]
fn explain(error: ContinuousBackupError) -> String {
    let advice = match &error {
        ContinuousBackupError::Ambiguous(candidates) if is_one_timeline(candidates) => {
            ". Two copies of a cluster have written to this timeline: give one of these \
             points to --to"
        }
        ContinuousBackupError::Ambiguous(_) => {
            ". Add --timeline, or give one of these points to --to"
        }
        ContinuousBackupError::Object { why: ObjectError::WrongKey(_), .. } => {
            ". --backup-key-file must contain the key that was in use at that time"
        }
        ContinuousBackupError::Object { why: ObjectError::NotEncrypted, .. } => {
            ". If it was written with --backup-unencrypted, leave out --backup-key-file"
        }
        ContinuousBackupError::AmbiguousTime { .. } => {
            ". Give one of these points to --to, or a revision that `tenure backup log` shows"
        }
        ContinuousBackupError::NotCovered { .. } => ". `tenure backup list` shows what it has",
        _ => "",
    };
    format!("{error}{advice}")
}

fn is_one_timeline(candidates: &[Candidate]) -> bool {
    candidates.windows(2).all(|pair| pair[0].end.point.timeline == pair[1].end.point.timeline)
}

fn print(text: &str) -> Result<(), String> {
    stdout::write(text).map_err(|error| cannot_write(&error))
}

fn cannot_write(error: &std::io::Error) -> String {
    format!("cannot write the output: {error}")
}
