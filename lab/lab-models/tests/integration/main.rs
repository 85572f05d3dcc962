//! The protocol models, tested through its public interface.
//!
//! All of it is one test binary: each further one would compile the helpers again, and be linked by
//! itself.

mod beside;
mod bully;
mod common;
mod consensus;
mod storage;
