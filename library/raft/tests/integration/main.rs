//! The consensus core, tested through its public interface.
//!
//! All of it is one test binary: each further one would compile the helpers again, and be linked by
//! itself.

mod arbitrary;
mod budget;
mod cluster;
mod codec;
mod links;
mod paper;
mod properties;
mod properties_messages;
mod properties_schedules;
mod transcripts;
