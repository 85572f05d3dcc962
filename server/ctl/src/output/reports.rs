//! The results of commands, other than the members' responses.

use std::time::Duration;

/// The health of one endpoint.
#[derive(Debug)]
pub(crate) struct Health {
    pub(crate) endpoint: String,
    /// How long the check took.
    pub(crate) took: Duration,
    /// The reason if it is unhealthy.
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
    /// The keys that exist at that revision.
    pub(crate) keys: usize,
    /// Without the checksum at the end.
    pub(crate) size_bytes: u64,
    /// The version of the format of the records; empty before etcd 3.6.
    pub(crate) version: String,
}
