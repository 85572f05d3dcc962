//! Proposals: their encoding, the tracking of pending writes, and the deduplication of forwarded
//! writes.

pub(crate) mod command;
pub(crate) mod encoded;
pub(crate) mod forward_dedup;
pub(crate) mod pending;
