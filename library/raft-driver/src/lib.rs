//! The test driver of a bare Raft [`Node`](tenure_raft::Node): the one effect loop of the tests of
//! `tenure-raft` and of the model checker.
//!
//! The driver decides *what* an effect does. A test rig decides *when*:
//!
//! - Each node has a [`NodeIo`]: its disk, and the [`Job`]s that it has requested and that are not
//!   complete yet.
//! - A rig implements [`Scheduler`]. It owns the clock, the network and the state machine, and is
//!   told of each new job. It may complete the job at once, after a delay, on a script's command or
//!   never.
//! - Every scheduler gets the methods of [`Driver`], which pass inputs to a node, execute its
//!   effects and complete its jobs. They also check the node's invariants.
//!
//! This crate does not know how long anything takes, how messages travel, what a command means, or
//! the properties of a whole cluster.
#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod driver;
mod image;
mod node_io;
mod scheduler;
mod snapshot_data;

pub use driver::Driver;
pub use image::{Image, entries_of};
pub use node_io::{Job, NodeIo};
pub use scheduler::Scheduler;
pub use snapshot_data::SnapshotData;
