//! What must be durable before what (paper figure 2): writes, and the messages that wait for them.

pub(crate) mod inflight_writes;
pub(crate) mod outbox;
pub(crate) mod write;
