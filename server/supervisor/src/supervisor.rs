//! The supervisor's loop: observe all processes, decide, and act.

use std::convert::Infallible;
use std::future::pending;
use std::time::Duration;

use futures_util::future::join_all;
use tenure_net::ReasonThrottle;
use tenure_server::{Config, OnLogLevel, OnPhase, ServeError, StartError, StopError};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::decision::{self, Action, Observation, Origin};
use crate::declaration::{Declaration, DeclaredMember, host_of};
use crate::error::SupervisorError;
use crate::member::RunningMember;
use crate::platform::{LocalFuture, Platform, with_timeout};
use crate::ports::{Probes, StatusPort};
use crate::status::{Data, DurableState, Lineage, LogEnd, Poll, Shutdown, Status};
use crate::volume::Volume;

/// The pause between two rounds while the member runs and nothing has to change.
const IDLE_INTERVAL: Duration = Duration::from_secs(2);
/// The pause between two rounds while the supervisor waits for another process.
const WAITING_INTERVAL: Duration = Duration::from_millis(500);
/// The minimum pause after a failed attempt to create a member.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// The time that running members get to contact a new process, before that process bootstraps.
const BOOTSTRAP_DELAY: Duration = Duration::from_secs(8);
/// The time for which a stopping member waits for an unreadable declaration, which may no longer
/// list it. After an uninstall, the declaration stays unreadable.
const UNREADABLE_TIMEOUT: Duration = Duration::from_secs(15);
/// The time without a member after which a process may [report that it is
/// ready](decision::yields_to_update).
const YIELD_DELAY: Duration = Duration::from_secs(20);

/// The settings of a supervisor.
pub struct Options {
    /// The settings of the member, without an initial cluster.
    pub config: Config,
    /// The TCP port on which all supervisors of the cluster publish their status.
    pub status_port: u16,
    /// The source of the declaration and of restored data.
    pub platform: Box<dyn Platform>,
    /// The callback for the member's readiness and shutdown.
    pub on_phase: OnPhase,
    /// The callback for requests to change the log level.
    pub on_log_level: OnLogLevel,
}

/// Runs a process of a declared cluster until `shutdown` has resolved and the quorum no longer
/// needs its member. The future must be polled in a tokio `LocalSet`.
///
/// # Errors
///
/// The future fails if the settings are invalid, a port or the data directory cannot be used, or
/// the member stops because of a fault. The removal of the member is not an error.
pub fn supervise(
    options: Options,
    shutdown: LocalFuture<'static, ()>,
) -> LocalFuture<'static, Result<(), SupervisorError>> {
    Box::pin(async move {
        let (request_shutdown, is_stopping) = watch::channel(false);
        let forward = async {
            shutdown.await;
            request_shutdown.send_replace(true);
            pending::<Infallible>().await
        };
        let supervisor = Supervisor::open(options, is_stopping).await?;
        tokio::select! {
            biased;
            never = forward => match never {},
            result = supervisor.run() => result,
        }
    })
}

struct Supervisor {
    options: Options,
    volume: Volume,
    status: Status,
    status_port: StatusPort,
    probes: Probes,
    member: Option<RunningMember>,
    /// The latest declaration that could be read, and the time of that read.
    latest: Option<(Declaration, Instant)>,
    is_stopping: watch::Receiver<bool>,
    /// The time since which no member has been running.
    idle_since: Instant,
    /// The time since which this process has been ready to create a first cluster.
    bootstrap_since: Option<Instant>,
    log_throttle: ReasonThrottle,
}

impl Supervisor {
    async fn open(
        options: Options,
        is_stopping: watch::Receiver<bool>,
    ) -> Result<Supervisor, SupervisorError> {
        let config = &options.config;
        let process = DeclaredMember::from_config(config)?;
        let volume = Volume::new(config);
        let data = volume.load()?;
        let witnessed = volume.witnessed()?;
        let status =
            Status { process, declaration: None, data, witnessed, view: None, shutdown: None };
        let status_port = StatusPort::open(config, options.status_port, status.clone()).await?;
        status_port.check_certificate(config).await?;
        Ok(Supervisor {
            options,
            volume,
            status,
            status_port,
            probes: Probes::default(),
            member: None,
            latest: None,
            is_stopping,
            idle_since: Instant::now(),
            bootstrap_since: None,
            log_throttle: ReasonThrottle::default(),
        })
    }

    async fn run(mut self) -> Result<(), SupervisorError> {
        loop {
            if *self.is_stopping.borrow_and_update() {
                if self.member.is_none() {
                    return Ok(());
                }
                self.status.shutdown.get_or_insert(Shutdown::Requested);
            }
            let seen = self.observe().await;
            if self.status.shutdown.is_some() && !self.defer_shutdown(&seen) {
                return self.stop_member().await;
            }
            let interval = match self.decide(&seen).await {
                Action::Run => self.run_member(&seen).await?,
                action => {
                    self.stop_member().await?;
                    // Every action is crash safe, so a signal may cancel it.
                    let mut is_stopping = self.is_stopping.clone();
                    tokio::select! {
                        biased;
                        _ = is_stopping.wait_for(|&is_stopping| is_stopping) => return Ok(()),
                        interval = self.act(action, &seen) => interval?,
                    }
                }
            };
            self.status_port.publish(&self.status);
            self.sleep(interval).await?;
        }
    }

    async fn observe(&mut self) -> Observation {
        self.status.declaration = self.read_declaration().await;
        if let Some(declaration) = &self.status.declaration {
            self.latest = Some((declaration.clone(), Instant::now()));
        }
        if let Some(member) = &mut self.member {
            self.status.view = Some(member.view().await);
        }
        self.status_port.publish(&self.status);
        let members = self.latest.iter().flat_map(|(declaration, _)| &declaration.members);
        let peers = members.filter(|member| member.name != self.status.process.name);
        let poll = async |peer: &DeclaredMember| (peer.clone(), self.status_port.poll(peer).await);
        let peers = join_all(peers.map(poll)).await;
        let callers = self.poll_callers().await;
        Observation { own: self.status.clone(), peers, callers }
    }

    /// Reads the statuses of the undeclared processes that have contacted this one, unless its
    /// member runs.
    async fn poll_callers(&mut self) -> Vec<Status> {
        let mut urls = self.status_port.take_callers();
        if self.member.is_some() {
            return Vec::new();
        }
        for member in self.latest.iter().flat_map(|(declaration, _)| &declaration.members) {
            urls.retain(|url| host_of(url) != host_of(&member.peer_url));
        }
        let polls = join_all(urls.iter().map(|url| self.status_port.poll_url(url))).await;
        if polls.iter().any(|poll| poll.status().is_none()) {
            // That caller may have data.
            self.bootstrap_since = None;
        }
        polls.iter().filter_map(Poll::status).cloned().collect()
    }

    /// Returns the next action. Before it creates a first cluster, it looks for an earlier one
    /// whose members are no longer declared.
    async fn decide(&mut self, seen: &Observation) -> Action {
        let action = decision::next_action(seen);
        if !matches!(action, Action::Create { .. }) || seen.latest_recovery().is_some() {
            self.bootstrap_since = None;
            return action;
        }
        if self.bootstrap_since.get_or_insert_with(Instant::now).elapsed() < BOOTSTRAP_DELAY {
            return Action::Wait("listening for the members of an earlier cluster".to_owned());
        }
        match with_timeout(self.options.platform.check_no_earlier_volumes()).await {
            Ok(()) => action,
            Err(why) => Action::Wait(why),
        }
    }

    async fn read_declaration(&mut self) -> Option<Declaration> {
        let read = with_timeout(self.options.platform.read_declaration()).await;
        match read.and_then(|declaration| declaration.check().map(|()| declaration)) {
            Ok(declaration) => Some(declaration),
            Err(why) => {
                self.warn(&format!("cannot read the declaration (--declared-cluster): {why}"));
                None
            }
        }
    }

    /// Sleeps for `interval`, or until a shutdown is requested or the member ends.
    async fn sleep(&mut self, interval: Duration) -> Result<(), SupervisorError> {
        let ended = async {
            match &mut self.member {
                Some(member) => member.ended().await,
                None => pending().await,
            }
        };
        tokio::select! {
            biased;
            result = ended => self.on_member_ended(result),
            _ = self.is_stopping.changed() => Ok(()),
            () = sleep(interval) => Ok(()),
        }
    }

    fn warn(&mut self, message: &str) {
        if self.log_throttle.record(message.to_owned()).is_some() {
            tracing::warn!("{message}");
        }
    }

    // ---- With a member --------------------------------------------------------------------------

    /// Starts the member if necessary, and makes at most one membership change. Returns the pause
    /// before the next round.
    async fn run_member(&mut self, seen: &Observation) -> Result<Duration, SupervisorError> {
        if self.data().state.is_founding && decision::is_founded(seen) {
            self.update_state(|state| state.is_founding = false)?;
        }
        if let Some(view) = seen.own.view.as_ref().filter(|view| view.has_quorum)
            && view.hosts() != self.data().state.member_hosts
            && let Err(error) = self.update_state(|state| state.member_hosts = view.hosts())
        {
            // A full disk must not stop the member, and either list is safe.
            self.warn(&error.to_string());
        }
        let is_founding = self.data().state.is_founding;
        self.data().log_end = None;
        let Options { config, on_phase, on_log_level, .. } = &self.options;
        if self.member.is_none() {
            let message = if is_founding { "waiting for a second voter" } else { "starting" };
            self.probes.respond(config, false, message).await?;
        }
        let member = self.member.get_or_insert_with(|| {
            RunningMember::start(
                config.clone(),
                self.probes.clone(),
                on_phase.clone(),
                on_log_level.clone(),
            )
        });
        if !is_founding {
            member.serve_clients();
        }
        let mut first_failure = None;
        for change in decision::needed_changes(seen) {
            match member.change_members(&change).await {
                Ok(()) => return Ok(Duration::ZERO),
                Err(why) => _ = first_failure.get_or_insert(why),
            }
        }
        if let Some(why) = first_failure {
            self.warn(&why);
        }
        let is_idle = seen.own.has_quorum() && !is_founding && seen.own.shutdown.is_none();
        Ok(if is_idle { IDLE_INTERVAL } else { WAITING_INTERVAL })
    }

    /// Returns whether the member must keep running although a shutdown was requested.
    fn defer_shutdown(&mut self, seen: &Observation) -> bool {
        if !self.member.as_ref().is_some_and(RunningMember::had_quorum_recently) {
            return false;
        }
        let is_recent = |(_, at): &(_, Instant)| at.elapsed() < UNREADABLE_TIMEOUT;
        if seen.own.declaration.is_none() && self.latest.as_ref().is_some_and(is_recent) {
            return true;
        }
        let Some(reason) = decision::reason_to_stay(seen) else { return false };
        self.warn(&format!("deferring the shutdown: {reason}. A second signal ends the process"));
        self.status.shutdown = Some(Shutdown::Deferred);
        true
    }

    async fn stop_member(&mut self) -> Result<(), SupervisorError> {
        let Some(member) = &mut self.member else { return Ok(()) };
        self.status.view = None;
        self.status_port.publish(&self.status);
        member.stop();
        let result = member.ended().await;
        self.on_member_ended(result)
    }

    fn on_member_ended(&mut self, result: Result<(), ServeError>) -> Result<(), SupervisorError> {
        self.member = None;
        self.idle_since = Instant::now();
        self.status.view = None;
        // The errors' own advice, to replace the member by hand, does not apply here.
        match result {
            Err(ServeError::Stopped(StopError::Removed { .. })) => {
                tracing::info!("this member was removed from the cluster");
            }
            Err(
                ServeError::Stopped(StopError::Refused { fault, .. })
                | ServeError::Start(StartError::Refused { fault, .. }),
            ) => tracing::warn!(?fault, "the cluster has rejected this member's data"),
            result => return Ok(result?),
        }
        self.data().is_rejected = true;
        Ok(())
    }

    // ---- Without a member -----------------------------------------------------------------------

    /// Carries out an action other than `Run`. Returns the pause before the next round.
    async fn act(
        &mut self,
        action: Action,
        seen: &Observation,
    ) -> Result<Duration, SupervisorError> {
        let description = action.to_string();
        let is_ready = decision::yields_to_update(seen) && self.idle_since.elapsed() >= YIELD_DELAY;
        self.probes.respond(&self.options.config, is_ready, &description).await?;
        if self.log_throttle.record(description.clone()).is_some() {
            tracing::info!("{description}");
        }
        let began_at = Instant::now();
        match self.attempt(action).await {
            Ok(interval) => Ok(interval),
            Err(Failure::Fatal(error)) => Err(error),
            Err(Failure::Transient(why)) => {
                let message = format!("{description} has failed, and will be repeated: {why}");
                self.warn(&message);
                self.probes.respond(&self.options.config, false, &message).await?;
                self.volume.clear_staging()?;
                // An attempt that has downloaded a large backup is not repeated at once.
                Ok(began_at.elapsed().clamp(RETRY_INTERVAL, 12 * RETRY_INTERVAL))
            }
        }
    }

    async fn attempt(&mut self, action: Action) -> Result<Duration, Failure> {
        match action {
            Action::Run => unreachable!("the caller runs the member"),
            Action::Wait(_) => return Ok(WAITING_INTERVAL),
            Action::Witness(recovery) => {
                self.volume.witness(recovery)?;
                self.status.witnessed = Some(recovery);
            }
            Action::Pause(names) => self.update_state(|state| state.paused_for.extend(names))?,
            Action::Resume => {
                self.update_state(|state| state.paused_for.clear())?;
                // The peers need this status to resume too, and a damaged member ends the process.
                return Ok(IDLE_INTERVAL);
            }
            Action::ReadLog => self.read_log().await?,
            Action::Force => self.force().await?,
            Action::Create { origin, recovery, replaces } => {
                let id = self.options.config.host.random();
                self.create(origin, Lineage { id, recovery, replaces }).await?;
            }
            Action::Join { contact, lineage, member_id } => {
                self.join(&contact, lineage, member_id).await?;
            }
        }
        Ok(Duration::ZERO)
    }

    async fn create(&mut self, origin: Origin, lineage: Lineage) -> Result<(), Failure> {
        let mut config = self.staging_config(&[&self.status.process])?;
        // The token gives the cluster and its first member ids that no former member accepts.
        config.initial_cluster_token = Some(format!("{:x}", lineage.id));
        let mut new = DurableState { is_founding: true, ..DurableState::new(lineage) };
        match origin {
            Origin::OwnLog => {
                // The lineage changes before the log does. Otherwise, after a crash, the recovery
                // could be withdrawn, and the other members would resume without this one.
                new.is_forcing = true;
                return Ok(self.update_state(|state| *state = new)?);
            }
            Origin::Empty => {
                tenure_server::initialize(&config).await?;
            }
            Origin::Restore(recovery) => {
                let restored = self.options.platform.restore(&recovery, &config).await;
                restored.map_err(Failure::Transient)?;
            }
        }
        self.status.data = self.volume.install(&new)?;
        Ok(())
    }

    async fn join(
        &mut self,
        contact: &DeclaredMember,
        lineage: Lineage,
        member_id: u64,
    ) -> Result<(), Failure> {
        let mut config = self.staging_config(&[contact, &self.status.process])?;
        config.join_existing = true;
        // Only the offered id is known to belong to `lineage`.
        if tenure_server::initialize(&config).await?.as_u64() != member_id {
            return Err(Failure::Transient("the member list has changed".to_owned()));
        }
        self.status.data = self.volume.install(&DurableState::new(lineage))?;
        Ok(())
    }

    async fn read_log(&mut self) -> Result<(), Failure> {
        let has_data = self.volume.record()?.fault.is_none_or(|fault| fault.leaves_data());
        // An unreadable log may be the longest, so only the operator can give it up.
        let advice = |error| format!("{error}. To recover without this member's data, delete it");
        let end = tenure_server::read_log_end(&self.options.config).await;
        let (last, is_member) = end.map_err(|error| Failure::Transient(advice(error)))?;
        let can_force = has_data && is_member;
        self.data().log_end = Some(LogEnd { term: last.term.0, index: last.index.0, can_force });
        Ok(())
    }

    async fn force(&mut self) -> Result<(), Failure> {
        let config = Config { force_new_cluster: true, ..self.options.config.clone() };
        tenure_server::initialize(&config).await?;
        self.update_state(|state| state.is_forcing = false)?;
        self.status.data = self.volume.load()?;
        Ok(())
    }

    /// Returns the settings of a new member in an empty staging directory.
    fn staging_config(&self, cluster: &[&DeclaredMember]) -> Result<Config, SupervisorError> {
        let entries: Vec<_> =
            cluster.iter().map(|member| format!("{}={}", member.name, member.peer_url)).collect();
        Ok(Config {
            data_dir: self.volume.clear_staging()?,
            initial_cluster: Some(entries.join(",")),
            ..self.options.config.clone()
        })
    }

    fn data(&mut self) -> &mut Data {
        self.status.data.as_mut().expect("the action was chosen for a process with data")
    }

    /// Changes the durable state. Peers see the change only after it is on the disk.
    fn update_state(
        &mut self,
        change: impl FnOnce(&mut DurableState),
    ) -> Result<(), SupervisorError> {
        let mut state = self.data().state.clone();
        change(&mut state);
        self.volume.save(&state)?;
        self.data().state = state;
        Ok(())
    }
}

/// The failure of an action.
enum Failure {
    /// The action can be repeated, or the operator can declare another recovery.
    Transient(String),
    /// The supervisor must end, for example because it no longer knows what is on its disk.
    Fatal(SupervisorError),
}

impl From<SupervisorError> for Failure {
    fn from(error: SupervisorError) -> Failure {
        Failure::Fatal(error)
    }
}

impl From<StartError> for Failure {
    fn from(error: StartError) -> Failure {
        match error {
            StartError::Join(_) => Failure::Transient(error.to_string()),
            // All declared members are paused, so the error's own advice does not apply.
            StartError::OthersRun { members, .. } => Failure::Transient(format!(
                "undeclared members of this cluster are running: {members}. Stop them; or, if this \
                 data is a copy of theirs, restore a snapshot or the backup instead"
            )),
            error => Failure::Fatal(ServeError::from(error).into()),
        }
    }
}
