//! From options and a data directory to a replica that can run.

mod directories;
pub(crate) mod force_new_cluster;
mod join;
pub(crate) mod markers;
pub(crate) mod open;
