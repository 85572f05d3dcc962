//! A deterministic, simulated cluster of replicas, for any state machine.
//!
//! A [`Cluster`] runs the production [`Replica`](tenure_replica::Replica) and its workers in one
//! thread, on a simulated network, disks and clocks, and injects the faults of a [`ClusterPlan`].
//! It has no clients and no checkers: a [`Workload`] supplies both, and the state machine.
//!
//! To test your own state machine, use `tenure-testkit`, which is such a workload. This crate's
//! interface may change in any release.
#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod modes;
mod pairs;
mod plan;
mod swarm;

mod cluster;
mod hosted;
mod nemesis;

pub mod history;
pub mod observation;
pub mod quorum;

mod clock;
mod disks;
mod network;
mod queue;
mod trace;

pub use clock::Clock;
pub use cluster::{Cluster, Launch, Member, Process, Workers, Workload, machine_of, peer_urls};
pub use disks::Disks;
pub use hosted::{AnyReply, CheckpointTask, Hosted, Task};
pub use modes::Modes;
pub use network::Network;
pub use pairs::missing_pairs;
pub use plan::{ClusterPlan, DiskPlan, Disturbance, FaultPlan, NetworkPlan, Slowdown};
pub use tenure_random::{CERTAIN_PPM, Random};
pub use trace::TraceHash;
