//! The log, tested through its public interface.
//!
//! All tests are in one binary, because each additional binary would compile the helpers again and
//! need its own link step.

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
