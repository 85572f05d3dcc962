//! The results of commands that print more than a single server response.

use std::time::Duration;

/// The health of one endpoint.
#[derive(Debug)]
pub(crate) struct Health {
    pub(crate) endpoint: String,
    /// The duration of the health check's read request, including the time to connect.
    pub(crate) took: Duration,
    /// The reason why the endpoint is unhealthy, or `None` if it is healthy.
    pub(crate) error: Option<String>,
}

/// The response of one endpoint.
#[derive(Debug)]
pub(crate) struct EndpointResponse<T> {
    pub(crate) endpoint: String,
    pub(crate) response: T,
}

/// The summary of a snapshot.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct SnapshotStatus {
    /// CRC-32C of the names of all buckets and their key-values.
    pub(crate) hash: u32,
    pub(crate) revision: i64,
    /// The number of keys that exist at the snapshot's revision.
    pub(crate) keys: usize,
    /// The size of the database in bytes, excluding the checksum at the end of the file.
    pub(crate) size_bytes: u64,
    /// The storage version of the database; empty for snapshots of etcd before 3.6.
    pub(crate) version: String,
}
