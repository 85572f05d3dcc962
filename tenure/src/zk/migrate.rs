//! `tenure zk migrate`: takes over from a running ZooKeeper ensemble, with its sessions.

use std::path::PathBuf;
use std::pin::pin;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use clap::Args;
use tenure_ctl::job::{Job, Outcome, Role};
use tenure_zookeeper::Client;
use tenure_zookeeper::import::{Database, Migration, ServerFiles};
use tenure_zookeeper::site::ZooCfg;
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::spawn_blocking;

use crate::{stderr, stdout};

/// The time that the dry run allows for the last requests of the import, and for the ports to open.
const HAND_OVER_TIME: Duration = Duration::from_millis(500);
/// The longest time for which the Java client sleeps between two attempts to reconnect.
const RECONNECT_TIME: Duration = Duration::from_secs(2);

/// The arguments of `tenure zk migrate`.
#[derive(Debug, Args)]
pub(super) struct MigrateArguments {
    /// The dataDir of each of a quorum of ZooKeeper's voters, or copies of them
    #[arg(value_name = "DIR", required = true)]
    data_dirs: Vec<PathBuf>,
    /// The dataLogDir, if ZooKeeper has one; once for each DIR, in the same order
    #[arg(long, value_name = "DIR")]
    log_dir: Vec<PathBuf>,
    /// The zoo.cfg of one of the servers
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    /// A shell command that stops all of ZooKeeper's servers, and then brings the directories up to
    /// date. It runs once the tree has been imported ahead [default: ZooKeeper has stopped]
    #[arg(long, value_name = "COMMAND")]
    cutover_command: Option<String>,
    /// Only verify the files, and compare the expected pause with the shortest session timeout
    #[arg(long)]
    dry_run: bool,
}

impl MigrateArguments {
    fn servers(&self) -> anyhow::Result<Vec<ServerFiles>> {
        let log_dirs = if self.log_dir.is_empty() { &self.data_dirs } else { &self.log_dir };
        ensure!(log_dirs.len() == self.data_dirs.len(), "pass --log-dir once for each directory");
        let pairs = self.data_dirs.iter().cloned().zip(log_dirs.iter().cloned());
        Ok(pairs.map(|(data_dir, log_dir)| ServerFiles { data_dir, log_dir }).collect())
    }
}

/// Runs the migration. `connect` opens the session with the cluster.
pub(super) async fn run(
    arguments: &MigrateArguments,
    connect: impl Future<Output = anyhow::Result<Client>>,
) -> anyhow::Result<()> {
    let ensemble = ZooCfg::read(&arguments.config)?.ensemble()?;
    let mut migration = Migration::new(ensemble, arguments.servers()?)?;
    report(migration.database());
    if (arguments.dry_run || arguments.cutover_command.is_some())
        && let Some(warning) = migration.check_probes().await
    {
        stderr::print_line(&format!("Warning: {warning}"));
    }
    if arguments.dry_run {
        return rehearse(&mut migration);
    }
    let command = arguments.cutover_command.as_deref();
    if command.is_none() {
        migration.check_stopped().await.context("there is no --cutover-command")?;
    }
    let mut client =
        connect.await.context("if a migration has completed, the import port is closed")?;
    let result = take_over(migration, &mut client, command).await;
    // Unless the import has completed, this undoes it.
    client.close().await;
    result
}

async fn take_over(
    mut migration: Migration,
    client: &mut Client,
    command: Option<&str>,
) -> anyhow::Result<()> {
    // No signal interrupts the last step, after which the outcome would be unknown.
    let mut interruption = pin!(interruption()?);
    tokio::select! {
        imported = migration.import_ahead(client) => imported?,
        error = &mut interruption => return Err(error.context("ZooKeeper has not been stopped")),
    }
    let printed = migration.database().warnings.clone();
    stdout::print_line("imported the tree ahead; cutting over");
    let started = Instant::now();
    let mut cutover = None;
    let read = async {
        if let Some(command) = command {
            let start = async {
                let job = Job::start(Role::Task, &["sh", "-c", command], Vec::new(), None)?;
                cutover.insert(job).wait().await
            };
            let Outcome { status, .. } = migration.stop_zookeeper(start).await?;
            ensure!(status.success(), "the cutover command has failed ({status})");
        }
        let stopped = started.elapsed();
        migration.check_stopped().await?;
        let read = spawn_blocking(move || migration.catch_up().map(|()| migration));
        Ok((read.await??, stopped))
    };
    let read = async {
        tokio::select! {
            result = read => result,
            error = interruption => Err(error),
        }
    };
    let read = client.keep_alive(read).await;
    // An interrupted command must not go on to stop a ZooKeeper that the user starts again.
    if let Some(job) = &mut cutover {
        job.terminate();
        job.wait().await.context("the import is undone, but the cutover command has failed")?;
    }
    let (migration, stopped) = read
        .unwrap_or_else(|it| Err(it.into()))
        .context("the import is undone; ZooKeeper can be started again")?;
    let database = migration.database();
    for warning in database.warnings.iter().filter(|warning| !printed.contains(warning)) {
        stderr::print_line(&format!("Warning: {warning}"));
    }
    migration.hand_over(client).await?;
    stdout::print_line(&format!(
        "migrated {} znodes and {} sessions up to zxid {:#x}; the cutover command took {:.1?}, and \
         the rest {:.1?}. Do not start ZooKeeper again",
        database.node_count(),
        database.session_count(),
        database.last_zxid,
        stopped,
        started.elapsed().saturating_sub(stopped),
    ));
    Ok(())
}

/// Returns a future that waits for SIGINT or SIGTERM, which no longer end the process by
/// themselves.
fn interruption() -> std::io::Result<impl Future<Output = anyhow::Error>> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    Ok(async move {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
        anyhow::anyhow!("interrupted")
    })
}

/// Times the work that would follow ZooKeeper's stop, and fails if sessions would not survive it.
fn rehearse(migration: &mut Migration) -> anyhow::Result<()> {
    let started = Instant::now();
    migration.catch_up()?;
    let changes = migration.change_count();
    let pause = started.elapsed() + HAND_OVER_TIME;
    stdout::print_line(&format!(
        "expected pause: {pause:.1?} after the cutover command ({changes} znodes changed meanwhile)"
    ));
    let database = migration.database();
    let Some(timeout_ms) = database.min_timeout_ms() else {
        stdout::print_line("there are no sessions");
        return Ok(());
    };
    let timeout = Duration::from_millis(timeout_ms.into());
    let left = timeout.checked_sub(pause + RECONNECT_TIME).with_context(|| {
        format!(
            "the shortest session timeout, {timeout:?}, does not cover that pause and \
             {RECONNECT_TIME:?} to reconnect: such clients may give up their sessions"
        )
    })?;
    stdout::print_line(&format!(
        "the shortest timeout of {} sessions is {timeout:?}, which leaves {left:.1?} for the \
         cutover command",
        database.session_count()
    ));
    Ok(())
}

/// Prints what was read from ZooKeeper's files.
pub(super) fn report(database: &Database) {
    for warning in &database.warnings {
        stderr::print_line(&format!("Warning: {warning}"));
    }
    let digest = if database.is_verified {
        "ZooKeeper's digest matches"
    } else {
        "not verified by a digest"
    };
    stdout::print_line(&format!(
        "read {} znodes up to zxid {:#x}; {digest}",
        database.node_count(),
        database.last_zxid
    ));
}
