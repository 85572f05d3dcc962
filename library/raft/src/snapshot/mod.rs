//! Snapshots, and their transfer to a follower (paper §7).

pub(crate) mod incoming;
pub(crate) mod metadata;
pub(crate) mod stream;
pub(crate) mod transfer;
