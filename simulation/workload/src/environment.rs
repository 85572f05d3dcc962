//! The cluster as the [checking clients](crate::clients) see it, whether it is simulated or real.

use std::cell::RefMut;
use std::time::Duration;

use tenure_api::ApiError;
use tenure_api::pb::etcdserverpb::{PutRequest, RangeRequest};
use tenure_random::Random;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::sleep;
use tonic::Status;

use crate::client::Client;
use crate::report::Report;

/// The usual timeout of a client's request.
pub const TIMEOUT: Duration = Duration::from_secs(2);
/// The pause before a failed request or connection is tried again.
pub const RETRY_DELAY: Duration = Duration::from_millis(200);

/// The connections, random choices and report that the clients of one run share.
#[expect(async_fn_in_trait, reason = "all clients run on one thread")]
pub trait Environment: 'static {
    /// A connection to a member's ZooKeeper port.
    type Stream: AsyncRead + AsyncWrite + Unpin;

    /// The record of the run's checks.
    fn report(&self) -> &Report;

    /// The source of all random choices.
    fn random(&self) -> RefMut<'_, Random>;

    /// The number of members.
    fn member_count(&self) -> usize;

    /// Connects to a member's etcd port, with all permissions and the timeout [`TIMEOUT`].
    async fn dial(&self, member: usize) -> Option<Client>;

    /// Connects to a member's ZooKeeper port.
    async fn dial_zookeeper(&self, member: usize) -> Option<Self::Stream>;

    /// The number of the current epoch. Each epoch has its own clients.
    fn epoch(&self) -> u32;

    /// Whether the clients must stop their load and run their final checks. No fault is active
    /// then.
    fn is_epoch_over(&self) -> bool;

    /// The number of recoveries with `--force-new-cluster`, each of which ends all sessions.
    fn forced_clusters(&self) -> u32;

    /// Whether the members make reads of znodes linearizable without a `sync`.
    fn has_linearizable_znode_reads(&self) -> bool;

    /// Returns an independent random number generator, for one task.
    fn split_random(&self) -> Random {
        self.random().split()
    }

    /// Returns `true` with a probability of `chance` percent.
    fn percent(&self, chance: u64) -> bool {
        self.random().percent(chance)
    }

    /// Returns the number of a random member.
    fn any_member(&self) -> usize {
        self.random().below(self.member_count() as u64) as usize
    }

    /// Returns a random duration between 1 and `max_ms` milliseconds.
    fn time_up_to(&self, max_ms: u64) -> Duration {
        Duration::from_millis(self.random().between(1, max_ms))
    }

    /// Sleeps for a random duration between 1 and `max_ms` milliseconds.
    async fn pause(&self, max_ms: u64) {
        sleep(self.time_up_to(max_ms)).await;
    }

    /// Connects to a random member, retrying until a connection succeeds.
    async fn connect(&self) -> Client {
        loop {
            if let Some(client) = self.dial(self.any_member()).await {
                return client;
            }
            sleep(RETRY_DELAY).await;
        }
    }

    /// Retries `request`, each time on a new connection to a random member, until it returns
    /// `Some`.
    async fn retry<T>(&self, mut request: impl AsyncFnMut(Client) -> Option<T>) -> T {
        loop {
            if let Some(result) = request(self.connect().await).await {
                return result;
            }
            sleep(RETRY_DELAY).await;
        }
    }
}

/// Returns the etcd API error that a gRPC status carries, if any.
pub fn error_of(status: &Status) -> Option<ApiError> {
    ApiError::from_message(status.message())
}

/// Returns a request that writes one key.
pub fn put(key: &str, value: &str) -> PutRequest {
    PutRequest {
        key: key.to_owned().into(),
        value: value.to_owned().into(),
        ..PutRequest::default()
    }
}

/// Returns a request for one key.
pub fn get(key: &str) -> RangeRequest {
    RangeRequest { key: key.to_owned().into(), ..RangeRequest::default() }
}

/// Returns a request for all keys with the prefix `directory/`.
pub fn list(directory: &str) -> RangeRequest {
    RangeRequest { range_end: format!("{directory}0").into(), ..get(&format!("{directory}/")) }
}
