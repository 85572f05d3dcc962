//! The parameters of a run.

use std::collections::BTreeMap;

use serde_json::value::RawValue;

use crate::rule::Rule;
use crate::script::Step;

/// The content of a node's simulated disk: JSON values by key.
pub type Disk = BTreeMap<String, Box<RawValue>>;

/// The parameters of a run, which determine it completely.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The number of nodes.
    pub nodes: usize,
    /// The seed of the network's and the nodes' random numbers.
    pub seed: u64,
    /// The number of applied entries at which a node is to compact its log; `None` for never.
    pub snapshot_entries: Option<u64>,
    /// The initial disks of the first nodes. The disks of the other nodes are empty.
    pub disks: Vec<Disk>,
    /// The faults, repairs and client requests. They must name only nodes that exist.
    pub steps: Vec<Step>,
    /// The time at which the script ends, in milliseconds. Later steps are ignored.
    pub length_ms: u64,
    /// The checks that follow the script.
    pub ending: Ending,
    /// The rules that are not checked.
    pub ignored: Vec<Rule>,
}

impl Plan {
    /// Returns a plan without steps, snapshots or a recovery phase.
    pub fn new(nodes: usize, seed: u64, length_ms: u64) -> Plan {
        Plan {
            nodes,
            seed,
            snapshot_entries: None,
            disks: Vec::new(),
            steps: Vec::new(),
            length_ms,
            ending: Ending::Stop,
            ignored: Vec::new(),
        }
    }

    /// Returns the number of faults among the steps. Repairs and client requests do not count.
    pub fn faults(&self) -> usize {
        self.steps.iter().filter(|step| step.action.is_fault()).count()
    }
}

/// The progress that a cluster must make when all faults have been repaired.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Ending {
    /// The run ends with its script, and nothing is repaired.
    Stop,
    /// The cluster elects a leader, and keeps it.
    Elect,
    /// As `Elect`; the cluster also serves writes and reads, and all nodes catch up.
    Serve,
    /// As `Serve`; all nodes also compact their logs.
    Compact,
    /// As `Serve`; the cluster also serves compare-and-set.
    ServeCas,
}
