//! The simulator, tested through its public interface.
//!
//! All of it is one test binary: each further one would compile the helpers again, and be linked by
//! itself.

mod coordination;
mod determinism;
mod exhaustive;
mod forks;
mod interventions;
mod members;
mod persistence;
mod seeds;
mod zookeeper;
