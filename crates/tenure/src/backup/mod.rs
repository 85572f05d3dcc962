//! `tenure backup`: what the continuous backup has, and restores from it. Only `restore --prefix` needs a cluster.

mod changes;
mod progress;
mod restore;

use std::ffi::OsString;
use std::fmt::Write;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, Subcommand};
use tenure_archive::{
    Archive, ArchiveError, Catalog, Moment, ObjectError, Plan, Range, Target, Timeline, Timestamp,
};
use tenure_server::{Recovered, revision_target};
use tenure_store::Cursor;
use tokio::signal::unix::{SignalKind, signal};

use self::changes::ChangeLog;
use self::progress::Progress;
use self::restore::RestoreArguments;
use crate::serve::open_archive;
use crate::stdout;

/// `backup list|verify|log|restore`.
#[derive(Debug, Subcommand)]
pub(crate) enum BackupCommand {
    /// List the time ranges that can be restored
    List(Source),
    /// Replay the whole backup, and verify its state hashes
    Verify(Source),
    /// Show who changed which keys and when, to find a restore point
    Log {
        #[command(flatten)]
        source: Source,
        /// Only keys with this prefix
        #[arg(long, value_name = "PREFIX", default_value = "", hide_default_value = true)]
        prefix: OsString,
        /// Only changes since this time, such as 2026-12-28T14:05:00Z [default: all]
        #[arg(long, value_name = "TIME")]
        from: Option<Timestamp>,
    },
    /// Point-in-time restore: to a new data directory, to a snapshot file, or a key prefix into the running cluster
    Restore(Box<RestoreArguments>),
}

/// The options of all these commands.
#[derive(Debug, Args)]
pub(crate) struct Source {
    /// The backup URL, as given to `serve`
    #[arg(long, value_name = "URL", env = "TENURE_BACKUP_URL")]
    backup_url: String,
    /// File with the encryption keys, if the backup is encrypted
    #[arg(long, value_name = "FILE", env = "TENURE_BACKUP_KEY_FILE")]
    backup_key_file: Option<PathBuf>,
    /// Use only this timeline. Each restore and each --force-new-cluster starts a new one
    #[arg(long, value_name = "ID")]
    timeline: Option<Timeline>,
    /// Where a replay keeps its temporary files, which are up to twice as large as the state [default: beside the output, or else $TMPDIR]
    #[arg(long, value_name = "DIR")]
    work_dir: Option<PathBuf>,
}

impl Source {
    async fn open(&self) -> Result<(Archive, Catalog), String> {
        let archive = open_archive(&self.backup_url, self.backup_key_file.as_deref())?;
        let catalog = archive.catalog().await.map_err(explain)?;
        if self.ranges(&catalog).next().is_none() {
            let of = self.timeline.map(|timeline| format!(" of the timeline {timeline}")).unwrap_or_default();
            return Err(format!("{} has no complete backup{of}", self.backup_url));
        }
        Ok((archive, catalog))
    }

    fn ranges<'a>(&self, catalog: &'a Catalog) -> impl Iterator<Item = &'a Range> {
        catalog
            .ranges()
            .iter()
            .filter(|range| self.timeline.is_none_or(|it| it == range.first.point.timeline))
    }

    fn work_dir(&self) -> PathBuf {
        self.work_dir.clone().unwrap_or_else(std::env::temp_dir)
    }
}

pub(crate) fn main(command: BackupCommand) -> ExitCode {
    // A replay takes this thread, and its downloads another one.
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
    let result = runtime.map_err(|error| format!("cannot start: {error}")).and_then(|runtime| {
        runtime.block_on(async {
            let mut terminate =
                signal(SignalKind::terminate()).map_err(|error| format!("cannot start: {error}"))?;
            // Dropping the command removes its temporary files.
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
            eprintln!("Error: {}", tenure_server::with_flag_names(&why));
            ExitCode::FAILURE
        },
        |()| ExitCode::SUCCESS,
    )
}

async fn run(command: BackupCommand) -> Result<(), String> {
    match command {
        BackupCommand::List(source) => list(&source).await,
        BackupCommand::Verify(source) => verify(&source).await,
        BackupCommand::Log { source, prefix, from } => {
            let ((archive, catalog), from) = (source.open().await?, from.unwrap_or_default());
            for range in source.ranges(&catalog).filter(|range| range.last.time >= from) {
                let plan = Plan::to_end(range).since(from);
                print(&format!(
                    "# timeline {}, from {}\n",
                    range.first.point.timeline,
                    plan.first().time.max(from)
                ))?;
                let mut log = ChangeLog::new(prefix.as_encoded_bytes(), from);
                Recovered::replay(&archive, plan, &source.work_dir(), &mut log).await.map_err(explain)?;
                drop(log);
                if let Some(until) = range.cut_off {
                    print(&format!("# a gap: the writes from {} to {until} are missing\n", range.last.time))?;
                }
            }
            Ok(())
        }
        BackupCommand::Restore(arguments) => restore::restore(*arguments).await,
    }
}

async fn list(source: &Source) -> Result<(), String> {
    let (_, catalog) = source.open().await?;
    let mut text = format!(
        "{:16}  {:27}  {:27}  {:>9}  {:>9}  REVISIONS\n",
        "TIMELINE", "FROM", "TO", "SNAPSHOTS", "MiB"
    );
    let mut before: Option<Moment> = None;
    for range @ &Range { first, last, size_bytes, .. } in source.ranges(&catalog) {
        let (timeline, mib) = (first.point.timeline, size_bytes as f64 / f64::from(1 << 20));
        if let Some(before) = before.replace(last).filter(|before| before.point.timeline == timeline) {
            let _ = writeln!(text, "{timeline}  {}  {}  gap", before.time, first.time);
        }
        let (bases, from, to) = (range.bases().count(), revision(&first), revision(&last));
        let _ =
            writeln!(text, "{timeline}  {}  {}  {bases:9}  {mib:9.1}  {from} to {to}", first.time, last.time);
        if let Some(until) = range.cut_off {
            let _ = writeln!(text, "{timeline}  {}  {until}  gap", last.time);
        }
    }
    print(&text)
}

async fn verify(source: &Source) -> Result<(), String> {
    let ((archive, catalog), mut failures) = (source.open().await?, 0);
    for plan in source.ranges(&catalog).flat_map(Plan::stages) {
        let first = plan.first();
        let replayed = Recovered::replay(&archive, plan, &source.work_dir(), &mut Progress::new()).await;
        // The hashes cover the checksums of the values, which are compared with them only when they are read.
        let read = |recovered: Recovered| {
            let unreadable = recovered.state().records().find_map(|(_, event)| event.kv.value.read().err());
            unreadable.map_or(Ok(recovered.moment), |error| Err(format!("a value cannot be read: {error}")))
        };
        match replayed.map_err(explain).and_then(read) {
            Ok(last) => print(&format!("ok      {first} to {last}\n"))?,
            Err(why) => {
                failures += 1;
                print(&format!("FAILED  {first}: {why}\n"))?;
            }
        }
    }
    for (last, until) in source.ranges(&catalog).filter_map(|range| Some((range.last, range.cut_off?))) {
        failures += 1;
        print(&format!(
            "FAILED  {last}: objects are missing after it, and the writes up to {until} cannot be restored\n"
        ))?;
    }
    if failures == 0 { Ok(()) } else { Err(format!("{failures} parts of the backup cannot be restored")) }
}

fn revision(moment: &Moment) -> i64 {
    Cursor::from_bits(moment.cursor).revision
}

/// A time, a revision, a point, or `latest`.
fn target(text: &str) -> Result<Target, String> {
    match text.parse() {
        Ok(revision @ 1..) => Ok(revision_target(revision)),
        _ => text
            .parse()
            .map_err(|error| format!("it must be a time, a revision, TIMELINE@INDEX or `latest`; {error}")),
    }
}

/// An error, with the flag that helps.
#[expect(clippy::needless_pass_by_value, reason = "it is passed to `map_err`")]
fn explain(error: ArchiveError) -> String {
    let advice = match &error {
        ArchiveError::Ambiguous(_) => ". Add --timeline, or give one of these points to --to",
        ArchiveError::Object { why: ObjectError::WrongKey(_), .. } => {
            ". --backup-key-file must contain the key that was in use at that time"
        }
        ArchiveError::Object { why: ObjectError::NotEncrypted, .. } => {
            ". If it was written with --backup-unencrypted, leave out --backup-key-file"
        }
        ArchiveError::NotCovered { .. } => ". `tenure backup list` shows what it has",
        _ => "",
    };
    format!("{error}{advice}")
}

fn print(text: &str) -> Result<(), String> {
    stdout::write(text).map_err(|error| format!("cannot write the output: {error}"))
}
