//! Checkers of the key-value service, mostly based on sequential models: operations, watches,
//! retries, leases, permissions, quotas and values on disk.

mod lease_model;
pub(super) mod leases;
mod model;
pub(super) mod operations;
pub(super) mod permissions;
pub(super) mod prefix_usage;
pub(super) mod quota;
mod quota_model;
pub(super) mod retries;
pub(super) mod user_model;
pub(super) mod values;
pub(super) mod watches;
