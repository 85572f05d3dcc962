//! A deterministic simulation of complete servers and their clients, with faults and an operator.
//! Everything runs in one thread, and follows from one seed.
//!
//! The servers run [`tenure_server::serve`] on [simulated machines](tenure_runtime::simulation),
//! which embedders can use too. The clients speak gRPC and ZooKeeper's protocol, and each client
//! checks the responses that it gets. See docs/internals/server-simulation.md.
//!
//! The modules, from the bottom up, are `plan` (the choices of a seed), `server` (a supervised
//! process), `cluster`, `faults`, `clients`, `backup`, `bad_links`, `operator`, `zookeeper_move`,
//! and `script` (the sequence of a run). The rules and some of the clients are in
//! `tenure-workload`. The [`fault_map`] runs single faults instead of seeds, and compares what
//! clients see with a control.
#![forbid(unsafe_code)]
#![expect(
    clippy::same_functions_in_if_condition,
    reason = "each call of `percent` is a new random draw"
)]
#![warn(missing_docs)]

mod audit;
mod backup;
mod bad_links;
mod bucket;
mod clients;
mod cluster;
mod coverage;
pub mod fault_map;
mod faults;
mod firewall;
mod operator;
mod plan;
mod platform;
mod run;
mod script;
mod server;
mod zookeeper_move;

pub use coverage::{Coverage, MissingPair};
pub use plan::Plan;
pub use run::{Outcome, elapsed, play};
pub use server::base_config;
pub use tenure_workload::Rule;
