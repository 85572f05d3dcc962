//! The simulator: runs the server's code under many kinds of faults, drawn from a seed, while
//! checkers verify its behaviour.
//!
//! One process, one thread, one seed. The members are the server's own
//! [`Replica`](tenure_replica::Replica) with its workers; the network, disks, clocks and clients
//! around them are simulated, and faults are injected. A seed draws a [`Plan`]; [`run`] plays it
//! and returns a [`Report`], or the [`Failure`] that a checker has found. The same plan gives the
//! same run, byte for byte. `docs/internals/simulation.md` says how to use it.
//!
//! This crate uses no threads, real time, sockets, files or protobuf. To use several cores, run
//! several seeds.
//!
//! ```
//! use tenure_sim::{Plan, run};
//!
//! let mut plan = Plan::from_seed(1);
//! plan.faults_us = 3_000_000;
//! let report = run(plan).unwrap();
//! assert!(report.committed > 0);
//! ```
#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod plan;
mod rule;
mod swarm;

pub mod exhaustive;
mod run;
mod shrink;

mod checkers;
mod coverage;
mod intervention;
mod observation;
mod observers;

mod workload;
mod world;

pub use checkers::Violation;
pub use coverage::{Coverage, Mark};
pub use intervention::Intervention;
pub use observation::{
    Activity, Detail, DiskPart, Fault, Goal, MemberError, MemberView, Observation, RecoveredLog,
    Reply, Sending, Traffic,
};
pub use observers::Listener;
pub use plan::{ClientPlan, Plan, RetryPlan, Weights};
pub use rule::{Rule, UnknownRule};
pub use run::{Failure, Report, Run, Sink, run, run_traced};
pub use shrink::{Setting, Shrunk, UnknownSetting, shrink};
pub use tenure_sim_cluster::{
    ClusterPlan, DiskPlan, Disturbance, FaultPlan, NetworkPlan, machine_of,
};
pub use tenure_verdicts::{Table, Verdict, Verdicts};
pub use workload::{
    Action, Attempt, ClientResponse, Content, Expected, Fate, Filter, Frame, KeyState, LeaseAction,
    LockStep, OperationId, Response, Selection, Side, WriteName, ZooKeeperAction,
};
