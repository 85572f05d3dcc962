//! Backup and restore, in the format of etcd's database, and the export for ZooKeeper.

pub(crate) mod chunks;
mod key_bucket;
pub(crate) mod restore;
pub(crate) mod save;
pub(crate) mod usage;
pub(crate) mod zookeeper_snapshot;
