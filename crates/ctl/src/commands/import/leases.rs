//! The leases of the new cluster, which live as long as those of the old one.

use std::collections::BTreeMap;
use std::time::Duration;

use tenure_api::ApiError;
use tenure_api::pb::etcdserverpb::lease_client::LeaseClient;
use tenure_api::pb::etcdserverpb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseLeasesRequest, LeaseRevokeRequest, LeaseTimeToLiveRequest,
};
use tokio::sync::Mutex;
use tokio::time::Instant;
use tonic::codegen::tokio_stream;
use tonic::{Response, Status};

use crate::commands::leases::renewal_interval;
use crate::connection::{Lasting, describe};
use crate::options::Options;
use crate::{Failure, exit};

/// How often to check which leases are due.
const LOOK_INTERVAL: Duration = Duration::from_millis(200);

pub(super) struct Leases<'a>(Mutex<Both<'a>>);

/// The connections to both clusters, and the leases that both have.
struct Both<'a> {
    old: Lasting<'a>,
    new: Lasting<'a>,
    known: BTreeMap<i64, Lease>,
}

/// A lease in the new cluster.
#[derive(Clone, Copy)]
struct Lease {
    ends: Instant,
    /// When to compare it with the old cluster's.
    due: Instant,
}

impl Lease {
    /// For a lease that was just granted or renewed. After a third of its TTL, as clients do, it is renewed again if it
    /// was renewed in the old cluster; so two thirds remain at any time, which is enough for its client to switch over.
    fn with(ttl_s: i64) -> Lease {
        let (now, ttl) = (Instant::now(), Duration::from_secs(ttl_s.max(0) as u64));
        Lease { ends: now + ttl, due: now + renewal_interval(ttl_s) }
    }
}

impl Leases<'_> {
    /// Connects to both clusters.
    pub(super) async fn begin<'a>(old: &'a Options, new: &'a Options) -> Result<Leases<'a>, Failure> {
        let (old, new) = (Lasting::begin(old).await?, Lasting::begin(new).await?);
        Ok(Leases(Mutex::new(Both { old, new, known: BTreeMap::new() })))
    }

    /// Grants those leases of the old cluster that the new one does not have yet, also if no key is attached to them.
    pub(super) async fn grant_all(&self) -> Result<(), Failure> {
        let mut both = self.0.lock().await;
        let list = async |connection| LeaseClient::new(connection).lease_leases(LeaseLeasesRequest {}).await;
        for lease in both.old.request(list).await?.into_inner().leases {
            if !both.known.contains_key(&lease.id) {
                both.grant(lease.id).await?;
            }
        }
        Ok(())
    }

    pub(super) async fn count(&self) -> usize {
        self.0.lock().await.known.len()
    }

    /// Whether the lease still exists in the old cluster. If so, the new one has it too.
    pub(super) async fn provide(&self, id: i64) -> Result<bool, Failure> {
        let mut both = self.0.lock().await;
        if both.known.contains_key(&id) { Ok(true) } else { both.grant(id).await }
    }

    /// The new cluster does not have all of these.
    pub(super) async fn forget(&self, ids: impl Iterator<Item = i64>) {
        let mut both = self.0.lock().await;
        ids.for_each(|id| {
            both.known.remove(&id);
        });
    }

    /// Renews leases that are renewed in the old cluster, and revokes those that are gone there. Returns only on
    /// failure.
    pub(super) async fn keep(&self) -> Result<(), Failure> {
        loop {
            tokio::time::sleep(LOOK_INTERVAL).await;
            let mut both = self.0.lock().await;
            let now = Instant::now();
            let due = both.known.iter().filter(|(_, lease)| lease.due <= now);
            for (id, lease) in due.map(|(id, lease)| (*id, *lease)).collect::<Vec<_>>() {
                both.compare(id, lease).await?;
            }
        }
    }
}

impl Both<'_> {
    /// The remaining and the granted TTL of a lease in the old cluster, in seconds; `None` if it is gone.
    async fn remaining(&mut self, id: i64) -> Result<Option<(i64, i64)>, Failure> {
        let request = LeaseTimeToLiveRequest { id, keys: false };
        let ask = async |connection| LeaseClient::new(connection).lease_time_to_live(request).await;
        let response = self.old.request(ask).await?.into_inner();
        Ok((response.ttl >= 0).then_some((response.ttl, response.granted_ttl)))
    }

    /// Grants a lease as the old cluster has it; `false` if it is gone there.
    async fn grant(&mut self, id: i64) -> Result<bool, Failure> {
        let Some((remaining, granted)) = self.remaining(id).await? else {
            return Ok(false);
        };
        let request = LeaseGrantRequest { id, ttl: ttl(remaining, granted) };
        let grant = async |connection| LeaseClient::new(connection).lease_grant(request).await;
        let granted = self.new.respond(grant).await?.map(|response| response.get_ref().ttl);
        // The response to the first request was lost.
        let granted = unless(granted, ApiError::LeaseExist, request.ttl)?;
        self.known.insert(id, Lease::with(granted));
        Ok(true)
    }

    async fn compare(&mut self, id: i64, lease: Lease) -> Result<(), Failure> {
        let Some((remaining, _)) = self.remaining(id).await? else {
            self.known.remove(&id);
            let request = LeaseRevokeRequest { id };
            let revoke = async |connection| LeaseClient::new(connection).lease_revoke(request).await;
            let revoked = self.new.respond(revoke).await?.map(Response::into_inner);
            return unless(revoked.map(drop), ApiError::LeaseNotFound, ());
        };
        let left = lease.ends.saturating_duration_since(Instant::now());
        if Duration::from_secs(remaining as u64) <= left {
            // It has not been renewed.
            self.known.insert(id, Lease { due: Instant::now() + (left / 3).max(LOOK_INTERVAL), ..lease });
            return Ok(());
        }
        let renew = async |connection| {
            let request = tokio_stream::once(LeaseKeepAliveRequest { id });
            let mut responses = LeaseClient::new(connection).lease_keep_alive(request).await?.into_inner();
            responses.message().await?.ok_or_else(|| Status::unavailable("the stream has ended"))
        };
        let renewed = self.new.request(renew).await?.ttl;
        if renewed <= 0 {
            let message = format!(
                "lease {id:016x} has ended in the new cluster and not in the old one, which did not answer in time: \
                 delete the keys there, and begin again"
            );
            return Err(Failure::new(exit::ERROR, message));
        }
        self.known.insert(id, Lease::with(renewed));
        Ok(())
    }
}

/// A client renews its lease after a third of its TTL, so more than half of it remains: such a lease keeps its full
/// TTL. Any other one gets its remaining TTL, which was rounded down.
fn ttl(remaining: i64, granted: i64) -> i64 {
    if remaining > granted / 2 { granted } else { remaining + 1 }
}

/// The response; or `value` if the server returned the error `expected`.
fn unless<T>(response: Result<T, Status>, expected: ApiError, value: T) -> Result<T, Failure> {
    match response {
        Err(status) if status.message() == expected.message() => Ok(value),
        response => response.map_err(|status| Failure::new(exit::ERROR, describe(&status))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_that_is_renewed_keeps_its_time_to_live() {
        assert_eq!([ttl(100, 100), ttl(67, 100), ttl(50, 100), ttl(7, 100), ttl(0, 2)], [100, 100, 51, 8, 1]);
    }
}
