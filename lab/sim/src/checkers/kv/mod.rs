//! Checkers of the key-value service, mostly based on sequential models: operations, watches,
//! leases, permissions, quota and values on disk.

mod lease_model;
pub(super) mod leases;
mod model;
pub(super) mod operations;
pub(super) mod permissions;
pub(super) mod quota;
mod user_model;
pub(super) mod values;
pub(super) mod watches;
