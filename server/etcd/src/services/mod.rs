//! etcd's gRPC services.

pub(crate) mod admin;
pub(crate) mod alarms;
pub(crate) mod auth;
pub(crate) mod cluster;
pub(crate) mod downgrade;
pub(crate) mod election;
pub(crate) mod kv;
pub(crate) mod lease;
pub(crate) mod lists;
pub(crate) mod lock;
pub(crate) mod maintenance;
pub(crate) mod range_chunks;
pub(crate) mod shared_ranges;
pub(crate) mod watch;
