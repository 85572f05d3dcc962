//! The scheduling and injection of faults.

pub(crate) mod injection;
pub(crate) mod nemesis;
pub(crate) mod replays;
pub(crate) mod unknown_peers;
