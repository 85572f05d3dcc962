//! One server of the simulated cluster: a node, its disk, its machine, and the waiting clients.

use std::collections::BTreeMap;

use tenure_raft::{Configuration, Entry, Index, Node, NodeId, Pending, ReadId, Time};

use super::disk::Disk;
use super::machine::Machine;

/// Identifies a client's operation: its index in [`super::Cluster::operations`].
pub(crate) type OperationId = usize;

/// The final answer to a client.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum ClientResponse {
    /// It was executed, with this result.
    Done(String),
    /// It was not and will not be executed.
    NotDone,
    /// The outcome is unknown.
    Unknown,
}

/// The time of a client's event, and its order among the events at that time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Moment {
    pub(crate) at: Time,
    pub(crate) order: u64,
}

/// A client's request, its time, and the response.
#[derive(Clone, Debug)]
pub(crate) struct Operation {
    pub(crate) server: NodeId,
    pub(crate) command: String,
    pub(crate) called: Moment,
    pub(crate) answered: Option<(Moment, ClientResponse)>,
    /// The server told the client that it no longer leads, while the outcome was open (behaviour
    /// M4).
    pub(crate) leadership_lost: bool,
}

impl Operation {
    /// The response, which must have come.
    pub(crate) fn response(&self) -> ClientResponse {
        self.answered
            .clone()
            .map_or_else(|| panic!("{} has no response", self.command), |(_, response)| response)
    }
}

/// A read that waits for its index, or for the machine to reach it.
#[derive(Clone, Debug)]
pub(crate) struct WaitingRead {
    pub(crate) operation: OperationId,
    pub(crate) ready_at: Option<Index>,
}

/// One server. While it is down it has no node; its disk remains.
#[derive(Default)]
pub(crate) struct Server {
    pub(crate) node: Option<Node>,
    /// Counts its starts: events from before a crash are ignored afterwards.
    pub(crate) start: u64,
    pub(crate) disk: Disk,
    /// How many of the unfinished writes the disk is working on: later requests are collected, and
    /// become one write.
    pub(crate) writing: usize,
    /// The time of the last report to the core: writes are reported in order.
    pub(crate) noticed_at: Time,
    pub(crate) machine: Machine,
    pub(crate) applying: Vec<Entry>,
    /// The commit index of this server that the checkers have seen.
    pub(crate) checked_commit: Index,
    /// The configuration in force, according to its events.
    pub(crate) in_force: Configuration,
    pub(crate) incoming: Vec<u8>,
    pub(crate) proposals: Pending<OperationId>,
    pub(crate) reads: BTreeMap<ReadId, WaitingRead>,
}

impl Server {
    /// The node, which must be up.
    pub(crate) fn node(&self) -> &Node {
        self.node.as_ref().expect("the server is up")
    }

    /// Removes and returns the reads whose index the machine has reached.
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
