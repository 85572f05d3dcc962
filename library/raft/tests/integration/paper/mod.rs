//! One test for each claim about Raft in the sources: the course's notes, the extended paper and
//! the dissertation. The number in a test's name is the claim's; § refers to the paper unless
//! stated otherwise. Claims that involve the store or real clients are tested here with a machine
//! of three commands.

#[path = "../../../examples/three_nodes.rs"]
mod counter;

mod clients;
mod elections;
mod machine;
mod majorities;
mod persistence;
mod replication;
mod terms;
