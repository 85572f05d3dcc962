//! The simulator, tested through its public interface.
//!
//! All tests are in one binary, since each further binary would compile the helpers again and be
//! linked separately.

mod coordination;
mod determinism;
mod exhaustive;
mod forks;
mod interventions;
mod members;
mod persistence;
mod regressions;
mod search;
mod seeds;
mod zookeeper;
