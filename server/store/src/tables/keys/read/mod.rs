//! Range reads.

mod by_value;
pub(crate) mod deferred_range;
mod past;
pub(crate) mod range;
pub(crate) mod selection;
pub(crate) mod sorting;
