//! Tests that no SQL makes the members of a cluster diverge or stop.

mod cluster;
mod determinism;
mod errors;
mod maintenance;
mod migrations;
mod timers;
