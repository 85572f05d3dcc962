//! A deterministic simulator for your state machine.
//!
#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]
#![warn(missing_docs)]
#![warn(missing_debug_implementations)]

mod checker;
mod clients;
mod conformance;
mod directory;
mod driver;
mod library_upgrade;
mod plan;
mod reference;
mod report;
mod retries;
mod simulation;

pub use reference::Testable;
pub use report::{Report, Violation};
pub use simulation::Simulation;
pub use tenure_sim_cluster::{CERTAIN_PPM, Random};
