//! Describes peer messages for display. The kind of a response is the kind of its request followed
//! by `yes` or `no`.

use tenure_raft::{AppendReply, EntryId, Envelope, LogSlice, Message, SnapshotReply};
use tenure_replica::PeerMessage;

use crate::labels::Names;

/// The maximum number of entries that are listed for one message. Longer slices are shown as a
/// range of indexes.
const MAX_SHOWN_ENTRIES: usize = 3;

/// Returns the kind of a message, the sender's term (0 if the message has none), and a description
/// of its content.
///
/// Returns `None` for housekeeping messages that are not part of consensus, such as disk space
/// reports and state hashes. `Intervention::Intercept` skips the same messages.
pub(crate) fn describe(
    message: &PeerMessage,
    names: &Names,
) -> Option<(&'static str, u64, String)> {
    let (kind, text) = match message {
        PeerMessage::Raft(Envelope { term, message, .. }) => {
            let (kind, text) = describe_raft(message, names);
            return Some((kind, term.0, text));
        }
        PeerMessage::Forward(forward) => {
            let count = forward.commands.len();
            (
                "Forward",
                if count == 1 {
                    "a write for the leader".to_owned()
                } else {
                    format!("{count} writes")
                },
            )
        }
        PeerMessage::ForwardRefused(_) => ("Forward no", "it is not executed".to_owned()),
        PeerMessage::ForwardProbe(_) => ("Forward", "do you have these writes?".to_owned()),
        PeerMessage::ForwardMissing(_) => ("Forward no", "I do not have them".to_owned()),
        PeerMessage::ChangeMembers(_) => ("ChangeMembers", "a change of the members".to_owned()),
        PeerMessage::MembersChanged(_) => ("ChangeMembers yes", "answered".to_owned()),
        PeerMessage::DiskSpace { .. }
        | PeerMessage::Acknowledged(_)
        | PeerMessage::Repair(_)
        | PeerMessage::Takeover(_)
        | PeerMessage::ExtendTimers(_)
        | PeerMessage::Placement(_)
        | PeerMessage::ExtendTimersReply(_)
        | PeerMessage::LogMatch(_)
        | PeerMessage::StateHash { .. } => {
            return None;
        }
    };
    Some((kind, 0, text))
}

/// Returns the kind and the description of a Raft message. Fields are named as in figures 2 and 13
/// of the Raft paper.
fn describe_raft(message: &Message, names: &Names) -> (&'static str, String) {
    let last_log =
        |last: &EntryId| format!("lastLogIndex={} lastLogTerm={}", last.index, last.term);
    match message {
        Message::PreVote { proposed_term, last } => {
            ("PreVote", format!("term={proposed_term} {}", last_log(last)))
        }
        Message::PreVoteReply { granted, .. } => {
            (if *granted { "PreVote yes" } else { "PreVote no" }, format!("voteGranted={granted}"))
        }
        Message::RequestVote { last, .. } => ("RequestVote", last_log(last)),
        Message::RequestVoteReply { granted } => (
            if *granted { "RequestVote yes" } else { "RequestVote no" },
            format!("voteGranted={granted}"),
        ),
        Message::AppendEntries { slice, leader_commit } => (
            "AppendEntries",
            format!("{} leaderCommit={leader_commit}", describe_slice(slice, names)),
        ),
        Message::AppendEntriesReply(AppendReply::Accepted { match_index }) => {
            ("AppendEntries yes", format!("success=true matchIndex={match_index}"))
        }
        Message::AppendEntriesReply(AppendReply::Rejected { prev, hint }) => (
            "AppendEntries no",
            format!(
                "success=false prevLogIndex={} hintIndex={} hintTerm={}",
                prev.index, hint.index, hint.term
            ),
        ),
        Message::Heartbeat { commit_index, .. } => {
            ("Heartbeat", format!("leaderCommit={commit_index}"))
        }
        Message::HeartbeatReply { .. } => ("Heartbeat yes", "success=true".to_owned()),
        Message::CommitNotice { commit_index } => {
            ("Commit", format!("leaderCommit={commit_index}"))
        }
        Message::InstallSnapshot { snapshot, .. } => {
            let EntryId { term, index } = snapshot.last_included;
            ("InstallSnapshot", format!("lastIncludedIndex={index} lastIncludedTerm={term}"))
        }
        Message::InstallSnapshotReply { reply, .. } => match reply {
            SnapshotReply::Received { .. } => ("InstallSnapshot yes", "chunk received".to_owned()),
            SnapshotReply::Missing { .. } => {
                ("InstallSnapshot no", "a chunk is missing".to_owned())
            }
            SnapshotReply::Installed { match_index } => {
                ("InstallSnapshot yes", format!("done=true matchIndex={match_index}"))
            }
        },
        Message::NewerTerm => ("NewerTerm no", "the request has a stale term".to_owned()),
        Message::TimeoutNow => ("TimeoutNow", "start an election now".to_owned()),
        Message::ReadIndex { .. } => ("ReadIndex", "requests the read index".to_owned()),
        Message::ReadIndexReply { index: Some(index), .. } => {
            ("ReadIndex yes", format!("readIndex={index}"))
        }
        Message::ReadIndexReply { index: None, .. } => {
            ("ReadIndex no", "not the leader".to_owned())
        }
        Message::DurableNotice { index } => ("DurableNotice", format!("on disk up to {index}")),
        Message::ProvisionalReadIndex { index, .. } => {
            ("ReadIndex yes", format!("readIndex={index}, if a quorum is still in this term"))
        }
        Message::TermCheck { .. } => ("TermCheck", "asks for the current term".to_owned()),
        Message::TermCheckReply { .. } => ("TermCheck yes", "still in this term".to_owned()),
    }
}

fn describe_slice(slice: &LogSlice, names: &Names) -> String {
    let prev = slice.prev();
    let entries = slice.entries();
    let shown = match entries {
        [first, .., last] if entries.len() > MAX_SHOWN_ENTRIES => {
            format!("{}…{}", first.id.index, last.id.index)
        }
        few => {
            let each = few
                .iter()
                .map(|entry| format!("{}: {}", entry.id.index, names.entry(&entry.payload)));
            each.collect::<Vec<_>>().join(", ")
        }
    };
    format!("entries=[{shown}] prevLogIndex={} prevLogTerm={}", prev.index, prev.term)
}
