//! A deterministic tester for any implementation of Raft.
//!
//! The implementation is a [`Program`] that exchanges lines of JSON with the tester
//! (`docs/reference/raft-tester.md`). The tester owns the network, the disks and the clocks, and
//! runs one node at a time, so a run is a pure function of its [`Plan`].
//!
//! The layers, from the bottom:
//!
//! - [`protocol`], `script` and `trace` define the lines, the faults, and the record of a run.
//! - `checkers` verify the [`Rule`]s on the nodes' states and on the clients' history.
//! - `cluster` simulates the nodes' environment, and [`play`]s a plan.
//! - `search` generates the faults of a [`Stage`] from a seed, and shrinks a run that fails.
//!
//! This crate does not know Tenure's own Raft, processes or real time. `tenure-grader` runs a
//! program as processes, and `tenure-lab-models` has one that runs in memory.
#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod plan;
mod program;
pub mod protocol;
mod random;
mod rule;
mod script;
mod stage;
mod trace;

mod checkers;
mod cluster;
mod search;

pub use cluster::play;
pub use plan::{Disk, Ending, MAX_NODES, Plan};
pub use program::{Program, ProgramError};
pub use protocol::NodeId;
pub use random::Random;
pub use rule::{Rule, Violation};
pub use script::{Action, Change, Link, LinkFault, Links, Operation, Step, parse_script};
pub use search::{Case, Run, compare_runs, shrink};
pub use stage::Stage;
pub use trace::{
    Entry, Event, EventKind, Exchange, Health, Message, NodeState, Request, StateChange, Trace,
};
