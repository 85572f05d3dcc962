//! The supervisor's actions while its member does not run.

use std::path::PathBuf;
use std::time::Duration;

use tenure_replica::identity::History;
use tenure_runtime::IdentityFault;
use tenure_server::{Config, ServeError, StartError};
use tokio::time::Instant;

use super::{IDLE_INTERVAL, Supervisor, WAITING_INTERVAL};
use crate::decision::{self, Action, Observation, Origin};
use crate::declaration::{DeclaredMember, Recovery};
use crate::error::SupervisorError;
use crate::status::{Digest, DurableState, StoredLog};
use crate::volume::OldData;

/// The minimum pause after a failed attempt to create a member.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// The time without a member after which a process may [report that it is
/// ready](decision::yields_to_update).
const YIELD_DELAY: Duration = Duration::from_secs(20);

impl Supervisor {
    /// Carries out an action other than `Run`. Returns the pause before the next round.
    pub(super) async fn act(
        &mut self,
        action: Action,
        seen: &Observation,
    ) -> Result<Duration, SupervisorError> {
        assert!(self.member.is_none(), "the data directory changes only while no member runs");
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
            Err(Failure::Refused(why)) => {
                let recovery = seen.pending_recovery().expect("only a recovery looks for rivals");
                self.refuse(recovery.number, &why);
                Ok(Duration::ZERO)
            }
            Err(Failure::Transient(why)) => {
                let message = format!("{description} has failed, and will be repeated: {why}");
                self.warn(&message);
                self.probes.respond(&self.options.config, false, &message).await?;
                self.clear_staging()?;
                // An attempt that has downloaded a large backup is not repeated at once.
                Ok(began_at.elapsed().clamp(RETRY_INTERVAL, 12 * RETRY_INTERVAL))
            }
        }
    }

    async fn attempt(&mut self, action: Action) -> Result<Duration, Failure> {
        match action {
            Action::Run => unreachable!("the caller runs the member"),
            Action::Wait(_) => return Ok(WAITING_INTERVAL),
            Action::Listen => self.listen().await?,
            Action::Pause(pause) => self.update_state(|state| state.pause = Some(pause))?,
            Action::Resume => {
                self.update_state(|state| state.pause = None)?;
                // The peers need this status to resume too, and a damaged member ends the process.
                return Ok(IDLE_INTERVAL);
            }
            Action::ReadLog => self.data().log = Some(self.read_log().await?),
            Action::Create { origin, replaced } => self.create(origin, replaced).await?,
            Action::Join { contact, member_id, applied } => {
                self.join(&contact, member_id, &applied).await?;
            }
        }
        Ok(Duration::ZERO)
    }

    /// Looks for members that have no supervisor, such as read replicas.
    async fn listen(&mut self) -> Result<(), Failure> {
        let found = tenure_server::listen_for_members(&self.options.config, IDLE_INTERVAL).await?;
        if found.is_empty() {
            return Ok(());
        }
        self.ready_since = None;
        Err(Failure::Transient(format!(
            "an earlier cluster still runs: {}. To keep its data, recover from that member. \
             Otherwise declare a restore, or stop it to begin with an empty cluster",
            found.join(", ")
        )))
    }

    async fn create(&mut self, origin: Origin, replaced: History) -> Result<(), Failure> {
        match origin {
            Origin::OwnLog => return self.force(replaced).await,
            Origin::Empty => {
                let config = self.founder_config()?;
                let checked = tenure_server::check_bootstrap(&config).await;
                checked.map_err(|error| Failure::Transient(error.to_string()))?;
                tenure_server::initialize(&config).await?;
            }
            Origin::Restore(recovery) => {
                let record = self.status.data.as_ref().map(|_| self.volume.record()).transpose()?;
                tenure_server::check_peers_stopped(&self.options.config, record).await?;
                if self.restored.take().as_ref() != Some(&recovery) {
                    self.restore(recovery).await?;
                    // A restore can take hours, so a new round decides whether it is installed.
                    return Ok(());
                }
            }
        }
        self.volume.begin_history(&replaced)?;
        let state = DurableState { is_founding: true, ..DurableState::default() };
        self.status.data = self.volume.install(&state, OldData::Kept)?;
        Ok(())
    }

    async fn restore(&mut self, recovery: Recovery) -> Result<(), Failure> {
        let config = self.founder_config()?;
        self.options.platform.restore(&recovery, &config).await.map_err(Failure::Transient)?;
        self.restored = Some(recovery);
        Ok(())
    }

    /// Discards the result of a restore that was withdrawn, refused or overtaken by another.
    pub(super) fn discard_stale_restore(
        &mut self,
        seen: &Observation,
    ) -> Result<(), SupervisorError> {
        let is_stale = |restored| seen.pending_recovery() != Some(restored);
        if seen.own.declaration.is_some() && self.restored.as_ref().is_some_and(is_stale) {
            self.clear_staging()?;
        }
        Ok(())
    }

    async fn force(&mut self, replaced: History) -> Result<(), Failure> {
        match tenure_server::force(&self.options.config, replaced).await {
            Ok(()) => self.status.data = self.volume.load()?,
            Err(error @ StartError::OthersRun { .. }) => return Err(error.into()),
            // The record may have changed, so the status may no longer be true.
            Err(error) => return Err(Failure::Fatal(ServeError::from(error).into())),
        }
        Ok(())
    }

    async fn join(
        &mut self,
        contact: &DeclaredMember,
        member_id: u64,
        applied: &Digest,
    ) -> Result<(), Failure> {
        let old = self.judge_old_data(applied).await;
        let mut config = self.staging_config(Some(contact))?;
        config.join_existing = true;
        // Only the offered id is known to belong to the cluster that has `applied`.
        if tenure_server::initialize(&config).await?.as_u64() != member_id {
            return Err(Failure::Transient("the member list has changed".to_owned()));
        }
        self.status.data = self.volume.install(&DurableState::default(), old)?;
        Ok(())
    }

    /// Decides whether a cluster that has committed `applied` has all data of the former member.
    ///
    /// That the cluster has removed the member is no proof: its majority may have been rolled back.
    /// The whole log counts, because the stored commit index can be a second behind.
    async fn judge_old_data(&self, applied: &Digest) -> OldData {
        if self.status.data.is_some()
            && let Ok(log) = self.read_log().await
            && !log.is_disputed
            && (log.last_index == 0 || applied.contains(&log.whole))
        {
            return OldData::Redundant;
        }
        OldData::Kept
    }

    async fn read_log(&self) -> Result<StoredLog, Failure> {
        let fault = self.volume.record()?.fault;
        // An unreadable log may be the longest, so only the operator can give it up.
        let advice = |error| format!("{error}. To recover without this member's data, delete it");
        let stopped = tenure_server::read_stopped(&self.options.config).await;
        let stopped = stopped.map_err(|error| Failure::Transient(advice(error)))?;
        let is_member = stopped.configuration.is_member(stopped.identity.member_id);
        Ok(StoredLog {
            last_term: stopped.last.term.0,
            last_index: stopped.last.index.0,
            whole: Digest(stopped.log),
            committed: Digest(stopped.committed),
            can_force: is_member && fault.as_ref().is_none_or(IdentityFault::leaves_data),
            is_disputed: stopped.state.is_disputed(stopped.identity.member_id),
            is_rolled_back: matches!(fault, Some(IdentityFault::RolledBack(_))),
        })
    }

    fn clear_staging(&mut self) -> Result<PathBuf, SupervisorError> {
        self.restored = None;
        self.volume.clear_staging()
    }

    /// Returns the settings of a new cluster's first member, in an empty staging directory.
    fn founder_config(&mut self) -> Result<Config, SupervisorError> {
        let mut config = self.staging_config(None)?;
        // The token gives the cluster and its first member ids that no former member accepts.
        config.initial_cluster_token = Some(format!("{:x}", config.host.random()));
        Ok(config)
    }

    /// Returns the settings of a new member in an empty staging directory.
    fn staging_config(
        &mut self,
        contact: Option<&DeclaredMember>,
    ) -> Result<Config, SupervisorError> {
        let cluster = contact.into_iter().chain([&self.status.process]);
        let entries: Vec<_> =
            cluster.map(|member| format!("{}={}", member.name, member.peer_url)).collect();
        Ok(Config {
            data_dir: self.clear_staging()?,
            initial_cluster: Some(entries.join(",")),
            ..self.options.config.clone()
        })
    }
}

/// The failure of an action.
enum Failure {
    /// The action can be repeated, or the operator can declare another recovery.
    Transient(String),
    /// The recovery would replace running members, and must never be repeated.
    Refused(String),
    /// The supervisor must end, for example because it no longer knows what is on its disk.
    Fatal(SupervisorError),
}

impl From<SupervisorError> for Failure {
    fn from(error: SupervisorError) -> Failure {
        Failure::Fatal(error)
    }
}

/// A new member is created in the staging directory, so any failure leaves the data unchanged. If
/// the volume is full, the process thus waits until the operator has made room.
impl From<StartError> for Failure {
    fn from(error: StartError) -> Failure {
        match error {
            StartError::OthersRun { members, .. } => {
                Failure::Refused(format!("undeclared members are running: {members}"))
            }
            error => Failure::Transient(error.to_string()),
        }
    }
}
