//! The supervisor's loop: observe all processes, decide, and act.

mod actions;

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::future::pending;
use std::time::Duration;

use futures_util::future::join_all;
use tenure_net::ReasonThrottle;
use tenure_server::{Config, OnLogLevel, OnPhase, ServeError, StartError, StopError};
use tenure_service::Phase;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::decision::{self, Action, Observation, Origin};
use crate::declaration::{Declaration, DeclaredMember, Recovery, host_of};
use crate::error::SupervisorError;
use crate::invariants;
use crate::member::{Confirmed, RunningMember};
use crate::platform::{LocalFuture, Platform, with_timeout};
use crate::ports::{Probes, StatusPort};
use crate::status::{Data, DurableState, Poll, Recoveries, Shutdown, Status};
use crate::volume::Volume;

/// The pause between two rounds while the member runs and nothing has to change.
const IDLE_INTERVAL: Duration = Duration::from_secs(2);
/// The pause between two rounds while the supervisor waits for another process.
const WAITING_INTERVAL: Duration = Duration::from_millis(500);
/// The time that running members get to contact a new process, before that process bootstraps.
const BOOTSTRAP_DELAY: Duration = Duration::from_secs(8);
/// The minimum time that running members get to contradict a recovery, before it commits.
const RECOVERY_DELAY: Duration = Duration::from_secs(3);
/// The time for which a stopping member waits for an unreadable declaration, which may no longer
/// list it. After an uninstall, the declaration stays unreadable.
const UNREADABLE_TIMEOUT: Duration = Duration::from_secs(15);

/// The settings of a supervisor.
pub struct Options {
    /// The settings of the member, without an initial cluster.
    pub config: Config,
    /// The TCP port on which all supervisors of the cluster publish their status.
    pub status_port: u16,
    /// The source of the declaration and of restored data.
    pub platform: Box<dyn Platform>,
    /// The callback for the member's readiness, and for the shutdown of the process.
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
        let on_phase = options.on_phase.clone();
        let forward = async {
            shutdown.await;
            on_phase(Phase::Stopping);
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
    /// The time since which this process has been ready to begin a history.
    ready_since: Option<Instant>,
    /// The recovery whose restored data waits in the staging directory.
    restored: Option<Recovery>,
    /// The recovery numbers that are on the disk.
    saved_recoveries: Recoveries,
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
        let recoveries = volume.recoveries()?;
        let status =
            Status { process, declaration: None, data, recoveries, view: None, shutdown: None };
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
            ready_since: None,
            restored: None,
            saved_recoveries: recoveries,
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
            if self.update_recoveries(&seen) {
                // A status is published before the observation on which a decision rests.
                continue;
            }
            self.discard_stale_restore(&seen)?;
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
            let (view, confirmed) = member.view().await;
            self.status.view = Some(view);
            if let Some(confirmed) = confirmed {
                self.remember(confirmed);
            }
        }
        self.status_port.publish(&self.status);
        let members = self.latest.iter().flat_map(|(declaration, _)| &declaration.members);
        let peers = members.filter(|member| member.name != self.status.process.name);
        let poll = async |peer: &DeclaredMember| (peer.clone(), self.status_port.poll(peer).await);
        let urls = self.further_urls();
        let further = urls.iter().map(|url| self.status_port.poll_url(url));
        let (peers, further) = tokio::join!(join_all(peers.map(poll)), join_all(further));
        if self.status.data.is_none()
            && let Some((url, _)) =
                urls.iter().zip(&further).find(|(_, poll)| poll.status().is_none())
        {
            self.warn(&format!(
                "{url} has called, and may have data, but its status is unreadable"
            ));
            self.ready_since = None;
        }
        let undeclared = further.iter().filter_map(Poll::status);
        let undeclared =
            undeclared.filter(|it| !it.process.is(&self.status.process)).cloned().collect();
        Observation { own: self.status.clone(), peers, undeclared }
    }

    /// Returns the undeclared peer URLs of the cluster's members, and of the processes that have
    /// contacted this one.
    fn further_urls(&self) -> BTreeSet<String> {
        let mut urls = self.status_port.take_callers();
        urls.extend(self.status.data.iter().flat_map(|data| data.state.member_urls.clone()));
        let declared = self.latest.iter().flat_map(|(declaration, _)| &declaration.members);
        for member in declared.chain([&self.status.process]) {
            urls.remove(&member.peer_url);
        }
        urls.retain(|url| host_of(url).is_some());
        urls
    }

    /// Stores the facts that decisions need while the member is stopped, or has no quorum.
    fn remember(&mut self, confirmed: Confirmed) {
        let Confirmed { history, removed } = confirmed;
        let members = self.status.view.iter().flat_map(|view| &view.members);
        let member_urls = members.flat_map(|member| member.peer_urls.clone()).collect();
        let data = self.data();
        data.history = history;
        let state = DurableState { member_urls, removed, ..data.state.clone() };
        // A full disk must not stop the member, and older lists are safe.
        if std::mem::replace(&mut data.state, state.clone()) != state
            && let Err(error) = self.volume.save(&state)
        {
            self.warn(&error.to_string());
        }
    }

    /// Adopts the recovery numbers of the peers, and refuses the pending recovery if necessary.
    /// Returns whether the status has changed.
    fn update_recoveries(&mut self, seen: &Observation) -> bool {
        self.status.recoveries = decision::known_recoveries(seen);
        if let Some((number, why)) = decision::refusal(seen) {
            self.refuse(number, &why);
        }
        self.save_recoveries();
        self.status.recoveries != seen.own.recoveries
    }

    fn refuse(&mut self, number: u64, why: &str) {
        self.status.recoveries.refused = self.status.recoveries.refused.max(number);
        self.save_recoveries();
        tracing::error!(
            "refused recovery {number}, and changed no data: {why}. To recover all the same, stop \
             or declare the other members, and raise the recovery's number"
        );
    }

    /// Saves the recovery numbers if they have changed. The next round repeats a failed write.
    fn save_recoveries(&mut self) {
        let recoveries = self.status.recoveries;
        if recoveries != self.saved_recoveries {
            match self.volume.save_recoveries(recoveries) {
                Ok(()) => self.saved_recoveries = recoveries,
                Err(error) => self.warn(&error.to_string()),
            }
        }
    }

    /// Returns the next action. Before it begins a history, it looks for members that the
    /// declaration hides.
    async fn decide(&mut self, seen: &Observation) -> Action {
        let action = decision::next_action(seen);
        invariants::check_action(seen, &action);
        let Action::Create { origin, .. } = &action else {
            self.ready_since = None;
            return action;
        };
        let is_first = seen.latest_recovery().is_none();
        // A read replica that still follows a paused leader would count as a sign of life.
        let forgets_leader = 3 * Duration::from_millis(self.options.config.election_timeout_ms);
        let delay = if is_first { BOOTSTRAP_DELAY } else { RECOVERY_DELAY.max(forgets_leader) };
        if self.ready_since.get_or_insert_with(Instant::now).elapsed() < delay {
            return match origin {
                Origin::Empty => Action::Listen,
                Origin::OwnLog | Origin::Restore(_) => {
                    Action::Wait("listening for undeclared members".to_owned())
                }
            };
        }
        let declaration = seen.own.declaration.as_ref().expect("all members report it");
        if is_first
            && let Err(why) =
                with_timeout(self.options.platform.check_no_earlier_volumes(declaration)).await
        {
            return Action::Wait(why);
        }
        action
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
        if let Some(warning) = decision::warning(seen) {
            self.warn(&warning);
        }
        let is_founding = self.data().state.is_founding;
        self.data().log = None;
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
            invariants::check_change(seen, &change);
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
                tracing::warn!(
                    "this member was removed from the cluster, or a recovery replaced it"
                );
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
