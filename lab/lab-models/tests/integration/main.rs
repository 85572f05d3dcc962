//! The protocol models, tested through the crate's public interface.
//!
//! All tests are in one binary, because each additional binary would compile the helpers again and
//! be linked separately.

mod beside;
mod bully;
mod common;
mod consensus;
mod raft;
mod storage;
