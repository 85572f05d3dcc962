//! Tests of the runtime as an application uses it: members in one process, and the examples as
//! separate processes.

mod backups;
mod bad_links;
mod cluster;
mod databases;
mod examples;
mod faulty_machines;
mod group_faults;
mod groups;
mod membership;
mod one_way;
mod opaque_types;
mod placement;
mod proposals;
mod relays;
mod safeguards;
mod serde_types;
mod sessions;
mod shared_links;
mod storage;
mod tasks;
mod upgrades;
mod zones;
