//! The clients of a trial: puts and reads at a fixed rate, and a lease at each member.

use std::time::Duration;

use tenure_api::pb::etcdserverpb::lease_client::LeaseClient;
use tenure_api::pb::etcdserverpb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseTimeToLiveRequest,
};
use tenure_workload::{Client, Environment, RETRY_DELAY, Rule, TIMEOUT};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use crate::cluster::{Cluster, LIVENESS_BOUND};
use crate::server::{CLIENT_PORT, url};

pub(super) const TTL: Duration = Duration::from_secs(5);
/// The TTL of the lease that nobody renews. It expires when the fault has made commands wait.
const ABANDONED_TTL: Duration = Duration::from_secs(12);
/// The longest time by which a leader delays its timers.
const MAX_TIMER_GRACE: Duration = Duration::from_secs(30);
/// The time in which a client notices an expiry that is due: one interval of its polling, the
/// commit of the expiry, and an election, during which the cluster's clock stops.
const EXPIRY_NOTICE_TIME: Duration = Duration::from_secs(3);
/// The time for which the outcomes of requests are counted.
const MEASURED_TIME: Duration = Duration::from_secs(16);

/// The parameters of the clients.
pub(super) struct Load {
    /// The indexes of the servers that get the requests, in turn.
    pub(super) members: Vec<usize>,
    /// The total rate of the puts.
    pub(super) bytes_per_s: u64,
    pub(super) requests_per_s: u64,
    pub(super) put_timeout: Duration,
    /// The position in `members` and the size of an additional put at the start.
    pub(super) large_put: Option<(usize, u64)>,
    /// The time at the start in which puts and reads may fail.
    pub(super) warm_up: Duration,
}

/// The outcomes that the clients have seen.
#[derive(Debug)]
pub(super) struct Results {
    pub(super) puts_percent: usize,
    pub(super) reads_percent: usize,
    pub(super) lost_leases: usize,
    pub(super) longest_renewal: Duration,
    pub(super) abandoned_lease_expired: bool,
}

impl Load {
    /// Connects the clients, and then runs them together with `fault`.
    pub(super) async fn run(self, cluster: &Cluster, fault: impl Future<Output = ()>) -> Results {
        let until = Instant::now() + self.warm_up + MEASURED_TIME;
        let mut clients = Vec::new();
        let mut leases = JoinSet::new();
        for &member in &self.members {
            let (client, lease) = connect(cluster, member, TTL).await;
            leases.spawn_local(keep_alive(client.clone(), lease, until));
            clients.push(client);
        }
        let (observer, abandoned) = connect(cluster, self.members[0], ABANDONED_TTL).await;
        let large_put = async {
            if let Some((member, bytes)) = self.large_put {
                // The put outlasts its timeout, but is executed.
                let _ = clients[member].put_padding(bytes as usize).await;
            }
        };
        let expiry_limit = ABANDONED_TTL + MAX_TIMER_GRACE + EXPIRY_NOTICE_TIME;
        let expiry = timeout(expiry_limit, await_expiry(&observer, abandoned));
        let ((), (), expiry, outcomes) =
            tokio::join!(fault, large_put, expiry, self.request(&clients));
        let renewals = leases.join_all().await;
        Results {
            puts_percent: 100 * outcomes.iter().filter(|(put, _)| *put).count() / outcomes.len(),
            reads_percent: 100 * outcomes.iter().filter(|(_, read)| *read).count() / outcomes.len(),
            abandoned_lease_expired: expiry.is_ok(),
            lost_leases: renewals.iter().filter(|longest| longest.is_none()).count(),
            longest_renewal: renewals.into_iter().flatten().max().unwrap_or_default(),
        }
    }

    /// Sends pairs of a put and a read, without waiting for earlier ones. Returns which of them
    /// have succeeded after the warm-up.
    async fn request(&self, clients: &[Client]) -> Vec<(bool, bool)> {
        let began = Instant::now();
        let bytes = (self.bytes_per_s / self.requests_per_s) as usize;
        let mut requests = JoinSet::new();
        let is_running = |_: &(Client, usize)| began.elapsed() < self.warm_up + MEASURED_TIME;
        let clients = clients.iter().cloned().zip(self.members.iter().copied());
        for (client, member) in clients.cycle().take_while(is_running) {
            let counts = began.elapsed() >= self.warm_up;
            let writer = client.waiting_for(self.put_timeout);
            requests.spawn_local(async move {
                let (put, read) = tokio::join!(writer.put_padding(bytes), client.can_read());
                if let Err(status) = &put {
                    tracing::info!("a put at n{} has failed: {}", member + 1, status.message());
                }
                counts.then_some((put.is_ok(), read))
            });
            sleep(Duration::from_millis(1000 / self.requests_per_s)).await;
        }
        requests.join_all().await.into_iter().flatten().collect()
    }
}

/// Connects to a member, and returns the client with the id of a new lease.
async fn connect(cluster: &Cluster, member: usize, ttl: Duration) -> (Client, i64) {
    let granted = cluster.retry(async |_| {
        let host = cluster.dialer.host.clone();
        // A member closes its connections if it falls behind before the leader is replaced.
        let client = cluster.dialer.root(member, TIMEOUT).await?.reconnecting(move || {
            let host = host.clone();
            async move { host.connect(&url(member, CLIENT_PORT)).await }
        });
        let request = LeaseGrantRequest { ttl: ttl.as_secs() as i64, id: 0 };
        let lease = client.with_timeout(LeaseClient::new(client.grpc()).lease_grant(request)).await;
        Some((client, lease.ok()?.id))
    });
    cluster.report.within(LIVENESS_BOUND, Rule::ServiceResumes, "a lease", granted).await
}

async fn await_expiry(client: &Client, id: i64) {
    let mut leases = LeaseClient::new(client.grpc());
    let request = LeaseTimeToLiveRequest { id, keys: false };
    while !client.with_timeout(leases.lease_time_to_live(request)).await.is_ok_and(|it| it.ttl < 0)
    {
        sleep(TTL / 3).await;
    }
}

/// Renews a lease, one request at a time. Returns the longest wait for a successful renewal, or
/// `None` if the lease has expired, or no renewal succeeds.
async fn keep_alive(client: Client, id: i64, until: Instant) -> Option<Duration> {
    let attempt = async || {
        let requests = tokio_stream::iter([LeaseKeepAliveRequest { id }]);
        let responses = LeaseClient::new(client.grpc()).lease_keep_alive(requests).await.ok()?;
        responses.into_inner().message().await.ok()?
    };
    let renew = async || loop {
        match attempt().await {
            Some(response) => return response.ttl > 0,
            None => sleep(RETRY_DELAY).await,
        }
    };
    let mut longest = Duration::ZERO;
    while Instant::now() < until {
        sleep(TTL / 3).await;
        let began = Instant::now();
        if timeout(LIVENESS_BOUND / 2, renew()).await != Ok(true) {
            return None;
        }
        tracing::info!("the renewal of lease {id:x} has taken {:?}", began.elapsed());
        longest = longest.max(began.elapsed());
    }
    Some(longest)
}
