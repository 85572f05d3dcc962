//! The search for a run that violates a rule, and for the shortest such run.

mod case;
mod determinism;
mod nemesis;
mod shrink;

pub use case::{Case, Run};
pub use determinism::compare_runs;
pub use shrink::shrink;
