//! The events of the simulated clients.

use tenure_kv::zookeeper;

use crate::intervention::Intervention;
use crate::workload::{ClientResponse, Frame, OperationId, Request};

/// A client's event in the cluster's queue. Clients are numbered from 0.
#[derive(Clone, Debug)]
pub(crate) enum Event {
    /// A client's request arrives at a member.
    Request { client: usize, request: Request },
    /// A response, or the notice that there will be none, reaches a client.
    ClientResponse { client: usize, operation: OperationId, response: ClientResponse },
    /// A client's request times out.
    Timeout { client: usize, operation: OperationId },
    /// A client begins its next operation, or retries the last one.
    Act { client: usize },
    /// A client that holds or wants a lease acts.
    LeaseClient { lease_client: usize },
    /// A ZooKeeper client performs its periodic action.
    ZooKeeperClient { client: usize },
    /// A packet arrives on a ZooKeeper client's connection.
    Packet { connection: u64, packet: Box<Packet> },
    /// An operator changes the users or their permissions.
    AuthAdmin,
    /// An operator changes a quota, or ends a ZooKeeper session.
    TenantAdmin,
    /// A scripted fault or request, injected from outside the run.
    Intervention(Box<Intervention>),
}

/// A packet on the connection between a ZooKeeper client and a member.
#[derive(Clone, Debug)]
pub(crate) enum Packet {
    ToMember {
        member: usize,
        frame: Frame,
    },
    ToClient(zookeeper::Output<zookeeper::Request>),
    /// A connection reset: the member has closed the connection, or is down.
    Reset,
}
