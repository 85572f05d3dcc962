//! The injection of faults.

pub(crate) mod injection;
pub(crate) mod placement;
pub(crate) mod replays;
mod scripted;
pub(crate) mod unknown_peers;
