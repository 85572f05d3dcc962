//! Clients that use leases: for keep-alives, for a lock, and for exactly-once writes that are
//! retried until they get a response.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use tenure_api::pb::etcdserverpb::lease_client::LeaseClient;
use tenure_api::pb::etcdserverpb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseRevokeRequest, PutRequest,
};
use tenure_api::pb::v3lockpb::LockRequest;
use tenure_api::pb::v3lockpb::lock_client::LockClient;
use tenure_api::{ApiError, session};
use tokio::time::{Instant, sleep, timeout};
use tonic::{Code, Request};

use crate::client::Client;
use crate::environment::{Environment, RETRY_DELAY, TIMEOUT, error_of, get, list, put};
use crate::rules::Rule;

const TTL: Duration = Duration::from_secs(3);

/// The time until which the lock holder's lease is guaranteed to last, or `None` if no client
/// believes that it holds the lock.
pub type Holder = Cell<Option<Instant>>;

/// A lease that was granted.
pub struct Lease {
    /// The id that the server has chosen.
    pub id: i64,
    /// The earliest time at which the lease may expire: the TTL in a response, after the grant or
    /// the keep-alive was sent.
    pub promised_until: Instant,
}

/// Requests a lease. Returns `None` if the request fails.
pub async fn grant(client: &Client, ttl: Duration) -> Option<Lease> {
    let request = LeaseGrantRequest { ttl: ttl.as_secs() as i64, id: 0 };
    let promised_until = Instant::now() + ttl;
    let id =
        client.with_timeout(LeaseClient::new(client.grpc()).lease_grant(request)).await.ok()?.id;
    Some(Lease { id, promised_until })
}

/// Runs a client that obtains one lease after another until the epoch is over. It either keeps
/// each lease alive for a while, or takes a shared lock with it. At the end it waits until all
/// leased keys have been deleted.
pub async fn run(cluster: Rc<impl Environment>, holder: Rc<Holder>) {
    while !cluster.is_epoch_over() {
        let client = cluster.connect().await;
        if let Some(mut lease) = grant(&client, TTL).await {
            if cluster.percent(50) {
                keep_alive(&*cluster, client, &mut lease).await;
            } else {
                lock(&*cluster, &client, &lease, &holder).await;
            }
        }
        cluster.pause(800).await;
    }
    let is_empty = async |client: Client| {
        client
            .with_timeout(client.kv().range(list("leased")))
            .await
            .ok()?
            .kvs
            .is_empty()
            .then_some(())
    };
    cluster.retry(is_empty).await;
}

/// Attaches a key to the lease, and renews the lease for a while, on any member. Checks that
/// neither the key nor the lease disappears before the TTL has run out.
async fn keep_alive(
    cluster: &impl Environment,
    mut client: Client,
    lease: &mut Lease,
) -> Option<()> {
    let key = format!("leased/{:x}", lease.id);
    client
        .with_timeout(client.kv().put(PutRequest { lease: lease.id, ..put(&key, "") }))
        .await
        .ok()?;
    let renews_until = Instant::now() + cluster.time_up_to(8000);
    while Instant::now() < lease.promised_until {
        cluster.pause(1000).await;
        let sent_at = Instant::now();
        let is_renewal = sent_at < renews_until && cluster.percent(60);
        let exists = if is_renewal {
            let promised = renew(&client, lease.id).await;
            if let Some(ttl) = promised.filter(|it| !it.is_zero()) {
                lease.promised_until = lease.promised_until.max(sent_at + ttl);
            }
            promised.map(|ttl| !ttl.is_zero())
        } else {
            client
                .with_timeout(client.kv().range(get(&key)))
                .await
                .ok()
                .map(|response| response.count > 0)
        };
        match exists {
            Some(true) => cluster.report().pass(Rule::LeaseNotEarly),
            Some(false) => {
                let left = lease.promised_until - Instant::now();
                cluster.report().require(left.is_zero(), Rule::LeaseNotEarly, || {
                    format!("{key} is gone {left:?} early")
                });
            }
            None => client = cluster.connect().await,
        }
    }
    Some(())
}

/// Sends one keep-alive. Returns the TTL in the response, which is zero if the lease has ended, or
/// `None` if the request fails.
pub async fn renew(client: &Client, id: i64) -> Option<Duration> {
    let requests = tokio_stream::iter([LeaseKeepAliveRequest { id }]);
    let mut responses = client
        .with_timeout(LeaseClient::new(client.grpc()).lease_keep_alive(requests))
        .await
        .ok()?;
    let ttl_s = timeout(TIMEOUT, responses.message()).await.ok()?.ok()??.ttl;
    Some(Duration::from_secs(ttl_s.try_into().unwrap_or(0)))
}

async fn lock(cluster: &impl Environment, client: &Client, lease: &Lease, holder: &Holder) {
    let request = LockRequest { name: "leased/lock".into(), lease: lease.id };
    let is_locked = client.with_timeout(LockClient::new(client.grpc()).lock(request)).await.is_ok();
    if is_locked && Instant::now() < lease.promised_until {
        let other =
            holder.replace(Some(lease.promised_until)).filter(|&until| Instant::now() < until);
        cluster.report().require(other.is_none(), Rule::LockExclusive, || {
            "two clients hold the lock".to_owned()
        });
        cluster.pause(600).await;
        holder.set(holder.get().filter(|&until| until != lease.promised_until));
    } else if is_locked {
        cluster.report().skip(Rule::LockExclusive, "the lease may have expired");
    }
    // If the revocation fails, the lease expires.
    let _ = client
        .with_timeout(
            LeaseClient::new(client.grpc()).lease_revoke(LeaseRevokeRequest { id: lease.id }),
        )
        .await;
}

/// Checks exactly-once writes: sends puts with a session id and a serial number, and retries each
/// on any member until it gets a response. The key's version shows how many puts were executed.
pub async fn write_once(cluster: Rc<impl Environment>) {
    while !cluster.is_epoch_over() {
        write_in_session(&*cluster).await;
    }
}

/// Writes with one session, until the final checks begin or the session has become useless.
async fn write_in_session(cluster: &impl Environment) {
    let session = cluster
        .retry(async |client: Client| grant(&client, Duration::from_hours(1)).await)
        .await
        .id;
    let key = format!("once/{}/{session:x}", cluster.epoch());
    let mut serial = 1;
    let mut client = cluster.connect().await;
    while !cluster.is_epoch_over() {
        let mut request = Request::new(PutRequest { prev_kv: true, ..put(&key, "") });
        for (name, value) in
            [(session::SESSION, format!("{session:x}")), (session::SERIAL, serial.to_string())]
        {
            request.metadata_mut().insert(name, value.parse().expect("digits"));
        }
        match client.with_timeout(client.kv().put(request)).await {
            Ok(response) => {
                let version = response.prev_kv.map_or(0, |pair| pair.version) + 1;
                let what = || format!("after {serial} writes the key has version {version}");
                cluster.report().require(version == serial, Rule::ExecutedAtMostOnce, what);
                serial += 1;
            }
            // Retrying cannot succeed: either the session belongs to the user from before
            // authentication was enabled, or it has stored this error as the write's result.
            Err(status)
                if status.code() == Code::PermissionDenied
                    || error_of(&status) == Some(ApiError::NoSpace) =>
            {
                cluster.report().skip(Rule::ExecutedAtMostOnce, "a write cannot be retried");
                return cluster.pause(2000).await;
            }
            Err(_) => client = cluster.connect().await,
        }
        sleep(RETRY_DELAY).await;
    }
}
