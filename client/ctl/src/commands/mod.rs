//! The client commands, with one module for each group of related commands.

pub(crate) mod admin;
pub(crate) mod check;
pub(crate) mod cluster;
mod key_quotas;
pub(crate) mod key_restore;
pub(crate) mod kv;
pub(crate) mod leases;
pub(crate) mod locks;
pub(crate) mod maintenance;
pub(crate) mod members;
pub(crate) mod mirror;
pub(crate) mod restore;
pub(crate) mod snapshots;
pub(crate) mod txn;
pub(crate) mod users;
pub(crate) mod watch;
pub(crate) mod watch_lines;
