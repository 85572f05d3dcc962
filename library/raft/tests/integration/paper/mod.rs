//! Tests of the claims about Raft in its sources: the lecture notes of MIT 6.824, the
//! extended paper and the thesis. A test's name begins with the number of its behaviour, such as
//! `e11`. § refers to the paper unless stated otherwise. Claims that involve the store or real
//! clients are tested here with a state machine of three commands.

#[path = "../../../examples/three_nodes.rs"]
mod counter;

mod clients;
mod elections;
mod machine;
mod majorities;
mod persistence;
mod replication;
mod terms;
