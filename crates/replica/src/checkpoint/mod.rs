//! Checkpoints: when they are taken, their files, and the worker that writes, sends and installs them.

pub(crate) mod fault;
pub(crate) mod files;
pub(crate) mod job;
pub(crate) mod manifest;
pub(crate) mod part;
pub(crate) mod schedule;
pub(crate) mod segment_check;
pub(crate) mod segments;
pub(crate) mod worker;
