//! Checks that the responses to requests for membership changes are true. A change that is reported
//! as done was made, and the reason for a refusal held at some time since the request. "Certainly
//! not made" is reported only if the request was never forwarded. A request from one incarnation of
//! a member is not completed by the reply to a request from another incarnation.

use std::collections::BTreeMap;

use tenure_kv::KvReplica;
use tenure_raft::{Configuration, Event, Index, Learner, NodeId, RoleKind};
use tenure_replica::{
    ChangeApplied, ChangeFailure, ChangeMembers, ChangeRefusal, MemberChange, MemberInfo, Options,
    PeerMessage, RequestId,
};
use tenure_sim_cluster::history::History;

use super::addresses::were_taken;
use super::change_provenance::waiting;
use crate::checkers::checker::{Checker, Moment};
use crate::checkers::judge::Judge;
use crate::checkers::violation::CheckResult;
use crate::observation::{MemberView, Observation};
use crate::rule::Rule;

/// The outcome of a membership change, as a member reports it to the operator.
type Outcome = Result<ChangeApplied, ChangeFailure>;

/// A pending request for a membership change, at the member that received it from an operator.
#[derive(Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
struct Asked {
    change: MemberChange,
    force: bool,
    /// Whether the request was forwarded to another member.
    is_sent: bool,
    /// Whether the member can know a leader's decision on this request. It can if a reply addressed
    /// to its current process has arrived, or if it has itself been the leader since the request.
    has_response: bool,
    /// Whether the committed configuration already had the requested result at the time of the
    /// request.
    is_stale_noop: bool,
    /// The commit index at the time of the request.
    committed: Index,
}

/// Tracks the pending requests for membership changes, and checks their responses.
#[derive(Clone, Default, Debug)]
pub(crate) struct ChangeResponses {
    asked: BTreeMap<(NodeId, RequestId), Asked>,
}

impl Checker for ChangeResponses {
    #[inline]
    fn observe(&mut self, moment: &Moment<'_>, observation: &Observation<'_>) -> CheckResult {
        let judge = moment.judge;
        match observation {
            Observation::ChangeAsked { member, request, change, force } => {
                let asked = Asked::new(moment.history, member, change, *force);
                self.asked.insert((member.id(), *request), asked);
            }
            Observation::Sent { member, message: PeerMessage::ChangeMembers(message), .. } => {
                if let Some(asked) = self.asked.get_mut(&(member.id(), message.number)) {
                    return asked.on_sent(judge, message);
                }
            }
            Observation::Arrived {
                member,
                message: PeerMessage::MembersChanged(changed),
                is_heard: true,
                ..
            } => {
                let asked = self.asked.get_mut(&(member.id(), changed.number));
                if let Some(asked) = asked
                    && changed.incarnation == member.replica.identity().incarnation
                {
                    asked.has_response = true;
                }
            }
            Observation::Raft { member, event: Event::BecameLeader { .. } } => {
                let its = self.asked.iter_mut().filter(|((id, _), _)| *id == member.id());
                its.for_each(|(_, asked)| asked.has_response = true);
            }
            Observation::Started { member, .. } => {
                self.asked.retain(|(id, _), _| *id != member.id());
            }
            Observation::ChangeCompleted { member, request, outcome, .. } => {
                if let Some(asked) = self.asked.remove(&(member.id(), *request)) {
                    asked.check_outcome(judge, member.id(), outcome)?;
                    return check_true(moment, member, &asked, outcome);
                }
            }
            _ => {}
        }
        Ok(())
    }
}

impl Asked {
    fn new(
        history: &History,
        member: &MemberView<'_>,
        change: &MemberChange,
        force: bool,
    ) -> Asked {
        let is_stale_noop = is_noop(change, history.configuration(), |id| history.was_member(id));
        Asked {
            change: change.clone(),
            force,
            is_sent: false,
            has_response: member.node().role() == RoleKind::Leader,
            is_stale_noop,
            committed: history.committed.last_index(),
        }
    }

    /// Records that the request is forwarded to a leader, and checks that it is forwarded
    /// unchanged.
    fn on_sent(&mut self, judge: &Judge, message: &ChangeMembers) -> CheckResult {
        self.is_sent = true;
        judge.require(
            Rule::ChangeForwardedVerbatim,
            message.change == self.change && message.force == self.force,
            || format!("{self:?} is passed on as {message:?}"),
        )
    }

    /// Checks that the member `id` can know the outcome that it reports. For example, a success
    /// needs a leader's decision, and a forwarded request cannot be reported as certainly not
    /// executed.
    fn check_outcome(&self, judge: &Judge, id: NodeId, outcome: &Outcome) -> CheckResult {
        // A member may refuse a request that it has not forwarded, based on its own state.
        let is_explained = match outcome {
            Ok(_) => self.has_response,
            Err(ChangeFailure::Refused(_)) => self.has_response || !self.is_sent,
            Err(ChangeFailure::Failed(_)) => true,
            Err(_) => false,
        };
        judge.require(Rule::NoCrossIncarnationReply, is_explained, || {
            format!(
                "{id} says what became of {:?}, and no leader has told it: {outcome:?}",
                self.change
            )
        })?;
        if self.is_stale_noop {
            judge.require(Rule::NoStaleChange, outcome.is_err(), || {
                format!("{id} says that it has done what was done long ago")
            })?;
        }
        let is_certain = match outcome {
            Err(ChangeFailure::Failed(failure)) => failure.is_certainly_not_executed(),
            Ok(_) | Err(_) => false,
        };
        if !is_certain {
            return Ok(());
        }
        judge.require(Rule::DefiniteFailureIsDefinite, !self.is_sent, || {
            let change = &self.change;
            format!(
                "{id} has asked for {change:?} and says that it is certainly not made: {outcome:?}"
            )
        })
    }
}

/// Whether the configuration `current` already has the result of `change`. A voter that is only in
/// the old half of a joint configuration is about to lose its vote, and can be promoted again.
fn is_noop(
    change: &MemberChange,
    current: &Configuration,
    was_member: impl Fn(NodeId) -> bool,
) -> bool {
    match change {
        MemberChange::Remove { id } => was_member(*id) && !current.is_member(*id),
        MemberChange::Promote { id, .. } => current.voters.contains(*id),
        MemberChange::Add { .. }
        | MemberChange::Update { .. }
        | MemberChange::SetPriority { .. }
        | MemberChange::Publish { .. } => false,
    }
}

/// Checks that a membership change reported as done was in force, or that the reason given for its
/// refusal was true, at some time since the request.
fn check_true(
    moment: &Moment<'_>,
    member: &MemberView<'_>,
    asked: &Asked,
    outcome: &Outcome,
) -> CheckResult {
    let judge = moment.judge;
    let Asked { change, force, committed, .. } = asked;
    let past = &moment.history.configurations;
    match outcome {
        Ok(_) => {
            let applied = Index(member.replica.store().applied_index());
            check_done(judge, past, member.id(), *committed, applied, &holds(change))
        }
        Err(ChangeFailure::Refused(ChangeRefusal::PeerUrlExists)) if is_taken(past, change) => {
            judge.pass(Rule::RefusalIsTrue);
            Ok(())
        }
        Err(ChangeFailure::Refused(why)) => check_refusal(
            judge,
            past,
            *committed,
            &moment.plan.cluster.replica,
            change,
            *force,
            why,
        ),
        Err(_) => Ok(()),
    }
}

/// Whether another member has, or once had, a peer URL that `change` assigns.
fn is_taken(past: &[(Index, Configuration)], change: &MemberChange) -> bool {
    match change {
        MemberChange::Add { id, peer_urls, .. } | MemberChange::Update { id, peer_urls } => {
            were_taken(past, peer_urls, *id)
        }
        MemberChange::Remove { .. }
        | MemberChange::Promote { .. }
        | MemberChange::SetPriority { .. }
        | MemberChange::Publish { .. } => false,
    }
}

/// Returns a predicate that tests whether a configuration has the result of `change`.
fn holds(change: &MemberChange) -> impl Fn(&Configuration) -> bool + '_ {
    move |configuration| match change {
        MemberChange::Add { id, .. } => configuration.is_member(*id),
        MemberChange::Remove { id } => !configuration.is_member(*id),
        MemberChange::Promote { id, replaces, .. } => {
            configuration.is_voter(*id) && replaces.is_none_or(|old| !configuration.is_member(old))
        }
        MemberChange::Update { id, peer_urls } => {
            MemberInfo::from_configuration(configuration, *id).peer_urls == *peer_urls
        }
        MemberChange::SetPriority { id, priority } => {
            MemberInfo::from_configuration(configuration, *id).election_priority == *priority
        }
        // Operators never request this change.
        MemberChange::Publish { .. } => false,
    }
}

/// Checks a change that is reported as done: `holds` must be true of a configuration that was in
/// force between the indexes `asked` and `applied`.
///
/// `asked` is the commit index at the time of the request, `applied` is the applied index of the
/// responding member, and `past` lists all committed configurations.
fn check_done(
    judge: &Judge,
    past: &[(Index, Configuration)],
    member: NodeId,
    asked: Index,
    applied: Index,
    holds: &dyn Fn(&Configuration) -> bool,
) -> CheckResult {
    let in_force_then = past.iter().rposition(|(index, _)| *index <= asked).unwrap_or(0);
    let mut since = past[in_force_then..].iter().take_while(|(index, _)| *index <= applied);
    let was_so = since.any(|(_, configuration)| holds(configuration));
    judge.require(Rule::DoneChangeWasMade, was_so, || {
        let newest =
            past.last().map(|(_, configuration)| configuration.to_string()).unwrap_or_default();
        format!(
            "{member} says that a change is done, and since it was asked for it was not: {newest}"
        )
    })
}

/// Checks that the reason for refusing a membership change was true at some time since the request.
/// `past` lists all committed configurations, and `asked` is the commit index at the time of the
/// request.
fn check_refusal(
    judge: &Judge,
    past: &[(Index, Configuration)],
    asked: Index,
    options: &Options,
    change: &MemberChange,
    force: bool,
    refusal: &ChangeRefusal,
) -> CheckResult {
    let in_force_then = past.iter().rposition(|(index, _)| *index <= asked).unwrap_or(0);
    let was = |holds: &dyn Fn(&Configuration) -> bool| {
        past[in_force_then..].iter().any(|(_, then)| holds(then))
    };
    let is_true = match (refusal, change) {
        (ChangeRefusal::MemberNotFound, MemberChange::Add { id, .. }) => {
            past.iter().any(|(_, then)| then.is_member(*id)) && was(&|then| !then.is_member(*id))
        }
        (ChangeRefusal::MemberNotFound, MemberChange::Promote { id, replaces, .. }) => {
            was(&|then| !then.is_member(*id) || replaces.is_some_and(|old| !then.is_voter(old)))
        }
        (
            ChangeRefusal::MemberNotFound,
            MemberChange::Remove { id }
            | MemberChange::Update { id, .. }
            | MemberChange::SetPriority { id, .. }
            | MemberChange::Publish { id, .. },
        ) => was(&|then| !then.is_member(*id)),
        (ChangeRefusal::NotALearner, MemberChange::Promote { id, .. }) => {
            was(&|then| then.is_voter(*id))
        }
        (ChangeRefusal::NotCaughtUp, MemberChange::Promote { id, .. }) => {
            was(&|then| then.learners.contains_key(id))
        }
        (ChangeRefusal::TooManyLearners, MemberChange::Add { learner: Learner::Waits, .. }) => {
            was(&|then| waiting(then) >= options.max_learners)
        }
        (ChangeRefusal::TooManyReadReplicas, MemberChange::Add { learner: Learner::Stays, .. }) => {
            let is_replica = |learner: &&Learner| **learner == Learner::Stays;
            was(&|then| {
                then.learners.values().filter(is_replica).count() >= options.max_read_replicas
            })
        }
        (ChangeRefusal::ReadReplica, MemberChange::Promote { id, .. }) => {
            was(&|then| then.is_read_replica(*id))
        }
        (ChangeRefusal::NoVoters, MemberChange::Remove { id }) => {
            was(&|then| then.voters.iter().all(|(voter, _)| voter == *id))
        }
        (&ChangeRefusal::WouldLoseQuorum { needed, of, reachable }, _) => {
            !force && reachable < needed && needed <= of
        }
        // The caller has already accepted a justified `PeerUrlExists`. `Unsafe` is never justified:
        // configured quorums must still intersect, whatever members are added or removed.
        _ => false,
    };
    judge.require(Rule::RefusalIsTrue, is_true, || {
        format!("{change:?} is refused: {refusal}, which was not so since")
    })
}

#[cfg(test)]
mod tests {
    use tenure_raft::Voters;

    use super::*;

    fn node(id: u64) -> NodeId {
        NodeId::new(id).unwrap()
    }

    fn with_voters(ids: &[u64]) -> Configuration {
        Configuration {
            voters: Voters::from_ids(ids.iter().map(|&id| node(id))),
            ..Configuration::default()
        }
    }

    #[test]
    fn acknowledged_change_that_was_not_applied_is_detected() {
        let past = [(Index(0), with_voters(&[1, 2, 3])), (Index(5), with_voters(&[1, 2]))];
        let done = |asked, applied, gone: u64| {
            let is_gone = |then: &Configuration| !then.is_member(node(gone));
            check_done(&Judge::default(), &past, node(1), Index(asked), Index(applied), &is_gone)
        };
        done(3, 9, 3).unwrap();
        done(9, 9, 3).unwrap();
        assert_eq!(done(3, 4, 3).unwrap_err().checker, Rule::DoneChangeWasMade.name());
        assert_eq!(done(3, 9, 1).unwrap_err().checker, Rule::DoneChangeWasMade.name());
    }

    /// A voter that is only in the old half of a joint configuration is about to lose its vote, so
    /// promoting it is not a no-op.
    #[test]
    fn a_member_that_is_about_to_lose_its_vote_can_be_promoted() {
        let promote = MemberChange::Promote { id: node(2), votes: None, replaces: None };
        let joint = Configuration {
            old_voters: Some(Voters::from_ids([node(1), node(2)])),
            ..with_voters(&[1])
        };
        assert!(!is_noop(&promote, &joint, |_| true));
        assert!(is_noop(&promote, &with_voters(&[1, 2]), |_| true));
    }

    #[test]
    fn a_refusal_without_a_reason_is_detected() {
        let past = [(Index(0), with_voters(&[1])), (Index(5), with_voters(&[1, 2]))];
        let assess_since = |asked, id, refusal| {
            let change = MemberChange::Remove { id: node(id) };
            check_refusal(
                &Judge::default(),
                &past,
                Index(asked),
                &Options::default(),
                &change,
                false,
                &refusal,
            )
        };
        let checker = |id, refusal| assess_since(5, id, refusal);
        checker(3, ChangeRefusal::MemberNotFound).unwrap();
        assess_since(4, 2, ChangeRefusal::MemberNotFound).unwrap();
        assert_eq!(
            checker(2, ChangeRefusal::MemberNotFound).unwrap_err().checker,
            Rule::RefusalIsTrue.name()
        );
        assert_eq!(
            checker(2, ChangeRefusal::NoVoters).unwrap_err().checker,
            Rule::RefusalIsTrue.name()
        );
        let lost = ChangeRefusal::WouldLoseQuorum { needed: 1, of: 1, reachable: 1 };
        assert_eq!(checker(2, lost).unwrap_err().checker, Rule::RefusalIsTrue.name());
    }
}
