//! gRPC clients that read and write all the time, and the checkers of what they observe.
//! `tests/faults` runs them against real processes, and `tenure-server-sim` against simulated ones.
//!
//! [`Load`] sends requests, [`Recorder`] keeps them with their responses, and [`verdict_of`] checks
//! that history.
//!
//! What this crate does not know: the server's code, the faults, what kind of connection a client
//! has.
#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod checkers;
mod client;
mod finish;
mod history;
mod load;
mod random;

pub use checkers::{Violation, verdict_of};
pub use client::{Client, Connecting, Grpc, Members, Token, written_pairs};
pub use finish::{compare, read_everything};
pub use history::{Operation, Recorder};
pub use load::{GENERATION, Intensity, LONGEST_TIMEOUT, Load, generation_at, groups_of};
pub use random::Random;
