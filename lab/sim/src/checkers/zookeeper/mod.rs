//! ZooKeeper's guarantees, checked against a second implementation of the tree.

pub(super) mod connections;
mod model;
mod watches;
