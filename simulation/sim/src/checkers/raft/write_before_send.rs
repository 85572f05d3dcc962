//! Checks that no message is sent before the write that it depends on (paper figure 2: "updated on
//! stable storage before responding to RPCs"; behaviour P1): everything that a message claims about
//! its sender must be on the sender's disk when it is sent.
//!
//! A leader may send entries that it has not synced, but its term and vote must be durable. An
//! acknowledgement of an append must also be *true*: the follower's durable log must agree with the
//! leader's log up to the acknowledged index, not merely be as long. This holds even if that leader
//! no longer exists.

use tenure_raft::{AppendReply, Envelope, Index, Message, SnapshotReply, Term};
use tenure_replica::PeerMessage;
use tenure_sim_cluster::history::DurableLog;

use crate::checkers::checker::{Checker, Moment};
use crate::checkers::judge::Judge;
use crate::checkers::violation::CheckResult;
use crate::observation::Observation;
use crate::rule::Rule;

/// Checks that each Raft message names its true sender and receiver, and that the term, vote and
/// acknowledged entries that it reports are already on the sender's disk.
#[derive(Clone, Default, Debug)]
pub(crate) struct WriteBeforeSend;

impl Checker for WriteBeforeSend {
    #[inline]
    fn observe(&mut self, moment: &Moment<'_>, observation: &Observation<'_>) -> CheckResult {
        let judge = moment.judge;
        let Observation::Sent { member, to, message: PeerMessage::Raft(envelope), .. } =
            observation
        else {
            return Ok(());
        };
        let from = member.id();
        let history = moment.history;
        judge.require(
            Rule::SenderIsGenuine,
            envelope.from == from && envelope.to == *to,
            || format!("{from} sends what it says {} sends", envelope.from),
        )?;
        check(judge, history.disks.log_of(from), envelope, |index| {
            history.in_leaders_log(envelope.term, index)
        })
    }
}

/// Checks a message against its sender's disk, and against the log of the leader that it replies
/// to: `in_leaders_log` returns the term of the leader's entry at an index, if that is known.
fn check(
    judge: &Judge,
    disk: &DurableLog,
    envelope: &Envelope,
    in_leaders_log: impl Fn(Index) -> Option<Term>,
) -> CheckResult {
    let hard_state = disk.hard_state();
    judge.require(Rule::WriteBeforeSend, hard_state.current_term >= envelope.term, || {
        format!("on disk is {hard_state}, and it sends {envelope}")
    })?;
    let vote = match &envelope.message {
        Message::RequestVoteReply { granted: true } => Some(envelope.to),
        Message::RequestVote { .. } => Some(envelope.from),
        _ => None,
    };
    let voted =
        vote.is_none() || hard_state.current_term > envelope.term || hard_state.voted_for == vote;
    judge.require(Rule::WriteBeforeSend, voted, || {
        format!("on disk is {hard_state}, and it sends {envelope}")
    })?;
    let Some(acknowledged) = acknowledged(envelope) else { return Ok(()) };
    judge.require(Rule::WriteBeforeSend, disk.last().index >= acknowledged, || {
        format!("on disk is the log to {}, and it sends {envelope}", disk.last())
    })?;
    let Some(there) = in_leaders_log(acknowledged) else {
        judge.skip(Rule::WriteBeforeSend, "the leader's entry is unknown");
        return Ok(());
    };
    // An entry that the follower has compacted is committed, and therefore equals the leader's.
    let here = disk.term_at(acknowledged).unwrap_or(there);
    judge.require(Rule::WriteBeforeSend, here == there, || {
        format!(
            "on disk is {acknowledged}@{here}, the leader has {acknowledged}@{there}, \
             and it sends {envelope}"
        )
    })
}

/// The match index that a message acknowledges; `None` unless the message accepts an append or a
/// snapshot, or is a `DurableNotice`.
fn acknowledged(envelope: &Envelope) -> Option<Index> {
    match &envelope.message {
        Message::AppendEntriesReply(AppendReply::Accepted { match_index })
        | Message::DurableNotice { index: match_index }
        | Message::InstallSnapshotReply {
            reply: SnapshotReply::Installed { match_index }, ..
        } => Some(*match_index),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use tenure_raft::{ClusterTime, Entry, EntryId, HardState, NodeId, Payload, WriteToken};
    use tenure_replica::LogJob;

    use super::*;
    use tenure_sim_cluster::history::Disks;

    fn id(number: u64) -> NodeId {
        NodeId::new(number).unwrap()
    }

    /// Whether the checker allows n1 to send `message`, when n1's disk has term 3, a vote for n2
    /// and the entry 1@2 (index@term).
    fn may_send(term: u64, to: u64, message: Message) -> bool {
        may_send_to_leader_with(Term(2), term, to, message)
    }

    /// Whether the checker allows n1 to send `message`, when n1's disk has term 3, a vote for n2
    /// and the entry 1@2 (index@term), and the leader's entry at index 1 has the term
    /// `in_leaders_log`.
    fn may_send_to_leader_with(in_leaders_log: Term, term: u64, to: u64, message: Message) -> bool {
        let mut disks = Disks::default();
        let hard_state = Some(HardState { current_term: Term(3), voted_for: Some(id(2)) });
        let entry = Entry {
            id: EntryId::new(Index(1), Term(2)),
            time: ClusterTime(0),
            payload: Payload::Empty,
        };
        let token = WriteToken { attempt: 1, last: entry.id };
        disks.begin(
            id(1),
            &LogJob::Write { hard_state, entries: vec![entry], commit_index: Index(0), token },
        );
        disks.finish(id(1));
        let envelope = Envelope { from: id(1), to: id(to), term: Term(term), message };
        check(&Judge::default(), disks.log_of(id(1)), &envelope, |_| Some(in_leaders_log)).is_ok()
    }

    #[test]
    fn votes_terms_and_acknowledgements_that_are_not_on_disk_are_detected() {
        let granted = || Message::RequestVoteReply { granted: true };
        assert!(
            may_send(3, 2, granted()) && !may_send(3, 3, granted()) && !may_send(4, 2, granted())
        );
        assert!(may_send(2, 3, granted()), "an older term is over anyway");
        assert!(may_send(3, 3, Message::RequestVoteReply { granted: false }));
        assert!(!may_send(4, 3, Message::RequestVoteReply { granted: false }), "it names a term");
        let accepted = |index| {
            Message::AppendEntriesReply(AppendReply::Accepted { match_index: Index(index) })
        };
        assert!(may_send(3, 2, accepted(1)) && !may_send(3, 2, accepted(2)));
        assert!(!may_send_to_leader_with(Term(1), 3, 2, accepted(1)), "another entry stands there");
        let last = EntryId::ZERO;
        assert!(
            !may_send(3, 2, Message::RequestVote { last, leadership_transfer: false }),
            "not its own vote"
        );
    }
}
