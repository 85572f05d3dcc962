//! Clients that compete for a lock, and keep their leases and sessions through disasters.
//!
//! A disaster may lose the write that acquired the lock. The holder must detect that loss within
//! one TTL or session timeout, although it sends nothing but renewals.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use tenure_api::pb::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use tenure_api::pb::etcdserverpb::request_op::Request;
use tenure_api::pb::etcdserverpb::{
    Compare, DeleteRangeRequest, PutRequest, RequestOp, TxnRequest,
};
use tenure_workload::clients::leases;
use tenure_workload::{Client, Environment, RETRY_DELAY, Rule, TIMEOUT, get, put};
use tokio::time::{Instant, sleep};

use crate::cluster::Cluster;

/// The TTL of a lease, and the timeout of a session. It is longer than a cluster takes to start.
pub(super) const TTL: Duration = Duration::from_secs(5);
const KEY: &str = "leader";

/// An etcd lease or a ZooKeeper session, with which a lock can be held. The methods return `None`
/// if the outcome of a request is unknown.
pub(super) trait Session: Sized {
    const PROTOCOL: &str;

    async fn open(cluster: &Cluster) -> Option<Self>;

    /// Renews the session, and returns for how long it lasts: zero if it has ended.
    async fn renew(&mut self, cluster: &Cluster) -> Option<Duration>;

    /// Tries to acquire the lock, and returns whether this session holds it.
    async fn try_lock(&mut self) -> Option<bool>;

    async fn unlock(&mut self) -> Option<()>;
}

/// For each client that believes that it holds the lock, the time until which its session is
/// guaranteed to last.
type Holders = RefCell<BTreeMap<usize, Instant>>;

/// Runs two clients that compete for the lock, until the run is over.
pub(super) async fn run<S: Session>(cluster: Rc<Cluster>) {
    let holders = Holders::default();
    let compete = async |client| {
        while !cluster.is_over.get() {
            use_session::<S>(&cluster, client, &holders).await;
            holders.borrow_mut().remove(&client);
            sleep(5 * RETRY_DELAY).await;
        }
    };
    tokio::join!(compete(0), compete(1));
}

async fn use_session<S: Session>(
    cluster: &Cluster,
    client: usize,
    holders: &Holders,
) -> Option<()> {
    let rollbacks = cluster.rollbacks.get();
    let mut session = S::open(cluster).await?;
    let mut is_holder = false;
    let mut has_lost_contact = false;
    loop {
        cluster.pause(1500).await;
        // No member can detect that all members were rolled back, so the operator restarts the
        // clients.
        if cluster.is_over.get() || cluster.rollbacks.get() != rollbacks {
            return None;
        }
        let sent_at = Instant::now();
        let Some(ttl) = session.renew(cluster).await else {
            has_lost_contact = true;
            continue;
        };
        if ttl.is_zero() {
            return None;
        }
        if !is_holder {
            is_holder = session.try_lock().await == Some(true);
            has_lost_contact = false;
        }
        if !is_holder || cluster.rollbacks.get() != rollbacks {
            continue;
        }
        holders.borrow_mut().insert(client, sent_at + ttl);
        let count = holders.borrow().values().filter(|&&until| until > Instant::now()).count();
        let since_recovery = cluster.recovered_at.get().map_or(Duration::ZERO, |at| at.elapsed());
        if since_recovery > TTL {
            cluster.report.require(count <= 1, Rule::OneHolderAfterRecovery, || {
                let protocol = S::PROTOCOL;
                format!(
                    "two {protocol} clients hold one lock {since_recovery:?} after the recovery"
                )
            });
        }
        // A holder whose lock may have been lost keeps the lock long enough for the check above to
        // detect a second holder.
        let may_release = !has_lost_contact || since_recovery > 2 * TTL;
        if may_release && cluster.percent(40) {
            is_holder = false;
            holders.borrow_mut().remove(&client);
            session.unlock().await?;
        }
    }
}

/// An etcd lease with which a client holds a lock, by attaching the lock's key to it. Patroni
/// elects its primary in this way.
pub(super) struct EtcdSession {
    lease: i64,
    client: Client,
}

impl EtcdSession {
    /// Executes `request` if the lock's key is attached to `lease`, and returns whether it was
    /// executed. A `lease` of 0 matches a key that does not exist.
    async fn if_lease_is(&self, lease: i64, request: Request) -> Option<bool> {
        let compare = Compare {
            key: KEY.into(),
            result: CompareResult::Equal.into(),
            target: CompareTarget::Lease.into(),
            target_union: Some(TargetUnion::Lease(lease)),
            ..Compare::default()
        };
        let success = vec![RequestOp { request: Some(request) }];
        let txn = TxnRequest { compare: vec![compare], success, failure: Vec::new() };
        Some(self.client.with_timeout(self.client.kv().txn(txn)).await.ok()?.succeeded)
    }
}

impl Session for EtcdSession {
    const PROTOCOL: &str = "etcd";

    async fn open(cluster: &Cluster) -> Option<Self> {
        let client = cluster.dialer.root(cluster.any_member(), TIMEOUT).await?;
        Some(EtcdSession { lease: leases::grant(&client, TTL).await?.id, client })
    }

    async fn renew(&mut self, cluster: &Cluster) -> Option<Duration> {
        let ttl = leases::renew(&self.client, self.lease).await;
        if ttl.is_none() {
            self.client = cluster.dialer.root(cluster.any_member(), TIMEOUT).await?;
        }
        ttl
    }

    async fn try_lock(&mut self) -> Option<bool> {
        let create = Request::RequestPut(PutRequest { lease: self.lease, ..put(KEY, "") });
        let read = Request::RequestRange(get(KEY));
        Some(self.if_lease_is(0, create).await? || self.if_lease_is(self.lease, read).await?)
    }

    async fn unlock(&mut self) -> Option<()> {
        let delete = DeleteRangeRequest { key: KEY.into(), ..DeleteRangeRequest::default() };
        self.if_lease_is(self.lease, Request::RequestDeleteRange(delete)).await.map(drop)
    }
}
