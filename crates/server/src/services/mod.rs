//! etcd's gRPC services. Auth and Watch are with their state, in `auth` and `watch`.

pub(crate) mod alarms;
pub(crate) mod cluster;
pub(crate) mod concurrency;
pub(crate) mod downgrade;
pub(crate) mod election;
pub(crate) mod kv;
pub(crate) mod lease;
pub(crate) mod lists;
pub(crate) mod lock;
pub(crate) mod maintenance;
pub(crate) mod range_chunks;
