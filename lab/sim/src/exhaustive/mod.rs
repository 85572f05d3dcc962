//! A model checker: drives the real [`Node`](tenure_raft::Node) through every order of deliveries,
//! duplicates, losses, timeouts, disk writes and crashes within small bounds, and checks the five
//! properties of the paper's figure 3, and reads.
//!
//! The network is the set of all messages that were ever sent: any of them may be delivered at any
//! time, again or never. The search is breadth first, so a counterexample is a shortest one.
//! `docs/internals/simulation.md` has the bounds and the counts.
//!
//! ```
//! use tenure_sim::exhaustive::{Scenario, search};
//!
//! let scenario = Scenario::named("election-small").expect("it exists");
//! assert!(search(&scenario).expect("Raft is safe").states > 100);
//! ```

mod history;
mod scenarios;
mod search;
mod server;

pub use scenarios::Scenario;
pub use search::{Counterexample, Explored, search};
