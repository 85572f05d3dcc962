//! The state with which a simulated member serves its clients.

use std::collections::BTreeMap;

use tenure_kv::zookeeper::{Processor, Request};
use tenure_kv::{Kv, RenewalBatch, Renewals, Replica, ValueCache};
use tenure_raft::Time;
use tenure_replica::{AnyCommand, FileId, Notice, RequestId};
use tenure_store::watch::{Changes, Watches};
use tenure_store::{HasValues, ValueError};

use crate::workload::{LeaseAction, OperationId};

/// A running member of the key-value store.
pub(crate) type Process = tenure_sim_cluster::Process<FrontEnd>;

/// A client that waits for a member's response, and its operation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Waiter {
    pub(super) client: usize,
    pub(super) operation: OperationId,
}

/// A client that waits for a response about a lease.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum LeaseWaiter {
    /// The lease client with this number, and its request.
    LeaseClient(usize, LeaseAction),
    /// The key-value client with this number, which has requested the lease with which its retried
    /// writes are deduplicated.
    Session(usize),
    /// A scripted client, which an `Intervention` has started.
    Errand,
}

/// A member's state for serving ZooKeeper clients: the request processor, and its pending input and
/// proposals.
#[derive(Clone, Debug)]
pub(super) struct ZooKeeperPort {
    pub(super) processor: Processor<Request>,
    /// The events that the state machine has emitted, and that have not been passed to `processor`
    /// yet.
    pub(super) notices: Vec<Notice>,
    /// For each pending proposal, the id of the connection whose requests it carries.
    pub(super) proposals: BTreeMap<RequestId, u64>,
    /// The pending request that renews ZooKeeper sessions, if any. It is proposed with
    /// `Replica::extend_timers`, so it does not wait for a disk write.
    pub(super) renewal: Option<(RequestId, tenure_kv::zookeeper::Renewal)>,
    /// The connections that have received a frame since they were last served, or whose ping waits.
    pub(super) ready: Vec<u64>,
}

/// A simulated member's state for serving clients: their pending requests, their watches, and a
/// cache of the values read from disk.
#[derive(Clone)]
pub(crate) struct FrontEnd {
    pub(super) cache: ValueCache,
    /// The key-value clients that wait for responses, by request id.
    pub(super) requests: BTreeMap<RequestId, Waiter>,
    /// The clients that wait for a response about a lease, by request id.
    pub(super) leases: BTreeMap<RequestId, LeaseWaiter>,
    pub(super) renewals: Renewals<RequestId>,
    /// The batches of lease renewals in flight, by the request id of their proposal or extension.
    pub(super) renewing: BTreeMap<RequestId, RenewalBatch>,
    /// The request id of the latest lease renewal. These ids count down from `u64::MAX`, so that
    /// they differ from the replica's request ids.
    last_renewal: u64,
    /// The watches that the member serves; `None` until they are first needed.
    pub(super) watches: Option<Watches>,
    /// The state for serving ZooKeeper clients; `None` until the first client connects.
    pub(super) zookeeper: Option<ZooKeeperPort>,
    /// The store's history of changes as it was just before each compaction. It is kept until it
    /// has been passed to the watches, so that they miss no events.
    pub(super) compacted: Vec<Changes>,
}

impl FrontEnd {
    pub(super) fn new(cache: ValueCache) -> FrontEnd {
        FrontEnd {
            cache,
            requests: BTreeMap::new(),
            leases: BTreeMap::new(),
            renewals: Renewals::default(),
            renewing: BTreeMap::new(),
            last_renewal: u64::MAX,
            watches: None,
            zookeeper: None,
            compacted: Vec::new(),
        }
    }

    /// Queues the renewal of a lease.
    pub(super) fn keep_alive(&mut self, lease: i64) -> RequestId {
        self.last_renewal -= 1;
        self.renewals.push(RequestId(self.last_renewal), lease);
        RequestId(self.last_renewal)
    }

    /// Proposes or extends the lease renewals that are due.
    pub(super) fn renew_leases(&mut self, now: Time, replica: &mut Replica) {
        if let Some(batch) = self.renewals.begin(now) {
            self.renewing.insert(replica.propose::<Kv>(now, &batch.proposal()), batch);
        }
        if let Some(batch) = self.renewals.begin_extension(now) {
            let command = AnyCommand::new::<Kv>(batch.proposal());
            let request = replica.extend_timers(now, &command, RenewalBatch::EXTENSION_TIMEOUT_US);
            self.renewing.insert(request, batch);
        }
    }
}

/// Fills in the values of `response` that are stored on disk, reading through `cache` as the real
/// server does. A damaged file is reported to the replica.
pub(super) fn load_values(
    response: &mut impl HasValues,
    cache: &mut ValueCache,
    replica: &mut Replica,
) -> Result<(), ValueError> {
    let loaded = response.load_with(|stored| {
        let read = |cache: &mut ValueCache| {
            stored.read().inspect(|value| cache.insert(stored.reference, value.clone()))
        };
        cache.get(stored.reference).map_or_else(|| read(cache), Ok)
    });
    if let Err(ValueError { file: Some(id), .. }) = loaded {
        replica.report_damage(FileId(id));
    }
    loaded
}
