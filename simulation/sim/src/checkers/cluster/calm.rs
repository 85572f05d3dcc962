//! Checks calm runs, which have no faults. In such a run there is one election (behaviours E7,
//! E10), plus one for each transfer of leadership (L4), every client gets a response, and there are
//! no unnecessary messages (a message budget, like the test "RPC byte count" of the MIT 6.824
//! course).

use std::collections::{BTreeMap, BTreeSet};

use tenure_raft::{Envelope, Event, Message, Node, NodeId, RoleKind, Term};
use tenure_replica::PeerMessage;

use crate::checkers::checker::{Checker, Moment};
use crate::checkers::judge::Judge;
use crate::checkers::violation::CheckResult;
use crate::observation::{Activity, MemberView, Observation};
use crate::plan::Plan;
use crate::rule::Rule;
use crate::workload::{ClientResponse, Response};

/// The number of resent entries that the checker tolerates in a run without faults, per follower
/// and change of leader.
const MAX_HANDED_OVER: u64 = 8;
/// The maximum number of background messages from one member to another per heartbeat interval, on
/// average. It leaves room for further periodic messages, so that adding one changes no checker.
const MAX_BACKGROUND_MESSAGES: u64 = 3;

/// Checks that a run without faults has no unnecessary elections or messages, and that its clients
/// get responses.
#[derive(Clone, Default, Debug)]
pub(crate) struct Calm {
    elections: u64,
    transfers: u64,
    /// The number of operations whose outcome is unknown to their clients.
    unknown: u64,
    /// Whether any member has installed a snapshot, which can happen without faults if it starts
    /// late. Such a member cannot know whether the snapshot contains its clients' writes, so
    /// operations may then end with an unknown outcome.
    has_snapshot: bool,
    said: TrafficCounts,
    /// The number of messages for early commit, which have a budget of their own.
    early_messages: u64,
    /// The number of messages that are neither Raft's nor forwarded writes, such as probes.
    background_messages: u64,
    reads: u64,
    first_leader: Option<Term>,
    /// The candidates of each term, up to the term of the first leader.
    first_candidates: BTreeMap<Term, BTreeSet<NodeId>>,
}

/// Counts of the traffic between the members of a run.
#[derive(Clone, Copy, Default, Debug)]
struct TrafficCounts {
    messages: u64,
    /// The number of entries sent in AppendEntries. An entry counts each time it is sent.
    entries: u64,
    empty_appends: u64,
    commit_notices: u64,
}

/// The amount of work in a run without faults, from which the maximum allowed number of messages is
/// computed.
#[derive(Clone, Copy, Debug)]
struct WorkCounts {
    members: u64,
    heartbeats: u64,
    entries: u64,
    reads: u64,
    elections: u64,
}

impl Checker for Calm {
    #[inline]
    fn observe(&mut self, moment: &Moment<'_>, observation: &Observation<'_>) -> CheckResult {
        match observation {
            Observation::Sent { message: PeerMessage::Raft(envelope), .. }
                if envelope.message.is_for_early_commit() =>
            {
                self.early_messages += 1;
            }
            Observation::Sent { message: PeerMessage::Raft(envelope), .. } => {
                self.said.messages += 1;
                self.on_send(envelope);
            }
            Observation::Sent {
                message:
                    PeerMessage::Forward(_)
                    | PeerMessage::ForwardRefused(_)
                    | PeerMessage::ForwardProbe(_)
                    | PeerMessage::ForwardMissing(_),
                ..
            } => self.said.messages += 1,
            Observation::Sent { .. } => self.background_messages += 1,
            Observation::Raft { event: Event::BecameLeader { term, .. }, .. } => {
                self.on_leader(*term);
            }
            Observation::Raft { event: Event::SnapshotInstalled { .. }, .. } => {
                self.has_snapshot = true;
            }
            Observation::Raft { event: Event::TransferStarted { .. }, .. } => self.transfers += 1,
            Observation::Workload(Activity::Responded {
                response: Response::Read { .. },
                action,
                ..
            }) if action.is_linearizable() => {
                self.reads += 1;
            }
            Observation::Workload(Activity::Completed {
                response: ClientResponse::Unknown,
                ..
            }) => self.unknown += 1,
            Observation::Workload(Activity::FaultsEnded { members }) if moment.plan.is_calm() => {
                return self.check(moment.judge, moment.at_us, moment.plan, members);
            }
            _ => {}
        }
        Ok(())
    }
}

impl Calm {
    fn on_send(&mut self, envelope: &Envelope) {
        match &envelope.message {
            Message::AppendEntries { slice, .. } => {
                self.said.entries += slice.entries().len() as u64;
                self.said.empty_appends += u64::from(slice.entries().is_empty());
            }
            Message::CommitNotice { .. } => self.said.commit_notices += 1,
            Message::RequestVote { .. }
                if self.first_leader.is_none_or(|first| envelope.term <= first) =>
            {
                self.first_candidates.entry(envelope.term).or_default().insert(envelope.from);
            }
            _ => {}
        }
    }

    fn on_leader(&mut self, term: Term) {
        self.elections += 1;
        self.first_leader = Some(self.first_leader.map_or(term, |first| first.min(term)));
    }

    /// Whether the first leader's term had other candidates. They may have started an election for
    /// the next term before they learned of that leader, and so deposed it (paper §5.2, split
    /// votes).
    fn is_first_contested(&self) -> bool {
        let candidates = self.first_leader.and_then(|term| self.first_candidates.get(&term));
        candidates.is_some_and(|candidates| candidates.len() > 1)
    }

    fn check(
        &self,
        judge: &Judge,
        now_us: u64,
        plan: &Plan,
        members: &[MemberView<'_>],
    ) -> CheckResult {
        let Calm { elections, transfers, unknown, .. } = *self;
        // The last transfer may still be in progress: the old leader may not have learned of the
        // election yet, or its successor may not have received the votes.
        let is_transferring =
            members.iter().any(|member| member.is_transferring) || !has_leader(members);
        let is_deposed = self.is_first_contested() && elections == 2 + transfers;
        let is_in_time = elections == 1 + transfers || (is_transferring && elections == transfers);
        judge.require(Rule::Calm, is_in_time || is_deposed, || {
            format!(
                "nothing went wrong, and there were {elections} elections and {transfers} transfers"
            )
        })?;
        if is_deposed || self.has_snapshot {
            judge.skip(Rule::Calm, "a split vote or a late start leaves outcomes unknown");
        } else {
            judge.require(Rule::Calm, unknown == 0, || {
                format!("nothing went wrong, and {unknown} operations were not answered")
            })?;
        }
        let longest_log = members.iter().map(|member| member.node().log().last_index().0).max();
        let work = WorkCounts {
            members: plan.cluster.members as u64,
            heartbeats: now_us / plan.cluster.replica.raft.heartbeat_interval_us,
            entries: longest_log.unwrap_or(0),
            reads: self.reads,
            elections,
        };
        check_background_budget(judge, self.background_messages, work)?;
        check_early_budget(judge, self.early_messages, work)?;
        check_budget(judge, self.said, work)
    }
}

/// Whether one of `members` is the leader of the highest term that any of them has reached.
fn has_leader(members: &[MemberView<'_>]) -> bool {
    let latest = members.iter().map(|member| member.node().current_term()).max();
    let leads =
        |node: &Node| node.role() == RoleKind::Leader && Some(node.current_term()) == latest;
    members.iter().any(|member| leads(member.node()))
}

/// Checks that the members of a run without faults have sent no more messages and entries (`said`)
/// than `work` requires.
fn check_budget(judge: &Judge, said: TrafficCounts, work: WorkCounts) -> CheckResult {
    let WorkCounts { members, heartbeats, entries, reads, elections } = work;
    let followers = members - 1;
    // Each entry is sent once to each follower. Entries in flight during a transfer of leadership
    // are sent by both leaders, and once more if the second leader's arrived first.
    let handed_over = MAX_HANDED_OVER * (elections - 1);
    judge.require(Rule::Calm, said.entries <= followers * (entries + handed_over), || {
        format!(
            "nothing was lost, and {} entries were sent for {entries} and {followers} followers",
            said.entries
        )
    })?;
    // Each commit is announced once to each follower: to a distant one by an empty append.
    let notices = said.commit_notices + said.empty_appends;
    judge.require(
        Rule::Calm,
        notices <= followers * (entries + MAX_HANDED_OVER * elections),
        || format!("nothing was lost, and {notices} commit notices were sent: {work:?}"),
    )?;
    // A heartbeat or a read round costs a message and its response. An entry costs an append, its
    // response and a commit notice. A follower forwards a client's request, and may get a response.
    // An election has two rounds of voting: pre-votes and votes.
    let to_each = 2 * heartbeats + 3 * entries + 2 * reads + 8 * elections;
    // Unlike a commit notice, an empty append gets a response.
    let budget = followers * to_each + 2 * (entries + reads) + said.empty_appends;
    judge.require(Rule::Calm, said.messages <= budget, || {
        format!(
            "nothing was lost, and {} messages were sent, where {budget} are enough: {work:?}",
            said.messages
        )
    })
}

/// Checks that the number of background `messages` grows with the time, and not with the load.
fn check_background_budget(judge: &Judge, messages: u64, work: WorkCounts) -> CheckResult {
    let links = work.members * (work.members - 1);
    let budget = MAX_BACKGROUND_MESSAGES * links * work.heartbeats;
    judge.require(Rule::Calm, messages <= budget, || {
        format!("{messages} background messages were sent, where {budget} are enough: {work:?}")
    })
}

/// Checks that early commit has taken no more `messages` than `work` requires.
fn check_early_budget(judge: &Judge, messages: u64, work: WorkCounts) -> CheckResult {
    let WorkCounts { members, heartbeats, entries, reads, .. } = work;
    let followers = members - 1;
    // Followers contact each other only if one of them and the leader are no majority.
    let peers = if members > 3 { followers - 1 } else { 0 };
    let budget = followers * (heartbeats + (1 + peers) * entries) + (1 + 2 * peers) * reads;
    judge.require(Rule::Calm, messages <= budget, || {
        format!("early commit took {messages} messages, where {budget} are enough: {work:?}")
    })
}

#[cfg(test)]
mod tests {
    use tenure_raft::EntryId;

    use super::*;

    #[test]
    fn traffic_over_the_message_budget_is_detected() {
        let work = WorkCounts { members: 3, heartbeats: 10, entries: 5, reads: 2, elections: 1 };
        check_budget(
            &Judge::default(),
            TrafficCounts { messages: 100, entries: 10, ..TrafficCounts::default() },
            work,
        )
        .unwrap();
        assert_eq!(
            check_budget(
                &Judge::default(),
                TrafficCounts { messages: 100, entries: 11, ..TrafficCounts::default() },
                work
            )
            .unwrap_err()
            .checker,
            Rule::Calm.name()
        );
        check_budget(
            &Judge::default(),
            TrafficCounts { messages: 100, entries: 11, ..TrafficCounts::default() },
            WorkCounts { elections: 2, ..work },
        )
        .unwrap();
        assert!(
            check_budget(
                &Judge::default(),
                TrafficCounts { messages: 200, entries: 10, ..TrafficCounts::default() },
                work
            )
            .is_err()
        );
    }

    #[test]
    fn first_election_is_contested_only_by_candidates_of_its_term() {
        let id = |number| NodeId::new(number).unwrap();
        let asks = |from, term| Envelope {
            from: id(from),
            to: id(3),
            term: Term(term),
            message: Message::RequestVote { last: EntryId::default(), leadership_transfer: false },
        };
        let mut calm = Calm::default();
        calm.on_send(&asks(1, 1));
        calm.on_send(&asks(2, 2));
        calm.on_leader(Term(2));
        assert!(!calm.is_first_contested());
        calm.on_send(&asks(1, 3));
        calm.on_send(&asks(3, 3));
        assert!(!calm.is_first_contested());
        calm.on_send(&asks(3, 2));
        assert!(calm.is_first_contested(), "its disk was slow");
    }
}
