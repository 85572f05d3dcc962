//! The setting for early commit.

/// The conditions under which a leader allows [early commit](tenure_raft::Node::set_early_commit),
/// with which a write or a linearizable read at a follower saves a round trip.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum EarlyCommit {
    /// Followers wait for the leader, as in plain Raft.
    Off,
    /// Followers commit early, whatever the latencies are.
    Always,
}
