//! Checks what leaders and followers assume about each other's logs and terms (paper §5.3, figure
//! 2).
//!
//! - A leader's `matchIndex` is the "index of highest log entry known to be replicated on server":
//!   the entry must be on that server's disk, as long as the server is in the leader's term.
//! - A follower commits, and acknowledges, only entries that it has compared with its leader:
//!   `min(leaderCommit, index of last new entry)`. Later entries in its log may be from a former
//!   leader.
//! - A message of an earlier term changes nothing (§5.1: "if a server receives a request with a
//!   stale term number, it rejects the request").
//! - A server that receives a later term adopts it (§5.1: "if one server's current term is smaller
//!   than the other's, then it updates its current term to the larger value"). The exception is a
//!   vote request to a server that has a live leader (thesis §4.2.3).
//!
//! These rules can be violated for a long time before an entry is lost; this checker detects a
//! violation at once.

use std::collections::{BTreeMap, BTreeSet};

use tenure_raft::{
    AppendReply, EntryId, Envelope, HardState, Index, Message, Node, NodeId, RoleKind, Term,
};
use tenure_replica::PeerMessage;
use tenure_sim_cluster::history::{Committed, Disks};

use crate::checkers::checker::{Checker, Moment};
use crate::checkers::judge::Judge;
use crate::checkers::violation::CheckResult;
use crate::observation::Observation;
use crate::rule::Rule;

/// The maximum amount by which a member's term rises on a message from a server that it does not
/// know as a member (docs/internals/design/identity.md).
const UNKNOWN_PEERS_STEP: u64 = 1 << 20;

/// The prefix of a follower's log that is known to match the log of one term's leader, judging by
/// the follower's commit index and the messages that it has received.
#[derive(Clone, Default, Debug)]
struct Shown {
    through: Index,
    /// The appends that arrived out of order, before the preceding entries, each as its
    /// `prevLogIndex` and its last index. This is a set because a faulty leader may repeat an
    /// append millions of times.
    early: BTreeSet<(Index, Index)>,
}

/// Checks that a leader's match indexes are durable on its followers, that followers acknowledge
/// and commit only entries known to match the leader's log, and that nodes adopt later terms and
/// ignore messages of earlier terms.
#[derive(Clone, Default, Debug)]
pub(crate) struct Agreement {
    shown: BTreeMap<(NodeId, Term), Shown>,
    /// While a member handles a Raft message: the member's state before the message, and the facts
    /// about the message that are needed to check the member afterwards.
    arriving: Option<(Before, Arriving)>,
}

/// The state of a node before a message arrives.
#[derive(Clone, Debug)]
struct Before {
    hard_state: HardState,
    commit_index: Index,
    last: EntryId,
    role: RoleKind,
    matches: Vec<(NodeId, Index)>,
}

/// The properties of a message that are needed to check its receiver afterwards.
#[derive(Clone, Copy, Debug)]
struct Arriving {
    term: Term,
    /// Whether the sender is a member, as far as the receiver knows.
    is_known: bool,
    /// Whether the receiver may keep its own term although the message has a later one. True for
    /// PreVote and an ordinary RequestVote. For the messages of a leadership transfer, true only if
    /// the sender is unknown.
    may_be_unheard: bool,
}

impl Arriving {
    fn new(node: &Node, from: NodeId, envelope: &Envelope) -> Arriving {
        let is_known = node.knows(from);
        let may_be_unheard = match envelope.message {
            Message::PreVote { .. } | Message::RequestVote { leadership_transfer: false, .. } => {
                true
            }
            // These messages bypass the rule that protects a live leader, so they are accepted only
            // from members.
            Message::RequestVote { leadership_transfer: true, .. } | Message::TimeoutNow => {
                !is_known
            }
            _ => false,
        };
        Arriving { term: envelope.term, is_known, may_be_unheard }
    }
}

impl Checker for Agreement {
    #[inline]
    fn observe(&mut self, moment: &Moment<'_>, observation: &Observation<'_>) -> CheckResult {
        let judge = moment.judge;
        match observation {
            Observation::Arrived {
                member,
                from,
                message: PeerMessage::Raft(envelope),
                is_heard: true,
            } => {
                let node = member.node();
                self.on_arrival(node, envelope);
                self.arriving =
                    Some((Before::from_node(node), Arriving::new(node, *from, envelope)));
                Ok(())
            }
            Observation::Arrived { member, .. } => {
                self.on_other_arrival(member.node());
                Ok(())
            }
            Observation::Handled { member } => match self.arriving.take() {
                Some((before, arriving)) => {
                    self.on_handled(judge, &before, member.node(), arriving)
                }
                None => Ok(()),
            },
            Observation::Sent { message: PeerMessage::Raft(envelope), .. } => {
                self.on_send(judge, envelope)
            }
            Observation::Settled { member, .. } => {
                check_known(judge, member.node(), &moment.history.disks, &moment.history.committed)
            }
            Observation::Started { member, .. } => {
                self.on_started(member.id());
                Ok(())
            }
            _ => Ok(()),
        }
    }
}

impl Before {
    fn from_node(node: &Node) -> Before {
        Before {
            hard_state: node.status().hard_state,
            commit_index: node.log().commit_index(),
            last: node.log().last(),
            role: node.role(),
            matches: node.match_indexes().collect(),
        }
    }

    /// Whether `node` is still in this state. A leader may have stepped down, since that can be
    /// caused by the passing of time alone.
    fn is_as_before(&self, node: &Node) -> bool {
        let same_role =
            node.role() == self.role && node.match_indexes().eq(self.matches.iter().copied());
        let stepped_down = self.role == RoleKind::Leader && node.role() == RoleKind::Follower;
        (same_role || stepped_down)
            && node.status().hard_state == self.hard_state
            && node.log().commit_index() == self.commit_index
            && node.log().last() == self.last
    }
}

/// Checks that the entry at each of a leader's match indexes is on that follower's disk.
fn check_known(judge: &Judge, node: &Node, disks: &Disks, committed: &Committed) -> CheckResult {
    let log = node.log();
    for (follower, index) in node.match_indexes() {
        if index.0 == 0 {
            continue;
        }
        // The leader of a later term may have made the follower truncate its log.
        let disk = disks.log_of(follower);
        if disk.hard_state().current_term > node.current_term() {
            continue;
        }
        // An entry that the leader has compacted is committed.
        let Some(term) = log.term_at(index).or_else(|| committed.term_at(index)) else {
            judge.skip(Rule::MatchIndexIsDurable, "the entry is in no log");
            continue;
        };
        let entry = EntryId { index, term };
        judge.require(Rule::MatchIndexIsDurable, disk.holds(entry), || {
            format!("{} counts {entry} on {follower}, on whose disk it is not", node.id())
        })?;
    }
    Ok(())
}

impl Agreement {
    /// Forgets how far the log of a restarted member was known to match each leader's log, since
    /// the new process has received nothing from a leader yet.
    fn on_started(&mut self, member: NodeId) {
        self.shown.retain(|(id, _), _| *id != member);
    }

    /// Updates how far the log of `node` is known to match its leader's log, from the arriving
    /// message `envelope`.
    fn on_arrival(&mut self, node: &Node, envelope: &Envelope) {
        if envelope.term < node.current_term() {
            return;
        }
        let log = node.log();
        let shown = self.shown.entry((node.id(), envelope.term)).or_default();
        // A committed entry is in every later leader's log (§5.4.3).
        shown.through = shown.through.max(log.commit_index());
        match &envelope.message {
            Message::AppendEntries { slice, .. } => {
                let prev = slice.prev();
                let last = slice.last().index;
                if log.matches(prev) || prev.index <= shown.through {
                    shown.through = shown.through.max(last);
                } else {
                    shown.early.insert((prev.index, last));
                }
                shown.take_early();
            }
            // The leader reports that the follower's log agrees up to here.
            Message::Heartbeat { commit_index, .. } | Message::CommitNotice { commit_index } => {
                shown.through = shown.through.max(*commit_index);
            }
            // The content of a snapshot is committed.
            Message::InstallSnapshot { snapshot, .. } if log.matches(snapshot.last_included) => {
                shown.through = shown.through.max(snapshot.last_included.index);
            }
            _ => {}
        }
    }

    /// Handles the arrival of a message that is not Raft's. The response of a log check releases an
    /// append that has waited, for example for the snapshot before it.
    fn on_other_arrival(&mut self, node: &Node) {
        if let Some(shown) = self.shown.get_mut(&(node.id(), node.current_term())) {
            shown.through = shown.through.max(node.log().commit_index());
            shown.take_early();
        }
    }

    /// Checks a node after it has handled a message: it must adopt a later term, ignore a message
    /// of an earlier term, and commit as a follower only entries known to match the leader's log.
    fn on_handled(
        &self,
        judge: &Judge,
        before: &Before,
        node: &Node,
        arriving: Arriving,
    ) -> CheckResult {
        let Arriving { term, is_known, may_be_unheard } = arriving;
        let most = if is_known {
            term
        } else {
            Term(before.hard_state.current_term.0 + UNKNOWN_PEERS_STEP)
        };
        if term > before.hard_state.current_term && !may_be_unheard {
            judge.require(Rule::LaterTermAdopted, node.current_term() >= term.min(most), || {
                format!("{} hears of term {term}, and stays in {}", node.id(), node.current_term())
            })?;
        }
        if term < before.hard_state.current_term {
            judge.require(Rule::StaleTermIgnored, before.is_as_before(node), || {
                format!(
                    "{} is moved by a message of term {term}, in {}",
                    node.id(),
                    node.current_term()
                )
            })?;
        }
        let commit = node.log().commit_index();
        let through = self
            .shown
            .get(&(node.id(), node.current_term()))
            .map_or(Index(0), |shown| shown.through);
        if commit <= before.commit_index || node.role() == RoleKind::Leader {
            return Ok(());
        }
        judge.require(Rule::OnlyVerifiedEntries, commit <= through, || {
            format!(
                "{} commits up to {commit}, and the leader has shown it the log up to {through}",
                node.id()
            )
        })
    }

    /// Checks that a follower acknowledges only entries that it knows to match its leader's log.
    fn on_send(&self, judge: &Judge, envelope: &Envelope) -> CheckResult {
        let Message::AppendEntriesReply(AppendReply::Accepted { match_index: index }) =
            envelope.message
        else {
            return Ok(());
        };
        let shown = self.shown.get(&(envelope.from, envelope.term));
        let through = shown.map_or(Index(0), |shown| shown.through);
        judge.require(Rule::OnlyVerifiedEntries, index <= through, || {
            format!("it was shown the log up to {through}, and sends {envelope}")
        })
    }
}

impl Shown {
    fn take_early(&mut self) {
        while let Some(&(prev, last)) = self.early.first()
            && prev <= self.through
        {
            self.early.pop_first();
            self.through = self.through.max(last);
        }
    }
}

#[cfg(test)]
mod tests {
    use tenure_raft::{
        ClusterTime, Configuration, Effect, Entry, LogSlice, Options, Payload, Restored, Snapshot,
        Time, WriteToken,
    };
    use tenure_replica::LogJob;

    use super::*;

    fn arriving(term: u64, is_known: bool, may_be_unheard: bool) -> Arriving {
        Arriving { term: Term(term), is_known, may_be_unheard }
    }

    fn id(index: u64, term: u64) -> EntryId {
        EntryId::new(Index(index), Term(term))
    }

    fn member(number: u64) -> NodeId {
        NodeId::new(number).unwrap()
    }

    /// Creates the follower n2 in term 3, with the entries 1@1 and 2@1 (index@term).
    fn follower() -> Node {
        let configuration = Configuration::from_voters([1, 2, 3].map(member));
        let restored = Restored {
            commit_index: Index(0),
            hard_state: HardState { current_term: Term(3), voted_for: None },
            snapshot: Snapshot { configuration, ..Snapshot::default() },
            log_start: EntryId::ZERO,
            unread: Vec::new(),
            entries: [id(1, 1), id(2, 1)]
                .map(|id| Entry { id, time: ClusterTime(0), payload: Payload::Empty })
                .to_vec(),
        };
        Node::new(member(2), Options::default(), 1, restored, Time(0))
    }

    fn append(prev: EntryId, ids: &[EntryId], leader_commit: u64) -> Envelope {
        let entries = ids
            .iter()
            .map(|&id| Entry { id, time: ClusterTime(0), payload: Payload::Empty })
            .collect();
        let slice = LogSlice::parse(prev, entries).unwrap();
        let message = Message::AppendEntries { slice, leader_commit: Index(leader_commit) };
        Envelope { from: member(1), to: member(2), term: Term(3), message }
    }

    fn accepted(match_index: u64) -> Envelope {
        let message =
            Message::AppendEntriesReply(AppendReply::Accepted { match_index: Index(match_index) });
        Envelope { from: member(2), to: member(1), term: Term(3), message }
    }

    #[test]
    fn acknowledging_entries_not_received_from_the_leader_is_detected() {
        let mut agreement = Agreement::default();
        let node = follower();
        agreement.on_arrival(&node, &append(EntryId::ZERO, &[id(1, 1)], 0));
        agreement.on_send(&Judge::default(), &accepted(1)).unwrap();
        assert_eq!(
            agreement.on_send(&Judge::default(), &accepted(2)).unwrap_err().checker,
            Rule::OnlyVerifiedEntries.name()
        );
        // Entries that arrived early count when the gap before them is filled.
        agreement.on_arrival(&node, &append(id(4, 3), &[id(5, 3)], 0));
        assert!(agreement.on_send(&Judge::default(), &accepted(5)).is_err());
        agreement.on_arrival(&node, &append(id(1, 1), &[id(2, 3), id(3, 3), id(4, 3)], 0));
        agreement.on_send(&Judge::default(), &accepted(5)).unwrap();
        agreement.on_started(member(2));
        assert!(
            agreement.on_send(&Judge::default(), &accepted(1)).is_err(),
            "a member that has just started was shown nothing"
        );
    }

    #[test]
    fn an_append_that_waited_for_committed_entries_may_be_acknowledged() {
        let judge = Judge::default();
        let mut agreement = Agreement::default();
        let mut node = follower();
        agreement.on_arrival(&node, &append(id(3, 3), &[id(4, 3)], 0));
        // The entries before the append arrive without the checker's knowledge, as a snapshot's do.
        node.step(Time(1), append(id(2, 1), &[id(3, 3)], 3));
        assert!(agreement.on_send(&judge, &accepted(4)).is_err());
        agreement.on_other_arrival(&node);
        agreement.on_send(&judge, &accepted(4)).unwrap();
    }

    #[test]
    fn committing_entries_not_received_from_the_leader_is_detected() {
        let mut agreement = Agreement::default();
        let mut node = follower();
        let before = Before::from_node(&node);
        let envelope = append(EntryId::ZERO, &[id(1, 1), id(2, 1)], 2);
        node.step(Time(1), envelope.clone());
        assert_eq!(
            agreement
                .on_handled(&Judge::default(), &before, &node, arriving(3, true, false))
                .unwrap_err()
                .checker,
            Rule::OnlyVerifiedEntries.name()
        );
        agreement.on_arrival(&follower(), &envelope);
        agreement.on_handled(&Judge::default(), &before, &node, arriving(3, true, false)).unwrap();
    }

    #[test]
    fn state_change_on_a_message_of_a_stale_term_is_detected() {
        let agreement = Agreement::default();
        let mut node = follower();
        let before = Before::from_node(&node);
        agreement.on_handled(&Judge::default(), &before, &node, arriving(2, true, false)).unwrap();
        node.on_time(Time(u64::MAX / 2));
        assert_eq!(
            agreement
                .on_handled(&Judge::default(), &before, &node, arriving(2, true, false))
                .unwrap_err()
                .checker,
            Rule::StaleTermIgnored.name()
        );
    }

    #[test]
    fn a_server_that_does_not_learn_of_a_later_term_is_detected() {
        let agreement = Agreement::default();
        let node = follower();
        let before = Before::from_node(&node);
        agreement.on_handled(&Judge::default(), &before, &node, arriving(4, true, true)).unwrap();
        assert_eq!(
            agreement
                .on_handled(&Judge::default(), &before, &node, arriving(4, true, false))
                .unwrap_err()
                .checker,
            Rule::LaterTermAdopted.name()
        );
        assert_eq!(
            agreement
                .on_handled(&Judge::default(), &before, &node, arriving(1 << 40, false, false))
                .unwrap_err()
                .checker,
            Rule::LaterTermAdopted.name()
        );
    }

    #[test]
    fn leader_that_counts_unpersisted_entries_is_detected() {
        let mut node = follower();
        let step = |node: &mut Node, from: u64, term: u64, message: Message| {
            node.step(
                Time(u64::MAX / 2),
                Envelope { from: member(from), to: member(2), term: Term(term), message },
            );
        };
        node.on_time(Time(u64::MAX / 2));
        step(&mut node, 1, 3, Message::PreVoteReply { proposed_term: Term(4), granted: true });
        while let Some(effect) = node.poll_effect() {
            if let Effect::Persist(write) = effect {
                node.on_persisted(Time(u64::MAX / 2), write.token);
            }
        }
        step(&mut node, 1, 4, Message::RequestVoteReply { granted: true });
        assert_eq!(node.role(), RoleKind::Leader);
        let mut disks = Disks::default();
        let hard_state = Some(HardState { current_term: Term(4), voted_for: Some(member(2)) });
        let token = WriteToken { attempt: 1, last: EntryId::ZERO };
        disks.begin(
            member(1),
            &LogJob::Write { hard_state, entries: Vec::new(), commit_index: Index(0), token },
        );
        disks.finish(member(1));
        check_known(&Judge::default(), &node, &disks, &Committed::default()).unwrap();
        step(
            &mut node,
            1,
            4,
            Message::AppendEntriesReply(AppendReply::Accepted { match_index: Index(2) }),
        );
        assert_eq!(
            check_known(&Judge::default(), &node, &disks, &Committed::default())
                .unwrap_err()
                .checker,
            Rule::MatchIndexIsDurable.name()
        );
    }
}
