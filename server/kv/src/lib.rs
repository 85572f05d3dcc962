//! The key-value store as a [`StateMachine`](tenure_replica::StateMachine). The server and the
//! simulator both run this code.
//!
//! This crate knows nothing of sockets, threads, clocks, protobuf or gRPC.
#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod command;
mod endings;
mod import;
pub mod lock;
mod machine;
mod once;
mod renewals;
mod values;
mod view;
pub mod zookeeper;

pub use command::Proposal;
pub use endings::{Ending, Owner};
pub use import::Import;
pub use machine::{Compacted, Kv, Notification, Written};
pub use once::Once;
pub use renewals::{KeptAlive, RenewalBatch, Renewals};
pub use tenure_replica::Replica;
pub use values::{Salvaged, UnreadableValue, ValueCache, ValueOptions, ValueStatus};
pub use view::{KvReplica, ReadPoint, Status};
