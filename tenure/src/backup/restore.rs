//! `tenure backup restore`: point-in-time restore.
//!
//! A restore to a data directory has the same effect on clients as `tenure snapshot restore`.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};

use clap::{ArgGroup, Args};
use tenure_backup::Target;
use tenure_ctl::MemberArguments;
use tenure_server::{Keep, ReplayedState};

use super::live::LiveRestore;
use super::progress::Progress;
use super::{Source, TIME_FORMATS, explain, print, target};

/// The arguments of `backup restore`.
#[derive(Debug, Args)]
#[command(
    group = ArgGroup::new("destination")
        .required(true)
        .args(["data_dir", "output", "prefix"])
)]
#[command(
    group = ArgGroup::new("of_keys")
        .multiple(true)
        .args(["apply", "only_missing", "prune", "only", "skip_sequence_counters"])
        .conflicts_with_all(["data_dir", "output"])
)]
#[command(
    group = ArgGroup::new("of_member")
        .multiple(true)
        .args(["keep_revisions", "keep_leases", "wal_dir", "initial_cluster"])
        .conflicts_with_all(["prefix", "output"])
)]
#[command(after_help = TIME_FORMATS)]
// clap does not wrap the usage.
#[command(override_usage = "tenure backup restore [OPTIONS] --to <TARGET> --backup-url <URL>
           <--data-dir <DIR>|--output <FILE>|--prefix <PREFIX>>")]
pub(crate) struct RestoreArguments {
    /// A time (see below), a revision, `latest`, or TIMELINE@INDEX as printed by an earlier restore
    #[arg(long, value_name = "TARGET", value_parser = target)]
    to: Target,
    #[command(flatten)]
    source: Source,
    /// Write an etcd snapshot file, which must not exist
    #[arg(long, value_name = "FILE")]
    output: Option<PathBuf>,
    #[command(flatten, next_help_heading = "A new data directory")]
    member: MemberArguments,
    /// Restore the keys and znodes with this prefix into the cluster at --endpoints and --zookeeper
    /// (a dry run without --apply)
    #[arg(long, value_name = "PREFIX", help_heading = "Restore into a live cluster")]
    prefix: Option<OsString>,
    #[command(flatten, next_help_heading = "Restore into a live cluster")]
    live: LiveRestore,
}

pub(super) async fn restore(arguments: RestoreArguments) -> Result<(), String> {
    let RestoreArguments { to, source, output, member, prefix, live } = arguments;
    // Check the arguments before the replay, which may take a long time.
    if let (Target::Point(point), Some(timeline)) = (to, source.timeline)
        && point.timeline != timeline
    {
        return Err(format!(
            "--to {point} is not in --timeline {timeline}; a point needs no --timeline"
        ));
    }
    let config = member.data_dir.is_some().then(|| crate::restore::config(&member)).transpose()?;
    config.iter().try_for_each(|config| {
        tenure_server::check_restorable(config).map_err(|error| error.to_string())
    })?;
    if let Some(output) = output.as_ref().filter(|output| output.exists()) {
        return Err(format!("{} already exists", output.display()));
    }
    let destination = config.as_ref().map(|config| &*config.data_dir).or(output.as_deref());
    let work_dir = source
        .work_dir
        .clone()
        .or(destination.map(nearest_directory))
        .unwrap_or_else(|| source.work_dir());

    let (archive, catalog) = source.open().await?;
    let plan = archive.plan(&catalog, source.timeline, to).await.map_err(explain)?;
    let recovered = ReplayedState::replay(&archive, plan, &work_dir, &mut Progress::new())
        .await
        .map_err(explain)?;
    let moment = recovered.moment;
    let state = recovered.state();
    print(&format!(
        "replayed to {moment}: revision {}, {} keys, {} znodes\n",
        state.revision(),
        state.key_count(),
        state.tree().own_node_count()
    ))?;

    if let Some(prefix) = prefix {
        return live.run(&state, &prefix.into_vec()).await;
    }
    drop(state);
    if let Some(output) = output {
        save(&recovered, &output).map_err(|error| format!("cannot write the snapshot: {error}"))?;
        return print(&format!(
            "saved {}: restore it with `tenure snapshot restore`\n",
            output.display()
        ));
    }
    let config = config.expect("there is one destination");
    let keep = Keep { revisions: member.keep_revisions, leases: member.keep_leases };
    recovered.restore(&config, keep).await.map_err(|error| error.to_string())?;
    crate::restore::print_next_step(&config);
    print(&format!("restore the other members with --to {}\n", moment.point))
}

/// Creates the snapshot file `output`, atomically and durably.
fn save(recovered: &ReplayedState, output: &Path) -> std::io::Result<()> {
    let directory = nearest_directory(output);
    let mut file = tempfile::NamedTempFile::with_prefix_in("tenure-snapshot-", &directory)?;
    recovered.write_snapshot(file.as_file_mut())?;
    file.as_file().sync_all()?;
    file.persist_noclobber(output)?;
    std::fs::File::open(directory)?.sync_all()
}

/// Returns `path` if it is a directory, or else its closest existing ancestor. Temporary files are
/// kept there, because the data directory may be the only writable volume.
fn nearest_directory(path: &Path) -> PathBuf {
    path.ancestors().find(|path| path.is_dir()).unwrap_or(Path::new(".")).to_owned()
}
