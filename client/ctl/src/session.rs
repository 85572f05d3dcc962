//! A lease that is renewed for as long as a command runs.

use std::time::Duration;

use tenure_api::pb::etcdserverpb::lease_client::LeaseClient;
use tenure_api::pb::etcdserverpb::{LeaseGrantRequest, LeaseRevokeRequest};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use crate::commands::leases::{renew, renewal_interval};
use crate::connection::{self, Kind, RETRY_PAUSE};
use crate::options::Options;
use crate::{Failure, exit};

/// The lease that `lock` and `elect` attach their keys to.
pub(super) struct Session<'a> {
    options: &'a Options,
    pub(super) lease: i64,
    ttl_s: i64,
    /// The time at which the grant request was sent. The lease lasts at least its TTL from this
    /// time, because the cluster started counting later.
    requested_at: Instant,
}

/// The outcome of an operation that ran within a session.
pub(super) enum End<T> {
    /// The operation completed with this result.
    Done(T),
    /// The operation was interrupted by SIGINT or SIGTERM.
    Signal,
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

impl Session<'_> {
    pub(super) async fn begin(options: &Options, ttl_s: i64) -> Result<Session<'_>, Failure> {
        let request = LeaseGrantRequest { ttl: ttl_s, id: 0 };
        let grant = async |channel| {
            let asked = Instant::now();
            Ok((asked, LeaseClient::new(channel).lease_grant(request).await?.into_inner()))
        };
        let (asked, granted) = connection::request(options, Kind::Write, grant).await?;
        Ok(Session { options, lease: granted.id, ttl_s: granted.ttl, requested_at: asked })
    }

    /// Runs `action` while renewing the lease, and then revokes the lease, which deletes all keys
    /// attached to it. Returns the outcome of the action, and the result of the revocation.
    ///
    /// The action is cancelled, and fails, when the lease has expired or may have expired: from
    /// then on other processes can acquire its locks.
    pub(super) async fn during<T>(
        self,
        action: impl Future<Output = Result<T, Failure>>,
    ) -> (Result<End<T>, Failure>, Result<(), Failure>) {
        let ended = tokio::select! {
            done = action => done.map(End::Done),
            signaled = signaled() => signaled.map(|()| End::Signal),
            // The lease is not revoked: it expires by itself, and the cluster may be unreachable.
            () = self.expired() => {
                return (Err(Failure::new(exit::ERROR, "session expired")), Ok(()));
            }
        };
        (ended, self.end().await)
    }

    /// Renews the lease periodically. Returns when the lease has expired, or may have expired
    /// because no renewal has succeeded for a whole TTL.
    async fn expired(&self) {
        let mut ends = self.requested_at + self.ttl();
        loop {
            sleep_until((Instant::now() + renewal_interval(self.ttl_s)).min(ends)).await;
            match timeout_at(ends, self.renewed(ends)).await {
                Ok(Some(later)) => ends = later,
                Ok(None) | Err(_) => return,
            }
        }
    }

    /// Renews the lease at the first endpoint that responds. Returns the new expiry time, counted
    /// from when the renewal was sent, or `None` if the lease has already expired.
    ///
    /// The time until `ends` is divided among the endpoints, so that an endpoint that hangs cannot
    /// use all of it.
    async fn renewed(&self, ends: Instant) -> Option<Instant> {
        let endpoints = self.options.endpoints().ok()?;
        loop {
            for (endpoint, others) in endpoints.iter().zip((0..endpoints.len() as u32).rev()) {
                let asked = Instant::now();
                let share = ends.duration_since(asked) / (others + 1);
                let renew = async |connection| renew(connection, self.lease).await;
                let renewal = connection::request_at(self.options, endpoint, renew);
                if let Ok(Ok(renewed)) = timeout(share, renewal).await {
                    return (renewed.ttl > 0).then(|| asked + self.ttl());
                }
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    fn ttl(&self) -> Duration {
        Duration::from_secs(self.ttl_s.unsigned_abs())
    }

    async fn end(self) -> Result<(), Failure> {
        let request = LeaseRevokeRequest { id: self.lease };
        let revoke = async |channel| LeaseClient::new(channel).lease_revoke(request).await;
        connection::request(self.options, Kind::Write, revoke).await.map(drop)
    }
}
