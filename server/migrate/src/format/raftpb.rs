//! The messages of etcd's Raft library, with the fields that a follower uses.
#![expect(missing_docs, reason = "the fields have the names of etcd's")]

use bytes::Bytes;

/// The values of [`Message::kind`].
pub mod kind {
    pub const PROPOSE: i32 = 2;
    pub const APPEND: i32 = 3;
    pub const APPEND_RESPONSE: i32 = 4;
    pub const VOTE: i32 = 5;
    pub const VOTE_RESPONSE: i32 = 6;
    pub const SNAPSHOT: i32 = 7;
    pub const HEARTBEAT: i32 = 8;
    pub const HEARTBEAT_RESPONSE: i32 = 9;
    pub const TRANSFER_LEADER: i32 = 13;
    pub const TIMEOUT_NOW: i32 = 14;
    pub const READ_INDEX: i32 = 15;
    pub const READ_INDEX_RESPONSE: i32 = 16;
    pub const PRE_VOTE: i32 = 17;
    pub const PRE_VOTE_RESPONSE: i32 = 18;
}

/// The values of [`ConfChange::kind`].
pub mod change {
    /// Adds a voter, or promotes a learner.
    pub const ADD: i32 = 0;
    pub const REMOVE: i32 = 1;
    pub const UPDATE: i32 = 2;
    pub const ADD_LEARNER: i32 = 3;
}

/// The [`Entry::kind`] of a request, or of a leader's no-op.
pub const NORMAL_ENTRY: i32 = 0;
/// The [`Entry::kind`] of a [`ConfChange`].
pub const CONF_CHANGE_ENTRY: i32 = 1;
/// The [`Message::context`] of a vote request in a leadership transfer.
pub const CAMPAIGN_TRANSFER: &[u8] = b"CampaignTransfer";

/// A Raft message between two etcd members. `kind` determines which fields are used.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Message {
    #[prost(int32, tag = "1")]
    pub kind: i32,
    #[prost(uint64, tag = "2")]
    pub to: u64,
    #[prost(uint64, tag = "3")]
    pub from: u64,
    #[prost(uint64, tag = "4")]
    pub term: u64,
    #[prost(uint64, tag = "5")]
    pub log_term: u64,
    #[prost(uint64, tag = "6")]
    pub index: u64,
    #[prost(message, repeated, tag = "7")]
    pub entries: Vec<Entry>,
    #[prost(uint64, tag = "8")]
    pub commit: u64,
    #[prost(message, optional, tag = "9")]
    pub snapshot: Option<Snapshot>,
    #[prost(bool, tag = "10")]
    pub reject: bool,
    #[prost(uint64, tag = "11")]
    pub reject_hint: u64,
    #[prost(bytes = "bytes", tag = "12")]
    pub context: Bytes,
}

/// An entry of etcd's Raft log.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Entry {
    #[prost(int32, tag = "1")]
    pub kind: i32,
    #[prost(uint64, tag = "2")]
    pub term: u64,
    #[prost(uint64, tag = "3")]
    pub index: u64,
    #[prost(bytes = "bytes", tag = "4")]
    pub data: Bytes,
}

/// etcd's persistent Raft state: the term, the vote, and a lower bound of the commit index.
#[derive(Clone, PartialEq, prost::Message)]
pub struct HardState {
    #[prost(uint64, tag = "1")]
    pub term: u64,
    #[prost(uint64, tag = "2")]
    pub vote: u64,
    #[prost(uint64, tag = "3")]
    pub commit: u64,
}

/// A Raft snapshot. Its data is the v2 store, which contains the members. The keys are in a
/// separate database file.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Snapshot {
    #[prost(bytes = "bytes", tag = "1")]
    pub data: Bytes,
    #[prost(message, optional, tag = "2")]
    pub metadata: Option<SnapshotMetadata>,
}

/// The index and term of a snapshot's last entry, and the membership at that entry.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SnapshotMetadata {
    #[prost(message, optional, tag = "1")]
    pub conf_state: Option<ConfState>,
    #[prost(uint64, tag = "2")]
    pub index: u64,
    #[prost(uint64, tag = "3")]
    pub term: u64,
}

/// The ids of the voters and learners of a cluster.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ConfState {
    #[prost(uint64, repeated, packed = "false", tag = "1")]
    pub voters: Vec<u64>,
    #[prost(uint64, repeated, packed = "false", tag = "2")]
    pub learners: Vec<u64>,
}

/// A membership change that affects one member. `context` is that member's JSON record.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ConfChange {
    #[prost(uint64, tag = "1")]
    pub id: u64,
    #[prost(int32, tag = "2")]
    pub kind: i32,
    #[prost(uint64, tag = "3")]
    pub node_id: u64,
    #[prost(bytes = "bytes", tag = "4")]
    pub context: Bytes,
}
