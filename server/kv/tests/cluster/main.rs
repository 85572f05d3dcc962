//! Tests of clusters of simulated members: their guarantees to clients, forwarded writes on an
//! unreliable network, and recovery from a crash at any moment.

mod comparison;
mod crashes;
mod early_commit;
mod feature_levels;
mod forks;
mod format_samples;
mod forwarding;
mod full_disks;
mod harness;
mod incremental;
mod members;
mod promises;
mod read_replicas;
mod survivors;
mod three_members;
mod unknown_peers;
mod values;
