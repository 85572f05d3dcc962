//! The setting for early commit.

/// The conditions under which a leader allows [early commit](tenure_raft::Node::set_early_commit),
/// with which a write or a linearizable read at a follower saves a round trip.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum EarlyCommit {
    /// Followers wait for the leader, as in plain Raft.
    Off,
    /// Followers commit early while the leader's round trip to a quorum takes at least 1 ms, and
    /// longer than a log write. This needs the measurements of
    /// [leader placement](crate::Options::leader_placement).
    Auto,
    /// Followers commit early, whatever the latencies are.
    Always,
}
