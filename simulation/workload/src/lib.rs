//! gRPC clients that read and write continuously, and the checkers of the history that they
//! observe. `tests/faults` runs them against real processes, and `tenure-server-sim` against
//! simulated ones.
//!
//! [`Load`] sends requests, [`Recorder`] records them with their responses, and [`verdict_of`]
//! checks that history. The [`clients`] of other features check their own responses against a
//! [`Rule`], and record the verdicts in a [`Report`].
//!
//! This crate is independent of the server's code, of the faults, and of the kind of connection
//! that a client uses.
#![forbid(unsafe_code)]
#![expect(
    clippy::ifs_same_cond,
    clippy::same_functions_in_if_condition,
    reason = "each call of `percent` is a new random draw"
)]
#![warn(missing_docs)]

mod checkers;
mod client;
pub mod clients;
mod environment;
mod finish;
mod history;
mod load;
mod report;
mod rules;

pub use checkers::{HISTORY_CHECKERS, HistoryChecker, Violation, verdict_of};
pub use client::{Attempt, Client, Connecting, Members, written_pairs};
pub use environment::{Environment, RETRY_DELAY, TIMEOUT, error_of, get, list, put};
pub use finish::{compare, read_everything};
pub use history::{Operation, Recorder};
pub use load::{GENERATION, Intensity, Load, MAX_TIMEOUT, generation_at, groups_of};
pub use report::Report;
pub use rules::Rule;
pub use tenure_random::Random;
