//! The store, tested through its public interface.
//!
//! All of it is one test binary: each further one would compile the helpers again, and be linked by
//! itself.

mod checkpoints;
mod common;
mod costs;
mod parts;
mod properties;
mod rules;
mod transcripts;
mod values;
mod vectors;
