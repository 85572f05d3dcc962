//! Clusters of simulated members: what they guarantee, what happens to forwarded writes on a bad
//! network, and what a crash at any moment leaves behind.

mod comparison;
mod crashes;
mod feature_levels;
mod forwarding;
mod full_disks;
mod harness;
mod incremental;
mod members;
mod survivors;
mod three_members;
mod unknown_peers;
mod values;
