//! `tenure zk migrate`: takes over from a running ZooKeeper ensemble, with its sessions.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use clap::Args;
use tenure_net::tls::Tls;
use tenure_zookeeper::import::{
    Database, Migration, Outcome, Risks, ServerFiles, check_members, settle,
};
use tenure_zookeeper::site::{Ensemble, ZooCfg};
use tenure_zookeeper::{Address, Client, is_own_session};
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use super::ZkArguments;
use super::script::{Shell, Signals};
use crate::{stderr, stdout};

/// The time that the dry run allows for the last requests of the import, and for the ports to open.
const HAND_OVER_TIME: Duration = Duration::from_millis(500);
/// The longest time for which the Java client sleeps between two attempts to reconnect.
const RECONNECT_TIME: Duration = Duration::from_secs(2);
/// The time after the hand-over within which each address must serve a client.
const SERVICE_TIMEOUT: Duration = Duration::from_secs(15);
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

const MAY_RESTART: &str = "the import is undone; ZooKeeper can be started again";
const HAS_TAKEN_OVER: &str = "the cluster has taken over; do NOT start ZooKeeper";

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
    /// A shell command that stops all of ZooKeeper's servers. It runs once the tree has been
    /// verified and imported ahead
    #[arg(long, value_name = "COMMAND")]
    #[arg(required_unless_present_any = ["dry_run", "assume_current"])]
    cutover_command: Option<String>,
    /// Take over from a ZooKeeper that has stopped already. Nothing then shows whether a DIR is an
    /// old copy, which would lose the last writes
    #[arg(long, conflicts_with_all = ["dry_run", "cutover_command"])]
    assume_current: bool,
    /// A shell command that brings the copies among the directories up to date. It runs before and
    /// after the cutover command
    #[arg(long, value_name = "COMMAND")]
    copy_command: Option<String>,
    /// ZooKeeper's client addresses, separated by commas [default: those in zoo.cfg]
    #[arg(long, value_name = "ADDRESSES", value_delimiter = ',')]
    zookeeper: Vec<Address>,
    /// The addresses at which the members must serve afterwards [default: ZooKeeper's]
    #[arg(long, value_name = "ADDRESSES", value_delimiter = ',')]
    new_addresses: Vec<Address>,
    /// Take the server with this id for stopped without a probe. If it runs, it may grant locks
    /// that the cluster grants too
    #[arg(long, value_name = "ID")]
    assume_stopped: Vec<u64>,
    /// Import a tree that neither a digest nor the running ZooKeeper confirms. It may lack znodes
    #[arg(long)]
    skip_verification: bool,
    /// Do everything that precedes the cutover command, undo it, and compare the expected pause
    /// with the shortest session timeout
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

    fn client_addresses(&self, ensemble: &Ensemble) -> anyhow::Result<Vec<Address>> {
        if !self.zookeeper.is_empty() {
            return Ok(self.zookeeper.clone());
        }
        let secure = ensemble.secure_client_addresses().into_iter().map(|it| format!("tls://{it}"));
        let addresses = ensemble.client_addresses().into_iter().chain(secure);
        addresses.map(|address| address.parse().map_err(anyhow::Error::msg)).collect()
    }

    fn expects_running(&self) -> bool {
        !self.assume_current
    }
}

/// One run of the command.
struct Run<'a> {
    connection: &'a ZkArguments,
    arguments: &'a MigrateArguments,
    tls: Arc<Tls>,
    shell: Shell,
    /// ZooKeeper's client addresses. Once it has been examined, only those that have served.
    addresses: Vec<Address>,
    /// The duration of the last copy command.
    copy_time: Duration,
}

/// Runs the migration.
pub(super) async fn run(
    connection: &ZkArguments,
    arguments: &MigrateArguments,
) -> anyhow::Result<()> {
    let ensemble = ZooCfg::read(&arguments.config)?.ensemble()?;
    let addresses = arguments.client_addresses(&ensemble)?;
    let (tls, shell) = (connection.tls()?, Shell::default());
    let mut run = Run { connection, arguments, tls, shell, addresses, copy_time: Duration::ZERO };
    let mut signals = Signals::catch()?;

    // An earlier run may have left a hand-over that has yet to be committed.
    check_members(&connection.servers(), &run.tls).await.map_err(anyhow::Error::msg)?;
    ensure!(await_outcome(connection, &mut signals).await? == Outcome::Aborted, HAS_TAKEN_OVER);
    let prepared = signals.interrupt(run.prepare(ensemble)).await;
    run.shell.end().await?;
    let (mut migration, mut client) = prepared.context("nothing has been changed")?;
    if arguments.dry_run {
        client.close().await;
        return rehearse(&mut migration, run.copy_time);
    }

    stdout::print_line("imported the tree ahead; cutting over");
    let started = Instant::now();
    let imported = signals.interrupt(run.cut_over(migration, &mut client)).await;
    let (migration, stop_time) = match imported {
        Ok(imported) => imported,
        Err(error) => {
            // The last request has not been sent, so this import can never complete.
            let ended = run.shell.end().await;
            client.close().await;
            return ended.and(Err(error.context(MAY_RESTART)));
        }
    };
    let handed_over =
        signals.interrupt(async { Ok(migration.hand_over(&mut client).await?) }).await;
    if let Err(error) = handed_over {
        drop(client);
        stderr::print_line(&format!(
            "Do NOT start ZooKeeper yet: the hand-over may still complete ({error})"
        ));
        let outcome = await_outcome(connection, &mut signals).await?;
        ensure!(outcome == Outcome::HandedOver, MAY_RESTART);
    } else {
        client.close().await;
    }
    signals.interrupt(run.await_service()).await.context(HAS_TAKEN_OVER)?;
    let database = migration.database();
    stdout::print_line(&format!(
        "migrated {} znodes and {} sessions up to zxid {:#x}; the cutover command took \
         {stop_time:.1?}, and the rest {:.1?}. Do not start ZooKeeper again",
        database.node_count(),
        database.session_count(),
        database.last_zxid,
        started.elapsed().saturating_sub(stop_time),
    ));
    Ok(())
}

impl Run<'_> {
    /// Verifies the tree and imports it ahead. The import is undone when the returned session ends.
    async fn prepare(&mut self, ensemble: Ensemble) -> anyhow::Result<(Migration, Client)> {
        let arguments = self.arguments;
        self.copy().await?;
        let risks = Risks {
            skips_verification: arguments.skip_verification,
            skips_missing_log: false,
            stopped_servers: arguments.assume_stopped.clone(),
        };
        let mut migration = Migration::new(ensemble, arguments.servers()?, risks)?;
        if arguments.expects_running() {
            migration.check_running().await?;
            migration.examine(self.connect_to_zookeeper().await?).await;
            self.copy().await?;
            migration.await_growth().await?;
        } else {
            migration.check_stopped().await?;
            self.copy().await?;
        }
        let proof = migration.prove()?;
        report(migration.database(), proof);
        let mut client = self.connection.connect().await?;
        if let Err(error) = migration.import_ahead(&mut client).await {
            client.close().await;
            return Err(error.into());
        }
        Ok((migration, client))
    }

    async fn copy(&mut self) -> anyhow::Result<()> {
        let started = Instant::now();
        self.shell.run("copy", self.arguments.copy_command.as_deref()).await?;
        self.copy_time = started.elapsed();
        Ok(())
    }

    /// Opens a session with ZooKeeper, and forgets the addresses that do not serve this client.
    async fn connect_to_zookeeper(&mut self) -> anyhow::Result<Client> {
        let (mut served, mut errors) = (Vec::new(), Vec::new());
        for address in self.addresses.chunks(1) {
            match Client::connect(address, &self.tls).await {
                Ok(client) => {
                    served.push(client.address().clone());
                    client.close().await;
                }
                Err(error) => errors.push(error.to_string()),
            }
        }
        ensure!(
            !served.is_empty(),
            "cannot open a session with ZooKeeper (check --zookeeper, and for TLS --ca-file, \
             --cert-file and --key-file): {}",
            errors.join("; ")
        );
        self.addresses = served;
        self.connection.authenticate(Client::connect(&self.addresses, &self.tls).await?).await
    }

    /// Stops ZooKeeper, and imports everything but the last request. Also returns the duration of
    /// the cutover command.
    async fn cut_over(
        &mut self,
        mut migration: Migration,
        client: &mut Client,
    ) -> anyhow::Result<(Migration, Duration)> {
        let printed = migration.database().warnings.clone();
        let read = async {
            let started = Instant::now();
            self.shell.run("cutover", self.arguments.cutover_command.as_deref()).await?;
            let stop_time = started.elapsed();
            migration.check_stopped().await?;
            self.copy().await?;
            let read = spawn_blocking(move || migration.catch_up().map(|()| migration));
            anyhow::Ok((read.await??, stop_time))
        };
        let (migration, stop_time) = client.keep_alive(read).await??;
        for warning in migration.database().warnings.iter().filter(|it| !printed.contains(it)) {
            stderr::print_line(&format!("Warning: {warning}"));
        }
        migration.import_rest(client, &self.tls).await?;
        Ok((migration, stop_time))
    }

    /// Waits until the members open sessions wherever ZooKeeper did. If ZooKeeper has not been seen
    /// running, one of its addresses suffices.
    async fn await_service(&self) -> anyhow::Result<()> {
        let MigrateArguments { new_addresses, .. } = self.arguments;
        let addresses = if new_addresses.is_empty() { &self.addresses } else { new_addresses };
        let needs_all = self.arguments.expects_running() || !new_addresses.is_empty();
        let groups = addresses.chunks(if needs_all { 1 } else { addresses.len().max(1) });
        let mut errors = Vec::new();
        for group in groups {
            errors.extend(await_session(group, &self.tls).await.err());
        }
        ensure!(
            errors.is_empty(),
            "some clients are not served; see the members' logs: {}",
            errors.join("; ")
        );
        Ok(())
    }
}

/// Waits until a member of the cluster opens a session at one of `addresses`.
async fn await_session(addresses: &[Address], tls: &Tls) -> Result<(), String> {
    let mut last_error = format!("{} does not respond", addresses[0]);
    let attempts = async {
        loop {
            match Client::connect(addresses, tls).await {
                Ok(client) if is_own_session(client.session()) => return client.close().await,
                Ok(client) => {
                    last_error = format!("a ZooKeeper server responds at {}", client.address());
                    client.close().await;
                }
                Err(error) => last_error = error.to_string(),
            }
            sleep(RETRY_INTERVAL).await;
        }
    };
    timeout(SERVICE_TIMEOUT, attempts).await.map_err(|_| last_error)
}

async fn await_outcome(connection: &ZkArguments, signals: &mut Signals) -> anyhow::Result<Outcome> {
    let (servers, tls) = (connection.servers(), connection.tls()?);
    let mut printed = BTreeSet::new();
    let print_once = |why: String| {
        if printed.insert(why.clone()) {
            stderr::print_line(&format!("Waiting to learn which system may run: {why}"));
        }
    };
    let outcome = signals.interrupt(async { Ok(settle(&servers, &tls, print_once).await) }).await;
    outcome.context("do NOT start ZooKeeper until `tenure zk abort` has succeeded")
}

/// Runs `tenure zk abort`.
pub(super) async fn abort(connection: &ZkArguments) -> anyhow::Result<()> {
    match await_outcome(connection, &mut Signals::catch()?).await? {
        Outcome::HandedOver => bail!(HAS_TAKEN_OVER),
        Outcome::Aborted => stdout::print_line(MAY_RESTART),
    }
    Ok(())
}

/// Times the work that would follow ZooKeeper's stop, and fails if sessions would not survive it.
fn rehearse(migration: &mut Migration, copy_time: Duration) -> anyhow::Result<()> {
    let started = Instant::now();
    migration.catch_up()?;
    let changes = migration.change_count();
    let pause = copy_time + started.elapsed() + HAND_OVER_TIME;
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

/// Prints what was read from ZooKeeper's files, and what confirms it.
pub(super) fn report(database: &Database, proof: &str) {
    for warning in &database.warnings {
        stderr::print_line(&format!("Warning: {warning}"));
    }
    stdout::print_line(&format!(
        "read {} znodes up to zxid {:#x}; {proof}",
        database.node_count(),
        database.last_zxid
    ));
}
