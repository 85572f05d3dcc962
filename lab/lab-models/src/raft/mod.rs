//! Raft as in figures 2 and 13 of its paper (D. Ongaro and J. Ousterhout, *In Search of an
//! Understandable Consensus Algorithm*, extended version, 2014), with a [`Switch`] for each safety
//! rule and each common mistake.
//!
//! Read `server/mod.rs` beside figure 2. Unlike Tenure's own Raft, this model has no PreVote, no
//! no-op entry and no separate heartbeat message. Reads go through the log. Some extensions from
//! the thesis can be switched on, to test the tester.
//!
//! Unlike the other models, this one is a program for `tenure-raft-tester`, as a student's Raft
//! is. The tester checks the properties of figure 3, and has found the counterexamples.

mod counterexamples;
mod io;
mod log;
mod message;
mod program;
mod server;
mod state_machine;
mod storage;
mod switch;

pub use counterexamples::Counterexample;
pub use program::{Node, PaperRaft, disk};
pub use switch::Switch;
