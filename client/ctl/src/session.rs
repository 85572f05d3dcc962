//! A lease that is renewed for as long as a command runs, and the watch on the key that it holds.

use std::io;
use std::pin::pin;
use std::process::ExitStatus;
use std::time::Duration;

use futures_util::FutureExt;
use tenure_api::pb::etcdserverpb::lease_client::LeaseClient;
use tenure_api::pb::etcdserverpb::watch_create_request::FilterType;
use tenure_api::pb::etcdserverpb::{
    LeaseGrantRequest, LeaseRevokeRequest, RangeRequest, WatchCreateRequest, WatchResponse,
};
use tenure_api::pb::mvccpb::KeyValue;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};
use tonic::Code;

use crate::commands::kv::client;
use crate::commands::leases::{renew, renewal_interval};
use crate::commands::watch::follow;
use crate::connection::{self, Kind, RETRY_PAUSE};
use crate::job::{Deadline, Job};
use crate::options::Options;
use crate::{Failure, exit};

/// The part of the TTL after which a lease that was not renewed is given up. A job gets SIGTERM.
const TERMINATE_AFTER: f64 = 0.8;
/// The part of the TTL after which a job gets SIGKILL. The rest is a margin, for the processes to
/// exit and for clocks that run at different rates.
const KILL_AFTER: f64 = 0.9;

/// The lease that `lock` and `elect` attach their keys to.
pub(super) struct Session<'a> {
    options: &'a Options,
    pub(super) lease: i64,
    latest: watch::Sender<Renewal>,
}

/// The cluster's response to the grant or a renewal of the lease.
#[derive(Clone, Copy)]
struct Renewal {
    /// The time at which the request was sent. The lease lasts at least its TTL from this time,
    /// because the cluster started counting later.
    asked: Instant,
    /// The TTL, which is not positive if the lease has expired or was revoked.
    ttl_s: i64,
}

impl Renewal {
    fn ttl(self) -> Duration {
        Duration::from_secs(self.ttl_s.try_into().unwrap_or(0))
    }

    fn deadline(self) -> Deadline {
        let ttl = self.ttl();
        Deadline {
            terminate_at: self.asked + ttl.mul_f64(TERMINATE_AFTER),
            kill_at: self.asked + ttl.mul_f64(KILL_AFTER),
        }
    }
}

/// Waits for SIGINT or SIGTERM.
pub(super) async fn signaled() -> Result<(), Failure> {
    let cannot = |error| Failure::new(exit::ERROR, format!("cannot wait for signals: {error}"));
    let mut interrupt = signal(SignalKind::interrupt()).map_err(cannot)?;
    let mut terminate = signal(SignalKind::terminate()).map_err(cannot)?;
    tokio::select! {
        _ = interrupt.recv() => Ok(()),
        _ = terminate.recv() => Ok(()),
    }
}

/// Returns the failure of a command that has given up its lease.
fn expiry() -> Failure {
    Failure::new(exit::ERROR, "session expired")
}

impl Session<'_> {
    pub(super) async fn begin(options: &Options, ttl_s: i64) -> Result<Session<'_>, Failure> {
        let request = LeaseGrantRequest { ttl: ttl_s, id: 0 };
        let grant = async |channel| {
            let asked = Instant::now();
            Ok((asked, LeaseClient::new(channel).lease_grant(request).await?.into_inner()))
        };
        let (asked, granted) = connection::request(options, Kind::Write, grant).await?;
        let latest = watch::Sender::new(Renewal { asked, ttl_s: granted.ttl });
        Ok(Session { options, lease: granted.id, latest })
    }

    /// Runs `action` while renewing the lease. Returns its result, or `None` after SIGINT or
    /// SIGTERM. In that case, and if the action fails, the lease has been revoked.
    ///
    /// The action is cancelled, and fails, before the lease can expire: from then on other
    /// processes can acquire its locks.
    pub(super) async fn during<T>(
        &self,
        action: impl Future<Output = Result<T, Failure>>,
    ) -> Result<Option<T>, Failure> {
        let interrupted = tokio::select! {
            // A signal must not be lost because the action completes at the same time.
            biased;
            signaled = signaled() => signaled,
            // The lease is not revoked: it expires by itself, and the cluster may be unreachable.
            () = self.keep_alive() => return Err(expiry()),
            done = action => match done {
                Ok(result) => return Ok(Some(result)),
                Err(failure) => Err(failure),
            },
        };
        interrupted.and(self.end().await).map(|()| None)
    }

    /// Returns the deadline with which a job under this lease must be started.
    pub(super) fn deadline(&self) -> Deadline {
        self.latest.borrow().deadline()
    }

    /// Renews the lease until `job` has ended, and ends the job on SIGINT or SIGTERM. Returns the
    /// command's exit status. Fails if the lease was about to expire, or the key `held` was lost.
    pub(super) async fn await_job(
        &self,
        mut job: Job,
        held: &KeyValue,
    ) -> Result<io::Result<ExitStatus>, Failure> {
        let mut latest = self.latest.subscribe();
        let mut renewals = pin!(self.keep_alive().fuse());
        let mut signaled = pin!(signaled().fuse());
        let mut loss = pin!(self.await_loss(held));
        loop {
            tokio::select! {
                outcome = job.wait() => return match outcome {
                    // A lease that was given up is not revoked: the cluster may be unreachable.
                    Ok(outcome) if outcome.is_overdue => Err(expiry()),
                    outcome => Ok(outcome.map(|outcome| outcome.status)),
                },
                _ = latest.changed() => job.set_deadline(self.deadline()),
                _ = &mut signaled => job.terminate(),
                // The last deadline ends the job.
                () = &mut renewals => {}
                () = &mut loss => break,
            }
        }
        // The next holder may be running already, so the job gets no time to clean up.
        let now = Instant::now();
        job.set_deadline(Deadline { terminate_at: now, kill_at: now });
        if let Err(error) = job.wait().await {
            return Ok(Err(error));
        }
        Err(self.end_after_loss().await)
    }

    /// Waits until the key `held` is lost, and returns the failure to report.
    pub(super) async fn hold(&self, held: &KeyValue) -> Failure {
        self.await_loss(held).await;
        self.end_after_loss().await
    }

    /// Waits until the key `held` has been deleted, or may no longer be read.
    ///
    /// A watch reports a deletion at once. But it can be cancelled or stall, so the key is also
    /// read whenever the watch ends, and once per TTL.
    async fn await_loss(&self, held: &KeyValue) {
        let ttl = self.latest.borrow().ttl();
        let mut seen = held.mod_revision;
        while timeout(ttl, self.watch_for_deletion(held, seen + 1)).await != Ok(true) {
            sleep(RETRY_PAUSE).await;
            match self.confirm(held).await {
                Ok(Some(revision)) => seen = revision,
                Ok(None) => return,
                // If the cluster stays unavailable, the renewals fail too.
                Err(_) => {}
            }
        }
    }

    /// Returns `true` once `held` is deleted, or `false` if the watch ends first.
    async fn watch_for_deletion(&self, held: &KeyValue, start_revision: i64) -> bool {
        let request = WatchCreateRequest {
            key: held.key.clone(),
            start_revision,
            filters: vec![FilterType::Noput.into()],
            ..WatchCreateRequest::default()
        };
        let mut is_deleted = false;
        let stop_at_event = async |response: &WatchResponse| {
            is_deleted = !response.events.is_empty();
            if is_deleted { Err(Failure::silent(exit::ERROR)) } else { Ok(()) }
        };
        let _ = follow(self.options, request, None, stop_at_event).await;
        is_deleted
    }

    /// Returns the cluster's revision if `held` still exists, and may be read.
    async fn confirm(&self, held: &KeyValue) -> Result<Option<i64>, Failure> {
        let request = RangeRequest { key: held.key.clone(), ..RangeRequest::default() };
        let read = async |connection| {
            let found = match client(self.options, connection).range(request.clone()).await {
                Err(status) if status.code() == Code::PermissionDenied => return Ok(None),
                found => found?.into_inner(),
            };
            let exists = found.kvs.iter().any(|it| it.create_revision == held.create_revision);
            Ok(exists.then(|| found.header.unwrap_or_default().revision))
        };
        connection::request_hedged(self.options, read).await
    }

    /// Revokes the lease of a lost key. If the lease is gone too, its end has deleted the key.
    async fn end_after_loss(&self) -> Failure {
        match self.end().await {
            Ok(()) => Failure::new(exit::ERROR, "lock lost: its key was deleted or is unreadable"),
            Err(_) => expiry(),
        }
    }

    /// Renews the lease periodically. Returns once its deadline has passed.
    async fn keep_alive(&self) {
        loop {
            let latest = *self.latest.borrow();
            let ends = latest.deadline().terminate_at;
            sleep_until(latest.asked + renewal_interval(latest.ttl_s)).await;
            if ends <= Instant::now() {
                return;
            }
            let Ok(Some(renewal)) = timeout_at(ends, self.renew(ends)).await else { return };
            self.latest.send_replace(renewal);
        }
    }

    /// Renews the lease at the first endpoint that responds.
    ///
    /// The time until `ends` is divided among the endpoints, so that an endpoint that hangs cannot
    /// use all of it.
    async fn renew(&self, ends: Instant) -> Option<Renewal> {
        let endpoints = self.options.endpoints().ok()?;
        loop {
            for (endpoint, others) in endpoints.iter().zip((0..endpoints.len() as u32).rev()) {
                let asked = Instant::now();
                let share = ends.duration_since(asked) / (others + 1);
                let renew = async |connection| renew(connection, self.lease).await;
                let renewal = connection::request_at(self.options, endpoint, renew);
                if let Ok(Ok(renewed)) = timeout(share, renewal).await {
                    return Some(Renewal { asked, ttl_s: renewed.ttl });
                }
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Revokes the lease, which deletes all keys attached to it.
    pub(super) async fn end(&self) -> Result<(), Failure> {
        let request = LeaseRevokeRequest { id: self.lease };
        let revoke = async |channel| LeaseClient::new(channel).lease_revoke(request).await;
        connection::request(self.options, Kind::Write, revoke).await.map(drop)
    }
}
