//! Messages in words. The kind of an answer is that of the question with `yes` or `no`.

use tenure_raft::{AppendReply, Envelope, LogSlice, Message, SnapshotReply};
use tenure_replica::PeerMessage;

use crate::labels::Names;

/// More entries than this are only counted.
const MAX_SHOWN_ENTRIES: usize = 3;

/// The kind of a message, the sender's term (0 if it has none), and what it says. None for what members tell each other about
/// their disks and states from time to time, which is not about consensus.
pub(crate) fn of(message: &PeerMessage, names: &Names) -> Option<(&'static str, u64, String)> {
    let (kind, text) = match message {
        PeerMessage::Raft(Envelope { term, message, .. }) => {
            let (kind, text) = of_raft(message, names);
            return Some((kind, term.0, text));
        }
        PeerMessage::Forward(forward) => {
            let count = forward.commands.len();
            (
                "Forward",
                if count == 1 { "a write for the leader".to_owned() } else { format!("{count} writes") },
            )
        }
        PeerMessage::ForwardRefused(_) => ("Forward no", "it is not executed".to_owned()),
        PeerMessage::ForwardProbe(_) => ("Forward", "do you have these writes?".to_owned()),
        PeerMessage::ForwardMissing(_) => ("Forward no", "I do not have them".to_owned()),
        PeerMessage::ChangeMembers(_) => ("ChangeMembers", "a change of the members".to_owned()),
        PeerMessage::MembersChanged(_) => ("ChangeMembers yes", "answered".to_owned()),
        PeerMessage::Room { .. } | PeerMessage::Acknowledged(_) | PeerMessage::StateHash { .. } => {
            return None;
        }
    };
    Some((kind, 0, text))
}

fn of_raft(message: &Message, names: &Names) -> (&'static str, String) {
    let verdict = |granted: &bool| if *granted { "yes" } else { "no" }.to_owned();
    match message {
        Message::PreVote { proposed_term, last } => (
            "PreVote",
            format!(
                "would you vote for me in term {proposed_term}? My log ends with entry {} of term {}",
                last.index, last.term
            ),
        ),
        Message::PreVoteReply { granted, .. } => {
            (if *granted { "PreVote yes" } else { "PreVote no" }, verdict(granted))
        }
        Message::RequestVote { last, .. } => (
            "RequestVote",
            format!("vote for me: my log ends with entry {} of term {}", last.index, last.term),
        ),
        Message::RequestVoteReply { granted } => {
            (if *granted { "RequestVote yes" } else { "RequestVote no" }, verdict(granted))
        }
        Message::AppendEntries { slice, leader_commit } => {
            ("AppendEntries", format!("{}, committed up to {leader_commit}", of_slice(slice, names)))
        }
        Message::AppendEntriesReply(AppendReply::Accepted { match_index }) => {
            ("AppendEntries yes", format!("my log is like yours up to {match_index}, on the disk"))
        }
        Message::AppendEntriesReply(AppendReply::Rejected { prev, hint }) => (
            "AppendEntries no",
            format!(
                "I lack entry {} of term {}; try from entry {} of term {}",
                prev.index, prev.term, hint.index, hint.term
            ),
        ),
        Message::Heartbeat { commit_index, .. } => {
            ("Heartbeat", format!("I lead; committed up to {commit_index}"))
        }
        Message::HeartbeatReply { .. } => ("Heartbeat yes", "I follow".to_owned()),
        Message::CommitNotice { commit_index } => ("Commit", format!("committed up to {commit_index}")),
        Message::InstallSnapshot { snapshot, .. } => {
            ("InstallSnapshot", format!("the state after entry {}", snapshot.last_included.index))
        }
        Message::InstallSnapshotReply { reply, .. } => match reply {
            SnapshotReply::Received { .. } => ("InstallSnapshot yes", "received".to_owned()),
            SnapshotReply::Missing { .. } => ("InstallSnapshot no", "a part is missing".to_owned()),
            SnapshotReply::Installed { match_index } => {
                ("InstallSnapshot yes", format!("installed: like yours up to {match_index}"))
            }
        },
        Message::NewerTerm => ("NewerTerm no", "your term is over".to_owned()),
        Message::TimeoutNow => ("TimeoutNow", "campaign now, I hand over to you".to_owned()),
        Message::ReadIndex { .. } => ("ReadIndex", "up to where must a read see?".to_owned()),
        Message::ReadIndexReply { index: Some(index), .. } => {
            ("ReadIndex yes", format!("up to entry {index}"))
        }
        Message::ReadIndexReply { index: None, .. } => ("ReadIndex no", "I do not lead".to_owned()),
    }
}

fn of_slice(slice: &LogSlice, names: &Names) -> String {
    let (prev, entries) = (slice.prev(), slice.entries());
    let shown = match entries {
        [] => "nothing".to_owned(),
        [one] => format!("entry {} ({})", one.id.index, names.entry(&one.payload)),
        [first, .., last] if entries.len() > MAX_SHOWN_ENTRIES => {
            format!("entries {} to {}", first.id.index, last.id.index)
        }
        several => {
            let each =
                several.iter().map(|entry| format!("{} ({})", entry.id.index, names.entry(&entry.payload)));
            format!("entries {}", each.collect::<Vec<_>>().join(", "))
        }
    };
    format!("{shown} after entry {} of term {}", prev.index, prev.term)
}
