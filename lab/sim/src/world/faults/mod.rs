//! Faults: when they happen, and what they do.

pub(crate) mod injection;
pub(crate) mod nemesis;
pub(crate) mod replays;
pub(crate) mod unknown_peers;
