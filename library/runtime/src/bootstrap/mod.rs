//! From options and a data directory to a replica that can run.

mod directories;
pub(crate) mod force_new_cluster;
pub mod inherit;
mod join;
mod log_owner;
pub(crate) mod open;
