//! The messages of figures 2 and 13. In JSON they have the paper's names.
//!
//! The paper's RPCs pair each response with its request. Here a response carries what the leader
//! needs to know about the request instead.

use serde::{Deserialize, Serialize};

use super::log::{Entry, Snapshot};

/// A message between servers. The envelope names the candidate or the leader.
#[derive(Serialize, Deserialize)]
pub(super) struct Message {
    pub(super) term: u64,
    /// With leases or CheckQuorum, the time at which a request was sent. Its reply repeats it.
    #[serde(rename = "sentAt", skip_serializing_if = "Option::is_none")]
    pub(super) sent_ms: Option<u64>,
    #[serde(flatten)]
    pub(super) rpc: Rpc,
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "type", rename_all_fields = "camelCase")]
pub(super) enum Rpc {
    RequestVote { last_log_index: u64, last_log_term: u64 },
    RequestVoteReply { vote_granted: bool },
    AppendEntries(AppendEntries),
    AppendEntriesReply { success: bool, prev_log_index: u64, entry_count: u64 },
    InstallSnapshot(Snapshot),
    InstallSnapshotReply { last_included_index: u64 },
    PreVote { last_log_index: u64, last_log_term: u64 },
    PreVoteReply { vote_granted: bool },
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct AppendEntries {
    pub(super) prev_log_index: u64,
    pub(super) prev_log_term: u64,
    pub(super) entries: Vec<Entry>,
    pub(super) leader_commit: u64,
}
