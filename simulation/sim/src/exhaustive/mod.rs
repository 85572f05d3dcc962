//! A model checker: drives the real [`Node`](tenure_raft::Node) through every order of deliveries,
//! duplicates, losses, timeouts, disk writes and crashes within small bounds. It checks the five
//! properties of the paper's figure 3, that reads see all committed entries, and that an extension
//! of timers holds.
//!
//! The network is the set of all messages that were ever sent: any of them may be delivered at any
//! time, repeatedly or never. The search is breadth first, so a counterexample is a shortest one.
//! `docs/internals/simulation.md` lists the numbers of states.
//!
//! ```
//! use tenure_sim::exhaustive::{Scenario, search};
//!
//! let scenario = Scenario::named("election-small").expect("it exists");
//! assert!(search(&scenario).expect("Raft is safe").states > 100);
//! ```

mod extension;
mod history;
mod property;
mod scenarios;
mod search;
mod server;

pub use scenarios::Scenario;
pub use search::{Counterexample, Explored, search};
