//! The log, tested through its public interface.
//!
//! All of it is one test binary: each further one would compile the helpers again, and be linked by
//! itself.

mod common;
mod crashes;
mod damage;
mod faults;
mod fork;
mod format;
mod growth;
mod real_disk;
mod second_version;
mod transcripts;
