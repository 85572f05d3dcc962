//! `tenure zk migrate`: takes over from a running ZooKeeper ensemble, with its sessions.

use std::collections::BTreeSet;
use std::num::NonZeroI16;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, bail, ensure};
use clap::Args;
use tenure_server::Host;
use tenure_zookeeper::import::{
    Ahead, Database, INTERRUPTED, Importer, Members, Migration, Outcome, Plan, Risks, ServerFiles,
    Source, Step, Verdict,
};
use tenure_zookeeper::site::{Ensemble, ZooCfg};
use tenure_zookeeper::{Address, Client, Rehearsal};
use tokio::task::spawn_blocking;

use super::ZkArguments;
use super::script::{Shell, Signals};
use crate::{stderr, stdout};

/// The time that the dry run allows for the last requests of the import, and for the ports to open.
const HAND_OVER_TIME: Duration = Duration::from_millis(500);
/// The longest time for which the Java client sleeps between two attempts to reconnect.
const RECONNECT_TIME: Duration = Duration::from_secs(2);

const UNCHANGED: &str = "nothing has been changed";
const MAY_RESTART: &str = "the import is undone; ZooKeeper can be started again";
const HAS_TAKEN_OVER: &str = "the cluster has taken over; do NOT start ZooKeeper";
const UNKNOWN: &str = "do NOT start ZooKeeper until `tenure zk abort` has succeeded";

/// The arguments of `tenure zk migrate`.
#[derive(Debug, Args)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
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
    /// verified, rehearsed and imported ahead
    #[arg(long, value_name = "COMMAND")]
    #[arg(required_unless_present_any = ["dry_run", "rehearse", "assume_current"])]
    cutover_command: Option<String>,
    /// Take over from a ZooKeeper that has stopped already. Nothing then shows whether a DIR is an
    /// old copy, which would lose the last writes
    #[arg(long, conflicts_with_all = ["dry_run", "rehearse", "cutover_command"])]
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
    /// Only rehearse, and serve a copy of the tree at the rehearsal's ports until interrupted. The
    /// copy is then thrown away
    #[arg(long, conflicts_with_all = ["dry_run", "cutover_command", "skip_rehearsal"])]
    rehearse: bool,
    /// The distance of the rehearsal's ports from ZooKeeper's client ports: from -32768 to 32767,
    /// and not 0
    #[arg(long, value_name = "NUMBER", default_value = "10000", allow_negative_numbers = true)]
    rehearsal_port_offset: NonZeroI16,
    /// The keytab with which the rehearsal logs in, if the members accept Kerberos [default: the
    /// tickets from kinit]
    #[arg(long, value_name = "FILE")]
    keytab: Option<PathBuf>,
    /// Stop ZooKeeper without having logged in at each member. One that cannot serve is then
    /// noticed only after the hand-over
    #[arg(long)]
    skip_rehearsal: bool,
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

/// The running ensemble, and the operator's commands for it.
struct Site<'a> {
    connection: &'a ZkArguments,
    arguments: &'a MigrateArguments,
    ensemble: Ensemble,
    shell: Shell,
    /// ZooKeeper's client addresses. Once it has been examined, only those that have served.
    addresses: Vec<Address>,
    /// The proved tree. It is absent while another thread reads the log.
    migration: Option<Migration>,
    /// The duration of the last copy command.
    copy_time: Duration,
    /// The time at which the cutover command has begun, and its duration.
    cutover: Option<(Instant, Duration)>,
    /// Whether a rehearsal has been left open for the operator's clients.
    is_rehearsal_open: bool,
    obstacles: Obstacles,
}

/// The reasons that have been printed for not knowing the outcome.
#[derive(Default)]
struct Obstacles(BTreeSet<String>);

impl Obstacles {
    fn print_once(&mut self, why: &str) {
        if self.0.insert(why.to_owned()) {
            stderr::print_line(&format!("Waiting to learn which system may run: {why}"));
        }
    }
}

fn members(connection: &ZkArguments) -> anyhow::Result<Members> {
    Ok(Members {
        import_ports: connection.servers(),
        host: Host::default(),
        tls: connection.tls()?,
    })
}

/// Runs the migration.
pub(super) async fn run(
    connection: &ZkArguments,
    arguments: &MigrateArguments,
) -> anyhow::Result<()> {
    let ensemble = ZooCfg::read(&arguments.config)?.ensemble()?;
    let mut site = Site {
        connection,
        arguments,
        addresses: arguments.client_addresses(&ensemble)?,
        ensemble,
        shell: Shell::default(),
        migration: None,
        copy_time: Duration::ZERO,
        cutover: None,
        is_rehearsal_open: false,
        obstacles: Obstacles::default(),
    };
    let importer = Importer {
        members: members(connection)?,
        plan: Plan {
            // If ZooKeeper has stopped already, a rehearsal would only prolong the outage.
            rehearses: arguments.expects_running() && !arguments.skip_rehearsal,
            is_dry_run: arguments.dry_run || arguments.rehearse,
        },
        rehearsal: Rehearsal {
            port_offset: arguments.rehearsal_port_offset,
            serves_tree: arguments.rehearse,
        },
        digest: connection.digest.clone(),
        keytab: arguments.keytab.clone(),
    };
    importer.members.check().await.map_err(anyhow::Error::msg)?;
    let mut signals = Signals::catch()?;
    let ending = importer.run(&mut site, async || signals.next().await).await;
    let advice = match (ending.verdict, &ending.error) {
        (Verdict::Served, _) => {
            site.report_success();
            return Ok(());
        }
        (Verdict::Unchanged, None) => {
            estimate_pause(site, &ending.ahead).context(UNCHANGED)?;
            stdout::print_line("the dry run has passed, and its import is undone");
            return Ok(());
        }
        (Verdict::Unchanged, Some(why)) if site.is_rehearsal_open && why == INTERRUPTED => {
            stdout::print_line("the rehearsal has ended, and its tree is thrown away");
            return Ok(());
        }
        (Verdict::Unchanged, Some(_)) => UNCHANGED,
        (Verdict::MayRestart, _) => MAY_RESTART,
        (Verdict::TakenOver, _) => HAS_TAKEN_OVER,
        (Verdict::Unknown, _) => UNKNOWN,
    };
    Err(ending.error.map_or_else(|| anyhow!(advice), |why| anyhow!(why).context(advice)))
}

/// Runs `tenure zk abort`.
pub(super) async fn abort(connection: &ZkArguments) -> anyhow::Result<()> {
    let members = members(connection)?;
    let mut signals = Signals::catch()?;
    let mut obstacles = Obstacles::default();
    tokio::select! {
        () = signals.next() => bail!("{UNKNOWN}: {INTERRUPTED}"),
        outcome = members.settle(|why| obstacles.print_once(why)) => {
            ensure!(outcome == Outcome::Aborted, HAS_TAKEN_OVER);
        }
    }
    stdout::print_line(MAY_RESTART);
    Ok(())
}

fn message(error: &anyhow::Error) -> String {
    format!("{error:#}")
}

impl Source for Site<'_> {
    async fn prove(&mut self) -> Result<(), String> {
        self.migration = Some(self.read_and_prove().await.map_err(|error| message(&error))?);
        Ok(())
    }

    async fn stop(&mut self) -> Result<(), String> {
        self.migration = Some(self.cut_over().await.map_err(|error| message(&error))?);
        Ok(())
    }

    async fn cancel(&mut self) -> Result<(), String> {
        self.shell.end().await.map_err(|error| message(&error))
    }

    fn database(&self) -> &Database {
        self.migration.as_ref().expect("the tree has been read").database()
    }

    /// If ZooKeeper has not been seen running, one of its addresses suffices.
    fn addresses(&self) -> Vec<Vec<Address>> {
        let MigrateArguments { new_addresses, .. } = self.arguments;
        let addresses = if new_addresses.is_empty() { &self.addresses } else { new_addresses };
        let needs_all = self.arguments.expects_running() || !new_addresses.is_empty();
        let groups = addresses.chunks(if needs_all { 1 } else { addresses.len().max(1) });
        groups.map(<[Address]>::to_vec).collect()
    }

    async fn rehearse(&mut self, addresses: &[Address]) {
        let addresses: Vec<String> = addresses.iter().map(Address::to_string).collect();
        stdout::print_line(&format!("rehearsal: logged in at {}", addresses.join(", ")));
        if self.arguments.rehearse {
            stdout::print_line("try your clients there; Ctrl-C throws that tree away");
            self.is_rehearsal_open = true;
            std::future::pending::<()>().await;
        }
    }

    fn on_step(&mut self, step: Step) {
        if step == Step::Stop {
            stdout::print_line("imported the tree ahead; cutting over");
        } else if step == Step::Fence {
            stderr::print_line("Do NOT start ZooKeeper yet: the hand-over may still complete");
        }
    }

    fn on_obstacle(&mut self, why: &str) {
        self.obstacles.print_once(why);
    }
}

impl Site<'_> {
    async fn read_and_prove(&mut self) -> anyhow::Result<Migration> {
        let arguments = self.arguments;
        self.copy().await?;
        let risks = Risks {
            skips_verification: arguments.skip_verification,
            skips_missing_log: false,
            stopped_servers: arguments.assume_stopped.clone(),
        };
        let mut migration = Migration::new(self.ensemble.clone(), arguments.servers()?, risks)?;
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
        Ok(migration)
    }

    async fn copy(&mut self) -> anyhow::Result<()> {
        let started = Instant::now();
        self.shell.run("copy", self.arguments.copy_command.as_deref()).await?;
        self.copy_time = started.elapsed();
        Ok(())
    }

    /// Opens a session with ZooKeeper, and forgets the addresses that do not serve this client.
    async fn connect_to_zookeeper(&mut self) -> anyhow::Result<Client> {
        let tls = self.connection.tls()?;
        let mut served = Vec::new();
        let mut errors = Vec::new();
        for address in self.addresses.chunks(1) {
            match Client::connect(address, &tls).await {
                Ok(client) => {
                    served.push(client.address().clone());
                    client.close().await;
                }
                Err(error) => errors.push(error.to_string()),
            }
        }
        let errors = errors.join("; ");
        // A server may be down. But without any session over TLS, no certificate would be tried.
        let has_tls = |addresses: &[Address]| addresses.iter().any(|it| it.url().is_encrypted());
        ensure!(
            has_tls(&served) || !has_tls(&self.addresses),
            "cannot open a session with ZooKeeper over TLS (pass a client's --ca-file, --cert-file \
             and --key-file, or list only the other addresses in --zookeeper): {errors}"
        );
        ensure!(
            !served.is_empty(),
            "cannot open a session with ZooKeeper (check --zookeeper): {errors}"
        );
        self.addresses = served;
        self.connection.authenticate(Client::connect(&self.addresses, &tls).await?).await
    }

    /// Stops ZooKeeper, and reads the end of its log.
    async fn cut_over(&mut self) -> anyhow::Result<Migration> {
        let mut migration = self.migration.take().expect("the tree has been read");
        let printed = migration.database().warnings.clone();
        let started = Instant::now();
        self.shell.run("cutover", self.arguments.cutover_command.as_deref()).await?;
        self.cutover = Some((started, started.elapsed()));
        migration.check_stopped().await?;
        self.copy().await?;
        let migration = spawn_blocking(move || migration.catch_up().map(|()| migration)).await??;
        for warning in migration.database().warnings.iter().filter(|it| !printed.contains(it)) {
            stderr::print_line(&format!("Warning: {warning}"));
        }
        Ok(migration)
    }

    fn report_success(&self) {
        let (started, stop_time) = self.cutover.expect("ZooKeeper has been stopped");
        let database = self.database();
        stdout::print_line(&format!(
            "migrated {} znodes and {} sessions up to zxid {:#x}; the cutover command took \
             {stop_time:.1?}, and the rest {:.1?}. Do not start ZooKeeper again",
            database.node_count(),
            database.session_count(),
            database.last_zxid,
            started.elapsed().saturating_sub(stop_time),
        ));
    }
}

/// Times the work that would follow ZooKeeper's stop, and fails if sessions would not survive it.
fn estimate_pause(site: Site<'_>, ahead: &Ahead) -> anyhow::Result<()> {
    let mut migration = site.migration.expect("the tree has been read");
    let started = Instant::now();
    migration.catch_up()?;
    let changes = ahead.change_count(migration.database());
    let pause = site.copy_time + started.elapsed() + HAND_OVER_TIME;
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
        "the shortest session timeout is {timeout:?}, which leaves {left:.1?} for the cutover \
         command"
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
