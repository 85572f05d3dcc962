//! Tests that saturate the CPUs, or fill a member's memory or descriptors. Beside other tests they
//! would cause elections there, so they are all ignored, and `.ci/nightly overload` runs them one
//! at a time.

mod benchmarks;
mod checks;
mod connection_floods;
mod greedy_clients;
mod large_responses;
