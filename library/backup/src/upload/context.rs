//! The access of the backup's tasks to their member and to the bucket.

use std::fmt::Display;
use std::future::pending;
use std::io;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tenure_raft::{ClusterTime, Entry, Index, RoleKind, Term};
use tenure_replica::{Archived, Position, Replica};
use tenure_runtime::metrics::ArchiveMetrics;
use tenure_runtime::{Member, StateMachine};
use tokio::time::{Instant, sleep};

use super::settings::Settings;
use crate::archive::{Archive, within};
use crate::clock::ClockSample;
use crate::error::ObjectError;
use crate::names::{Directory, Name};
use crate::point::Timestamp;

/// The pause after a failure.
pub(super) const RETRY: Duration = Duration::from_secs(1);
const MIN_READ_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_READ_TIMEOUT: Duration = Duration::from_mins(5);
/// The minimum time between two log lines about failures.
const LOG_INTERVAL: Duration = Duration::from_mins(1);

/// The applied state at one moment.
#[derive(Clone, Copy)]
pub(super) struct Mark {
    pub(super) position: Position,
    /// The moment. Its term is 0 unless the mark is confirmed.
    pub(super) clock: ClockSample,
}

impl Mark {
    pub(super) fn index(&self) -> u64 {
        self.position.index.0
    }

    /// Whether a quorum has confirmed that no later write was acknowledged before the mark's time.
    pub(super) fn is_confirmed(&self) -> bool {
        self.clock.term != Term(0)
    }
}

/// A member with its archive.
pub(super) struct Context<M: StateMachine> {
    pub(super) archive: Archive,
    pub(super) member: Member<M>,
    pub(super) settings: Settings,
    retries: Mutex<Retries>,
}

#[derive(Default)]
struct Retries {
    read_timeout: Duration,
    list_timeout: Duration,
    last_logged: Option<Instant>,
    /// The end of the archive when this member has last given up its leadership for it.
    declined_at: Option<u64>,
}

impl<M: StateMachine> Context<M> {
    pub(super) fn new(archive: Archive, member: Member<M>, settings: Settings) -> Self {
        Context { archive, member, settings, retries: Mutex::default() }
    }

    pub(super) fn metrics(&self) -> &ArchiveMetrics {
        &self.member.metrics().archive
    }

    fn retries(&self) -> MutexGuard<'_, Retries> {
        self.retries.lock().unwrap_or_else(PoisonError::into_inner)
    }

    // ---- The member ---------------------------------------------------------------------------

    pub(super) fn is_leader(&self) -> bool {
        self.member.leadership().borrow().is_leader
    }

    /// The progress that this member has last heard of.
    pub(super) async fn archived(&self) -> Archived {
        self.member.inspect(|replica| replica.archived().clone()).await.unwrap_or_default()
    }

    /// Waits until this member, as the leader, has confirmed its state with a quorum.
    pub(super) async fn mark(&self) -> Mark {
        loop {
            let host = self.member.host().clone();
            let asked_at = Instant::now();
            let read = move |replica: &Replica<M>| {
                let (position, cluster_time) = replica.position()?;
                // The read has every write that was acknowledged before it was asked for, so that
                // is the time for which it can vouch.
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
            sleep(RETRY / 10).await;
        }
    }

    /// This member's own state, of which it only knows that the last entry was written by now.
    pub(super) async fn local_mark(&self) -> Option<Mark> {
        let inspect = |replica: &Replica<M>| {
            Some((replica.position()?.0, replica.node().log().applied_time()))
        };
        let (position, cluster_time) = self.member.inspect(inspect).await.ok()??;
        let time = Timestamp::from_unix(self.member.host().unix_time());
        Some(Mark { position, clock: ClockSample { term: Term(0), cluster_time, time } })
    }

    /// At least one entry after an index, up to a mark; `None` if they were compacted.
    pub(super) async fn entries(&self, after: u64, mark: &Mark) -> Option<Vec<Entry>> {
        assert!(after < mark.index(), "only applied entries are read");
        loop {
            match self.member.read_log(Index(after + 1), mark.position.index).await {
                // The followers have committed an entry that this member has not written yet.
                Ok(Some(entries)) if entries.is_empty() => sleep(RETRY / 100).await,
                Ok(entries) => return entries,
                // The member has stopped, which ends this task.
                Err(_) => return pending().await,
            }
        }
    }

    /// Transfers the leadership, since this member cannot continue the archive at `index`. All
    /// members may be in that position, so each tries once for each index.
    pub(super) async fn decline(&self, index: u64, why: &str) {
        let member = &self.member;
        let has_successor =
            member.members().iter().any(|other| other.id != member.id() && !other.is_learner);
        let has_tried = self.retries().declined_at.replace(index) == Some(index);
        if has_successor && !has_tried && member.transfer_leadership(None).await.is_ok() {
            tracing::info!(after = index, "transferring leadership: {why}");
            // This task is dropped when the transfer succeeds.
            sleep(5 * RETRY).await;
        }
    }

    // ---- The bucket ---------------------------------------------------------------------------

    /// Gives up on a download that hangs. The limit adapts to the size of the objects.
    pub(super) async fn read<T, E: From<io::Error>>(
        &self,
        request: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let limit = self.retries().read_timeout.max(MIN_READ_TIMEOUT);
        let began = Instant::now();
        let result = within(limit, request).await;
        self.retries().read_timeout =
            (2 * began.elapsed()).max(limit * 9 / 10).min(MAX_READ_TIMEOUT);
        result
    }

    /// Gives up on a listing that takes twice as long as the one before.
    pub(super) async fn list(
        &self,
        directory: Option<Directory>,
    ) -> io::Result<Vec<(String, u64)>> {
        let limit =
            self.retries().list_timeout.max(MIN_READ_TIMEOUT).max(self.settings.idle_interval());
        let began = Instant::now();
        let result = within(limit, self.archive.list(directory)).await;
        self.retries().list_timeout = 2 * began.elapsed();
        result
    }

    // ---- Reports ------------------------------------------------------------------------------

    /// Reports a failure, and pauses.
    pub(super) async fn failed(&self, action: &str, error: &(dyn Display + Sync)) {
        self.metrics().failures.inc();
        if self.retries().last_logged.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
            self.retries().last_logged = Some(Instant::now());
            tracing::warn!(%error, "continuous backup cannot {action}; retrying");
        }
        sleep(RETRY).await;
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
                "this member cannot read the newest object of the continuous backup: {why}. All members \
                 need the same URL and keys, including the keys that were used before"
            );
        }
    }
}
