//! The write-ahead log: group commit, the worker that writes it, and the encoding of entries.

pub(crate) mod job;
pub(crate) mod queue;
pub mod record;
pub(crate) mod size;
pub(crate) mod worker;
