//! The keys in a checkpoint: writing, validating and restoring them.

pub(crate) mod bulk_load;
pub(crate) mod compacted_tombstones;
pub(crate) mod items;
pub(crate) mod restoring;
pub(crate) mod validate;
