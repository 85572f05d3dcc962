//! Durability (paper figure 2): disk writes, and the messages that must wait for them.

pub(crate) mod inflight_writes;
pub(crate) mod outbox;
pub(crate) mod restored;
pub(crate) mod write;
