//! Tests that no command, migration or clock makes the members of a cluster diverge or stop for
//! good.

mod clocks;
mod divergence;
mod faults;
mod feeds;
mod migrations;
mod skips;
mod stale_reads;
