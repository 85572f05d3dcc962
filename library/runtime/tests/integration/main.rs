//! The runtime as an embedder uses it: members in one process, and the examples as processes.

mod backups;
mod cluster;
mod examples;
mod faulty_machines;
mod groups;
mod membership;
mod opaque_types;
mod proposals;
mod serde_types;
mod storage;
mod tasks;
mod upgrades;
