//! Background tasks.

pub(crate) mod auto_compaction;
pub(crate) mod readiness;
pub(crate) mod scrub;
