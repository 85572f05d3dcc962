//! Checkpoints: their schedule, their files, and the worker that writes, sends and installs them.

pub(crate) mod fault;
pub(crate) mod files;
pub(crate) mod job;
pub(crate) mod manifest;
pub(crate) mod part;
pub(crate) mod read_check;
pub(crate) mod schedule;
pub(crate) mod segments;
pub(crate) mod stream;
pub(crate) mod worker;
