//! Tests that start the executable. Those that also need a server are in `tenure/tests/end_to_end`.

#![forbid(unsafe_code)]

mod raft_tester;
