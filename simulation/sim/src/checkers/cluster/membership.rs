//! Checks the rules of membership changes (paper §6; behaviours C1–C4): changes happen one at a
//! time, each through a joint configuration, and every member uses the newest configuration in its
//! log, committed or not.
//!
//! The committed log alone shows that the majorities of consecutive configurations intersect:
//! C-old, C-old,new with exactly the same old voters, C-new with exactly the same new ones.

use std::collections::BTreeMap;

use tenure_raft::{
    Configuration, Entry, EntryId, Envelope, Event, Index, Message, Node, NodeId, Payload,
    RoleKind, Snapshot, Voters,
};
use tenure_replica::PeerMessage;
use tenure_sim_cluster::CheckpointTask;
use tenure_sim_cluster::history::History;

use crate::checkers::checker::{Checker, Moment};
use crate::checkers::judge::Judge;
use crate::checkers::violation::CheckResult;
use crate::observation::{Activity, MemberView, Observation};
use crate::rule::Rule;
use crate::workload::Content;

/// Checks the rules of membership changes: they happen one at a time through a joint configuration,
/// quorums intersect, and each member uses the newest configuration in its log.
#[derive(Clone, Default, Debug)]
pub(crate) struct Membership {
    /// For each member, the last configuration that was verified against its log.
    in_force: BTreeMap<NodeId, Configuration>,
}

impl Checker for Membership {
    #[inline]
    fn observe(&mut self, moment: &Moment<'_>, observation: &Observation<'_>) -> CheckResult {
        let judge = moment.judge;
        let history = moment.history;
        match observation {
            Observation::Sent { message: PeerMessage::Raft(envelope), .. } => check_in_time(
                judge,
                envelope,
                history.leaders.first_of(envelope.term),
                history.committed.last_index(),
            ),
            Observation::Workload(Activity::Committed {
                entry,
                content: Content::Configuration(next),
                ..
            }) => {
                // Through the service, a removed member never comes back under its id.
                check_committed(
                    judge,
                    &history.configurations,
                    *entry,
                    next,
                    moment.plan.cluster.faults.ask_any_member,
                )
            }
            Observation::Started { member, .. } => {
                self.in_force.remove(&member.id());
                check_snapshot(judge, history, member.id(), member.node().log().snapshot())
            }
            Observation::Raft { member, event: Event::SnapshotInstalled { .. } } => {
                check_snapshot(judge, history, member.id(), member.node().log().snapshot())
            }
            Observation::CheckpointJobBegun {
                member, job: CheckpointTask::Take(snapshot), ..
            } => check_snapshot(judge, history, member.id(), snapshot),
            Observation::Settled { member, .. } => self.on_settled(judge, history, member),
            Observation::Workload(Activity::AtRest { members }) => {
                check_leader(judge, history, members)
            }
            _ => Ok(()),
        }
    }
}

impl Membership {
    fn on_settled(
        &mut self,
        judge: &Judge,
        history: &History,
        member: &MemberView<'_>,
    ) -> CheckResult {
        let is_checked = self.in_force.get(&member.id()) == Some(member.in_force);
        if !is_checked && check_in_force(judge, history, member.node(), member.in_force)? {
            self.in_force.insert(member.id(), member.in_force.clone());
        }
        check_stepped_down(judge, member.node())
    }
}

/// Checks that a leader sends a new joint configuration only after an entry of its own term is
/// committed (Ongaro, raft-dev, 10 July 2015, "bug in single-server membership changes"; behaviour
/// C1). `first_of_term` is the index of the leader's first entry.
///
/// Completing a change whose joint configuration is committed does not count as beginning a change.
fn check_in_time(
    judge: &Judge,
    envelope: &Envelope,
    first_of_term: Option<Index>,
    committed: Index,
) -> CheckResult {
    let Message::AppendEntries { slice, .. } = &envelope.message else { return Ok(()) };
    if first_of_term.is_some_and(|first| first <= committed) {
        return Ok(());
    }
    let begins = |entry: &&Entry| {
        let Payload::Configuration(configuration) = &entry.payload else { return false };
        configuration.is_joint() && entry.id.term == envelope.term
    };
    let early = slice.entries().iter().find(begins);
    judge.require(Rule::OneChangeAtATime, early.is_none(), || {
        let id = early.map(|entry| entry.id).unwrap_or_default();
        format!("{} begins a change at {id}, and no entry of its term is committed", envelope.from)
    })
}

/// Checks that the newly committed configuration `next` may follow the earlier configurations in
/// `history`.
fn check_committed(
    judge: &Judge,
    history: &[(Index, Configuration)],
    id: EntryId,
    next: &Configuration,
    are_ids_used_once: bool,
) -> CheckResult {
    let (_, newest) = history.last().expect("there is a first one");
    let follows = match (&newest.old_voters, &next.old_voters) {
        // A change begins, from the current voters.
        (None, Some(old_voters)) => *old_voters == newest.voters,
        // Only learners are added or removed, or a change is completed with the voters of its joint
        // configuration.
        (None | Some(_), None) => next.voters == newest.voters,
        (Some(_), Some(_)) => false,
    };
    judge.require(Rule::OneChangeAtATime, follows, || {
        format!("{newest} is followed by {next} at {id}")
    })?;
    let meets = next.halves().all(quorums_meet);
    judge.require(Rule::QuorumsIntersect, meets, || {
        format!("two quorums of {next} at {id} can decide apart")
    })?;
    if !are_ids_used_once {
        return Ok(());
    }
    let was_member =
        |id: NodeId| history.iter().any(|(_, configuration)| configuration.is_member(id));
    let is_back = |id: NodeId| !newest.is_member(id) && was_member(id);
    let back = next.members().find(|&id| is_back(id));
    judge.require(Rule::MemberIdUnique, back.is_none(), || {
        format!("{back:?} has been a member before, and is one again at {id}")
    })
}

/// Whether any two election quorums intersect, and every election quorum intersects every commit
/// quorum (behaviour Q5).
fn quorums_meet(voters: &Voters) -> bool {
    let all: u64 = voters.iter().map(|(_, votes)| u64::from(votes)).sum();
    let apart = |one: u64, other: u64| one + other <= all;
    voters.quorums().is_none_or(|quorums| {
        !apart(quorums.election_votes, quorums.election_votes)
            && !apart(quorums.election_votes, quorums.commit_votes)
    })
}

/// Checks that a snapshot contains the configuration that was in force at its last entry.
fn check_snapshot(
    judge: &Judge,
    history: &History,
    member: NodeId,
    snapshot: &Snapshot,
) -> CheckResult {
    let at = snapshot.last_included.index;
    let Some((since, then)) = history.configurations.iter().rfind(|(index, _)| *index <= at) else {
        return Ok(());
    };
    // The first configuration is not an entry: a member that joins later knows no members until it
    // receives a configuration.
    let has_not_heard = *since == Index(0) && snapshot.configuration.voters.is_empty();
    judge.require(
        Rule::SnapshotConfiguration,
        has_not_heard || *then == snapshot.configuration,
        || format!("{member} has a snapshot at {at} with {}, not {then}", snapshot.configuration),
    )
}

/// Checks that `configuration`, which the node uses, is the newest configuration in its log.
///
/// Returns whether the check was possible: an entry that a leader has just created is missing from
/// `history` until it is sent or written.
fn check_in_force(
    judge: &Judge,
    history: &History,
    node: &Node,
    configuration: &Configuration,
) -> CheckResult<bool> {
    let log = node.log();
    let mut expected = &log.snapshot().configuration;
    for index in (log.snapshot().last_included.index.0 + 1..=log.last_index().0).rev().map(Index) {
        let term = log.term_at(index).unwrap_or_default();
        match history.payload_of(EntryId::new(index, term)) {
            None => return Ok(false),
            Some(Payload::Empty | Payload::Command(_)) => {}
            Some(Payload::Configuration(found)) => {
                expected = found;
                break;
            }
        }
    }
    judge.require(Rule::NewestConfigurationInForce, configuration == expected, || {
        format!("{} uses {configuration}, and in its log is {expected}", node.id())
    })?;
    Ok(true)
}

/// Checks that a leader steps down as soon as it has committed a configuration in which it is not a
/// voter (paper §6).
fn check_stepped_down(judge: &Judge, node: &Node) -> CheckResult {
    let log = node.log();
    let configuration = node.configuration();
    let is_done = node.role() == RoleKind::Leader
        && !configuration.is_joint()
        && log.configuration_index() <= log.commit_index();
    if !is_done {
        return Ok(());
    }
    judge.require(Rule::LeaderIsVoter, configuration.is_voter(node.id()), || {
        format!("{} has committed {configuration}, and still leads", node.id())
    })
}

/// Checks that the leader at the end of a run is a voter in the committed configuration (paper §6,
/// behaviour C4).
fn check_leader(judge: &Judge, history: &History, members: &[MemberView<'_>]) -> CheckResult {
    let leaders =
        members.iter().map(MemberView::node).filter(|node| node.role() == RoleKind::Leader);
    let Some(leader) = leaders.max_by_key(|node| node.current_term()) else { return Ok(()) };
    let configuration = history.configuration();
    judge.require(Rule::LeaderIsVoter, configuration.is_voter(leader.id()), || {
        format!("at rest {} leads {configuration}, and has no vote", leader.id())
    })
}

#[cfg(test)]
mod tests {
    use tenure_raft::{ClusterTime, LogSlice, Term};

    use super::*;

    fn voters(ids: &[u64]) -> Voters {
        Voters::from_ids(ids.iter().filter_map(|&id| NodeId::new(id)))
    }

    fn joint(new: &[u64], old: &[u64]) -> Configuration {
        Configuration { old_voters: Some(voters(old)), ..plain(new) }
    }

    fn plain(ids: &[u64]) -> Configuration {
        Configuration { voters: voters(ids), ..Configuration::default() }
    }

    fn committed(configurations: &[Configuration]) -> CheckResult {
        let mut history = vec![(Index(0), plain(&[1, 2, 3]))];
        configurations.iter().zip(1..).try_for_each(|(configuration, index)| {
            check_committed(
                &Judge::default(),
                &history,
                EntryId::new(Index(index), Term(1)),
                configuration,
                true,
            )?;
            history.push((Index(index), configuration.clone()));
            Ok(())
        })
    }

    #[test]
    fn a_change_without_its_joint_configuration_is_detected() {
        committed(&[joint(&[1, 4], &[1, 2, 3]), plain(&[1, 4]), joint(&[4], &[1, 4]), plain(&[4])])
            .unwrap();
        for wrong in [
            vec![plain(&[1, 4])],
            vec![joint(&[1, 4], &[1, 2])],
            vec![joint(&[1, 4], &[1, 2, 3]), plain(&[1, 2, 3])],
            vec![joint(&[1, 4], &[1, 2, 3]), joint(&[4], &[1, 4])],
        ] {
            assert_eq!(committed(&wrong).unwrap_err().checker, Rule::OneChangeAtATime.name());
        }
        let back = [joint(&[1], &[1, 2, 3]), plain(&[1]), joint(&[1, 2], &[1])];
        assert_eq!(committed(&back).unwrap_err().checker, Rule::MemberIdUnique.name());
    }

    #[test]
    fn change_begun_before_the_leader_commits_in_its_term_is_detected() {
        let [leader, follower] = [1, 2].map(|id| NodeId::new(id).unwrap());
        let sent = |configuration: Configuration, committed: u64| {
            let id = EntryId::new(Index(7), Term(3));
            let entry = Entry {
                id,
                time: ClusterTime(0),
                payload: Payload::Configuration(Box::new(configuration)),
            };
            let slice = LogSlice::parse(EntryId::new(Index(6), Term(3)), vec![entry]).unwrap();
            let message = Message::AppendEntries { slice, leader_commit: Index(committed) };
            let envelope = Envelope { from: leader, to: follower, term: Term(3), message };
            check_in_time(&Judge::default(), &envelope, Some(Index(5)), Index(committed))
        };
        sent(joint(&[1], &[1, 2]), 5).unwrap();
        assert_eq!(
            sent(joint(&[1], &[1, 2]), 4).unwrap_err().checker,
            Rule::OneChangeAtATime.name()
        );
        sent(plain(&[1]), 4).unwrap();
    }
}
