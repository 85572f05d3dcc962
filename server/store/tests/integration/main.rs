//! The store, tested through its public interface.
//!
//! All tests are in one binary: each further binary would compile the helpers again, and be linked
//! separately.

mod charges;
mod checkpoints;
mod common;
mod costs;
mod parts;
mod prefix_quotas;
mod properties;
mod rules;
mod transcripts;
mod values;
mod vectors;
mod znode_quotas;
