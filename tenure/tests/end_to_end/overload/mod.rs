//! Tests that saturate the CPUs, or exhaust a member's memory or file descriptors. They would cause
//! elections in tests that run at the same time, so they are all ignored, and
//! `.ci/nightly overload` runs them one at a time.

mod benchmarks;
mod checks;
mod connection_floods;
mod greedy_clients;
mod large_responses;
