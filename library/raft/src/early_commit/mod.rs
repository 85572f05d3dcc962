//! Early commit: a follower counts a quorum itself, which saves its writes and linearizable reads a
//! round trip.
//!
//! ```text
//!   follower ── command ──▶ leader ── AppendEntries, DurableNotice ──▶ follower: committed
//!   follower ─ ReadIndex ─▶ leader ────── ProvisionalReadIndex ──────▶ follower: confirmed
//! ```
//!
//! Where the leader and the follower are not a quorum, the other voters contribute with their own
//! `DurableNotice`, and with `TermCheckReply`.
//!
//! Plain Raft continues alongside, so all of these messages may be lost, or unknown to a peer. Only
//! one of its rules changes: the read index covers every entry that the leader has announced,
//! unless the followers' replies show that no quorum had stored it.

pub(crate) mod follower;
pub(crate) mod leader;
