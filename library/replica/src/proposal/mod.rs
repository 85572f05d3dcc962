//! Proposals: their encoding, the ones that are pending, and the deduplication of forwarded ones.

pub(crate) mod command;
pub(crate) mod forward_dedup;
pub(crate) mod pending;
