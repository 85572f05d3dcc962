//! Complete servers and their clients in one thread, with faults and an operator, all from one
//! seed.
//!
//! The servers are [`tenure_server::serve`] on the [simulated machines](tenure_runtime::simulation)
//! that embedders get too. Clients speak gRPC and ZooKeeper's protocol to them, and each checks the
//! responses that it gets. See docs/internals/server-simulation.md.
//!
//! The modules, from the bottom up: `plan` (what a seed chooses), `server` (a supervised process),
//! `cluster`, `faults`, `clients`, `backup` and `operator`, and `script`, which puts them in order.
#![forbid(unsafe_code)]
#![expect(
    clippy::same_functions_in_if_condition,
    reason = "each call of `percent` is a new random draw"
)]
#![warn(missing_docs)]

mod backup;
mod bucket;
mod clients;
mod cluster;
mod coverage;
mod faults;
mod operator;
mod plan;
mod report;
mod run;
mod script;
mod server;

pub use coverage::{Coverage, MissingPair};
pub use plan::Plan;
pub use run::{Outcome, elapsed, play};
pub use server::base_config;
