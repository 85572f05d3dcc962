//! The context through which the backup's tasks access their member and the bucket.

use std::fmt::Display;
use std::future::pending;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tenure_raft::{ClusterTime, Entry, Index, RoleKind, Term};
use tenure_replica::{BackupProgress, Position, Replica};
use tenure_runtime::metrics::BackupMetrics;
use tenure_runtime::{Member, StateMachine};
use tokio::time::{Instant, sleep};

use super::settings::Settings;
use crate::backup::ContinuousBackup;
use crate::clock::ClockSample;
use crate::error::ObjectError;
use crate::names::Name;
use crate::point::Timestamp;

/// The delay before a failed operation is retried. Polling intervals are derived from it.
pub(super) const RETRY_DELAY: Duration = Duration::from_secs(1);
/// The minimum time between two log lines about failures.
const LOG_INTERVAL: Duration = Duration::from_mins(1);

/// A point up to which the log can be uploaded: the position of the member's applied state, with
/// the cluster time and wall-clock time at which it was read.
#[derive(Clone, Copy)]
pub(super) struct Mark {
    pub(super) position: Position,
    /// The cluster time and wall-clock time at which `position` was read. `clock.term` is the
    /// leader's term if the read was linearizable, and 0 if it was local.
    pub(super) clock: ClockSample,
}

impl Mark {
    pub(super) fn index(&self) -> u64 {
        self.position.index.0
    }

    /// Whether this position comes from a linearizable read, and so includes every write that was
    /// acknowledged before the time in `clock`.
    pub(super) fn is_confirmed(&self) -> bool {
        self.clock.term != Term(0)
    }
}

/// The state that the backup's tasks share: the member, its backup, the settings and the retry
/// state.
pub(super) struct Context<M: StateMachine> {
    pub(super) backup: ContinuousBackup,
    pub(super) member: Member<M>,
    pub(super) settings: Settings,
    /// The time at which a failure was last logged.
    last_logged: Mutex<Option<Instant>>,
}

impl<M: StateMachine> Context<M> {
    pub(super) fn new(backup: ContinuousBackup, member: Member<M>, settings: Settings) -> Self {
        Context { backup, member, settings, last_logged: Mutex::default() }
    }

    pub(super) fn metrics(&self) -> &BackupMetrics {
        &self.member.metrics().backup
    }

    // ---- The member ---------------------------------------------------------------------------

    pub(super) fn is_leader(&self) -> bool {
        self.member.leadership().borrow().is_leader
    }

    /// Returns the latest backup progress that was reported to this member.
    pub(super) async fn archived(&self) -> BackupProgress {
        self.member.inspect(|replica| replica.archived().clone()).await.unwrap_or_default()
    }

    /// Returns the member's applied position and the current time, from a linearizable read.
    /// Retries until this member is the leader and a quorum confirms the read.
    pub(super) async fn mark(&self) -> Mark {
        loop {
            let host = self.member.host().clone();
            let asked_at = Instant::now();
            let read = move |replica: &Replica| {
                let (position, cluster_time) = replica.position()?;
                // The read is only guaranteed to include the writes that were acknowledged before
                // it was requested, so backdate the sample to the time of the request.
                let waited = asked_at.elapsed();
                let clock = ClockSample {
                    term: replica.node().current_term(),
                    cluster_time: ClusterTime(
                        cluster_time.0.saturating_sub(waited.as_micros() as u64),
                    ),
                    time: Timestamp::from_unix(host.unix_time().saturating_sub(waited)),
                };
                (replica.node().role() == RoleKind::Leader).then_some(Mark { position, clock })
            };
            if let Ok(Some(mark)) = self.member.read_replica(read).await {
                return mark;
            }
            sleep(RETRY_DELAY / 10).await;
        }
    }

    /// Returns the member's applied position and the current time, without contacting a quorum. The
    /// time is therefore only an upper bound of when the last applied entry was written.
    pub(super) async fn local_mark(&self) -> Option<Mark> {
        let inspect =
            |replica: &Replica| Some((replica.position()?.0, replica.node().log().applied_time()));
        let (position, cluster_time) = self.member.inspect(inspect).await.ok()??;
        let time = Timestamp::from_unix(self.member.host().unix_time());
        Some(Mark { position, clock: ClockSample { term: Term(0), cluster_time, time } })
    }

    /// Reads entries from the member's log: at least one after the index `after`, and none beyond
    /// the index of `mark`. Returns `None` if the entries were compacted.
    pub(super) async fn entries(&self, after: u64, mark: &Mark) -> Option<Vec<Entry>> {
        assert!(after < mark.index(), "only applied entries are read");
        loop {
            match self.member.read_log(Index(after + 1), mark.position.index).await {
                // The followers have committed an entry that this member has not written yet.
                Ok(Some(entries)) if entries.is_empty() => sleep(RETRY_DELAY / 100).await,
                Ok(entries) => return entries,
                // The member has stopped, which ends this task.
                Err(_) => return pending().await,
            }
        }
    }

    /// Reports that this member cannot continue the backup after the entry at `index`, and waits
    /// for the leadership transfer if one begins.
    pub(super) async fn report_impediment(&self, index: u64, why: &str) {
        if self.member.report_cannot_back_up(Index(index)).await {
            tracing::info!(after = index, "transferring leadership: {why}");
            // This task is dropped when the transfer succeeds.
            sleep(5 * RETRY_DELAY).await;
        }
    }

    // ---- Reports ------------------------------------------------------------------------------

    /// Counts a failure, logs it at most once per `LOG_INTERVAL`, and waits for the retry delay.
    pub(super) async fn failed(&self, action: &str, error: &(dyn Display + Sync)) {
        self.metrics().failures.inc();
        let last_logged = || self.last_logged.lock().unwrap_or_else(PoisonError::into_inner);
        if last_logged().is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
            *last_logged() = Some(Instant::now());
            tracing::warn!(%error, "continuous backup cannot {action}; retrying");
        }
        sleep(RETRY_DELAY).await;
    }

    pub(super) fn on_gap(&self, why: &str) {
        self.metrics().gaps.inc();
        tracing::error!("continuous backup has a gap: {why}");
    }

    pub(super) fn on_readable(&self) {
        self.metrics().is_unreadable.set(0);
    }

    pub(super) fn on_unreadable(&self, name: Name, why: &ObjectError) {
        self.metrics().failures.inc();
        if self.metrics().is_unreadable.set(1) == 0 {
            tracing::error!(
                object = %name,
                "this member cannot read the newest object of the continuous backup: {why}. All \
                 members need the same URL and keys, including the keys that were used before"
            );
        }
    }
}
