//! The connection layer that Tenure's gRPC clients share.
//!
#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod dialer;
mod failover;
mod login;
pub mod retry;

pub use dialer::{Dialer, MIN_PING_INTERVAL};
pub use failover::Failover;
pub use login::{Connection, Token, authenticate};

/// The client port of the first member that `tenure dev` starts by default. Those of the other two
/// members are higher by two and by four.
pub const DEV_PORT: u16 = 22379;
