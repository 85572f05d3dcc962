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
mod reference;
mod report;
mod simulation;

#[doc(hidden)]
pub use queue::Queue;
pub use random::{CERTAIN_PPM, Random};
pub use reference::Testable;
pub use report::{Report, Violation};
pub use simulation::Simulation;
