//! Checks ZooKeeper's guarantees against a reference model of the znode tree.

pub(super) mod connections;
mod model;
mod quotas;
mod watches;
