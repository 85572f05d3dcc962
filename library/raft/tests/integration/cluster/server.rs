//! One server of the simulated cluster: its node, disk and state machine, and its pending client
//! operations.

use std::collections::BTreeMap;

use tenure_raft::{Configuration, Index, Node, NodeId, Pending, ReadId, Time};
use tenure_raft_driver::NodeIo;

use super::machine::Machine;

/// The id of a client's operation: its index in [`super::Cluster::operations`].
pub(crate) type OperationId = usize;

/// The final response to a client's operation.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum ClientResponse {
    /// The operation was executed, with this result.
    Done(String),
    /// The operation was not executed, and never will be.
    NotDone,
    /// The operation may or may not have been executed.
    Unknown,
}

/// The logical time of a client's call or response: a sequence number, which also orders events at
/// the same simulated time.
pub(crate) type Moment = u64;

/// A client's request and its response, if any, each with its time.
#[derive(Clone, Debug)]
pub(crate) struct Operation {
    pub(crate) server: NodeId,
    pub(crate) command: String,
    pub(crate) called: Moment,
    pub(crate) completion: Option<(Moment, ClientResponse)>,
    /// Whether the server stepped down as leader while this operation was waiting for its response.
    pub(crate) leadership_lost: bool,
}

impl Operation {
    /// Returns the operation's response. Panics if there is none yet.
    pub(crate) fn response(&self) -> ClientResponse {
        self.completion
            .clone()
            .map_or_else(|| panic!("{} has no response", self.command), |(_, response)| response)
    }
}

/// A read that waits for its read index, or for the state machine to apply that index.
#[derive(Clone, Debug)]
pub(crate) struct WaitingRead {
    pub(crate) operation: OperationId,
    pub(crate) ready_at: Option<Index>,
}

/// One simulated server. While it is down it has no node, but keeps its disk.
#[derive(Default)]
pub(crate) struct Server {
    pub(crate) node: Option<Node>,
    /// The number of times that the server has started. Events tagged with an earlier start are
    /// ignored.
    pub(crate) start: u64,
    pub(crate) io: NodeIo,
    /// The number of writes in the batch that the disk is working on. Later writes queue up and
    /// form the next batch.
    pub(crate) writing: usize,
    /// The time of the last scheduled `on_persisted` call to the node. No later call is scheduled
    /// before it, so that writes are reported in order.
    pub(crate) noticed_at: Time,
    pub(crate) machine: Machine,
    /// The commit index up to which the safety checkers have verified this server's entries.
    pub(crate) checked_commit: Index,
    /// The active configuration, according to the node's events.
    pub(crate) in_force: Configuration,
    pub(crate) proposals: Pending<OperationId>,
    pub(crate) reads: BTreeMap<ReadId, WaitingRead>,
}

impl Server {
    /// Returns the server's node. Panics if the server is down.
    pub(crate) fn node(&self) -> &Node {
        self.node.as_ref().expect("the server is up")
    }

    /// Removes and returns the reads whose read index the state machine has applied.
    pub(crate) fn take_ready_reads(&mut self) -> Vec<OperationId> {
        let applied = self.machine.applied;
        let is_ready = |read: &WaitingRead| read.ready_at.is_some_and(|index| index <= applied);
        let ready: Vec<ReadId> =
            self.reads.iter().filter(|(_, read)| is_ready(read)).map(|(&id, _)| id).collect();
        ready
            .into_iter()
            .filter_map(|id| self.reads.remove(&id))
            .map(|read| read.operation)
            .collect()
    }
}
