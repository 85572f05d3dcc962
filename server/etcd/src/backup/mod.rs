//! Backup and restore, in the format of etcd's database.

pub(crate) mod restore;
pub(crate) mod save;
pub(crate) mod usage;
