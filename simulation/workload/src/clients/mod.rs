//! Clients of watches, leases, locks and ZooKeeper's sessions. Each checks its responses as they
//! arrive, and runs final checks when its epoch is over.

pub mod leases;
pub mod watches;
pub mod zookeeper;
