//! gRPC clients that read and write continuously, and the checkers of the history that they
//! observe. `tests/faults` runs them against real processes, and `tenure-server-sim` against
//! simulated ones.
//!
//! [`Load`] sends requests, [`Recorder`] records them with their responses, and [`verdict_of`]
//! checks that history.
//!
//! This crate is independent of the server's code, of the faults, and of the kind of connection
//! that a client uses.
#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod checkers;
mod client;
mod finish;
mod history;
mod load;

pub use checkers::{HISTORY_CHECKERS, HistoryChecker, Violation, verdict_of};
pub use client::{Client, Connecting, Members, written_pairs};
pub use finish::{compare, read_everything};
pub use history::{Operation, Recorder};
pub use load::{GENERATION, Intensity, Load, MAX_TIMEOUT, generation_at, groups_of};
pub use tenure_random::Random;
