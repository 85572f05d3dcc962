//! Startup: builds a replica that is ready to run from the options and the data directory.

mod directories;
pub(crate) mod force_new_cluster;
pub(crate) mod founders;
pub mod inherit;
mod join;
mod log_owner;
mod lost;
pub(crate) mod open;
pub(crate) mod rejoin;
pub(crate) mod rivals;
