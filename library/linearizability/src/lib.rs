//! A linearizability checker for concurrent histories.
//!
//! Provide a sequential [`Model`] of the object, and record a [`History`] of the clients' requests
//! and responses. [`check`] determines whether every operation can have happened at one instant
//! between its call and its response, in an order in which the model gives the same responses (M.
//! Herlihy and J. Wing, *Linearizability: a correctness condition for concurrent objects*, TOPLAS
//! 1990).
//!
//! - **Unknown outcomes.** An operation without a response may take effect at any time after its
//!   call, or never. An operation that certainly failed is [withdrawn](History::withdraw): its
//!   effect must never be visible.
//! - **Partitions.** A history is linearizable if and only if the history of each object is, so the
//!   operations of each key are checked separately. See [`Model::partition`] for operations on
//!   several keys.
//! - **A budget.** The problem is NP-complete (P. Gibbons and E. Korach, 1997). After a given
//!   number of steps the checker returns [`Verdict::BudgetSpent`], which is not a pass.
//!
//! The checker is deterministic: the same history always gives the same verdict. This crate does
//! not run clients, contains no models of real systems, and does not support objects whose next
//! state is not a function of the state and the operation.
//!
//! # Example
//!
//! Two writes are completed one after another, and then a client reads the older value.
//!
//! ```
//! use tenure_linearizability::{History, Model, Verdict, check};
//!
//! struct Register;
//!
//! #[derive(PartialEq, Debug)]
//! enum Input { Write(u8), Read }
//!
//! impl Model for Register {
//!     type State = u8;
//!     type Input = Input;
//!     type Output = u8; // what a read saw; a write says what it wrote
//!     type Key = ();
//!
//!     fn initial(&self) -> u8 { 0 }
//!
//!     fn step(&self, state: &u8, input: &Input, output: Option<&u8>) -> Option<u8> {
//!         match input {
//!             Input::Write(value) => Some(*value),
//!             // A read without a response may have seen any value.
//!             Input::Read => output.is_none_or(|seen| seen == state).then_some(*state),
//!         }
//!     }
//!
//!     fn is_read_only(&self, input: &Input, _: Option<&u8>) -> bool { *input == Input::Read }
//!
//!     fn partition(&self, _: &Input) -> Option<()> { Some(()) }
//! }
//!
//! let mut history = History::new();
//! let first = history.invoke(1, Input::Write(7), 0);
//! history.complete(first, 7, 10);
//! let second = history.invoke(1, Input::Write(8), 20);
//! history.complete(second, 8, 30);
//! let read = history.invoke(2, Input::Read, 40);
//! history.complete(read, 7, 50);
//!
//! let Verdict::Violation(violation) = check(&Register, &history, 1_000) else {
//!     panic!("a stale read has passed");
//! };
//! assert_eq!(violation.longest, [first, second]);
//! assert_eq!(violation.stuck, read);
//!
//! // Had the second write never been completed, it might not have happened yet.
//! let mut history = History::new();
//! let first = history.invoke(1, Input::Write(7), 0);
//! history.complete(first, 7, 10);
//! history.invoke(1, Input::Write(8), 20);
//! let read = history.invoke(2, Input::Read, 40);
//! history.complete(read, 7, 50);
//! assert!(check(&Register, &history, 1_000).is_linearizable());
//! ```
#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod bitset;
mod checker;
mod history;
mod model;
mod search;

pub use checker::{Verdict, Violation, check};
pub use history::{History, OpId, Operation, Response};
pub use model::{HistoryOf, Model};
