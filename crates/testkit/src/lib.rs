//! A deterministic simulator for your state machine.
//!
#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod checker;
mod cluster;
mod member;
mod queue;
mod random;
mod simulation;

pub use checker::Violation;
pub use cluster::Report;
pub use queue::Queue;
pub use random::{CERTAIN_PPM, Random};
pub use simulation::Simulation;
