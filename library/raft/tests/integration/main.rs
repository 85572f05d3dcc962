//! Tests of the Raft core through its public interface.
//!
//! All tests are in one binary, because each further binary would compile the helpers again and
//! need its own link step.

mod arbitrary;
mod budget;
mod cluster;
mod codec;
mod links;
mod paper;
mod properties;
mod properties_messages;
mod properties_schedules;
mod slow_disks;
mod transcripts;
