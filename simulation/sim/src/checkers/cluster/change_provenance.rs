//! Checks that every membership change was requested. The exceptions are the automatic promotion of
//! learners that have caught up (thesis §4.2.1), and the information that members publish about
//! themselves. A leader does not carry out a request that it received in another term. Unless a
//! change is forced, the reachable members form a quorum after it.
//!
//! The checker computes the expected result of each request independently of the code under test.

use std::collections::BTreeMap;

use tenure_raft::{Configuration, Event, Index, Learner, NodeId, RoleKind, Term, Voters};
use tenure_replica::{MemberChange, MemberInfo, PeerMessage, RequestId};
use tenure_sim_cluster::quorum::can_decide;

use crate::checkers::checker::{Checker, Moment};
use crate::checkers::judge::Judge;
use crate::checkers::violation::CheckResult;
use crate::observation::{MemberView, Observation};
use crate::rule::Rule;

/// An operator's request for a membership change.
#[derive(Clone, Debug)]
enum Wanted {
    /// A single change, requested through the service as a client would request it.
    Change(MemberChange),
    /// A complete target configuration, proposed directly to the leader's Raft core.
    Exactly(Configuration),
}

/// A membership change that a leader has just begun: the configurations before and after its first
/// entry.
struct Begun<'a> {
    leader: NodeId,
    term: Term,
    before: &'a Configuration,
    next: &'a Configuration,
}

/// Checks that each membership change which a leader begins was requested or is automatic, that it
/// leaves a reachable quorum unless it is forced, and that promoted learners have caught up.
#[derive(Clone, Default, Debug)]
pub(crate) struct ChangeProvenance {
    /// The membership changes that were requested from the leader of each term, each with its
    /// `force` flag.
    in_term: BTreeMap<Term, Vec<(Wanted, bool)>>,
    /// The requests for membership changes that members have received and not responded to yet,
    /// each with its `force` flag. If such a member becomes the leader, it makes these changes
    /// itself.
    pending: BTreeMap<(NodeId, RequestId), (MemberChange, bool)>,
    /// Each advance of the cluster's commit index: the time in microseconds, and the new index.
    committed: Vec<(u64, Index)>,
    /// The time at which each member last accepted a message from each peer, by receiver and
    /// sender.
    heard_us: BTreeMap<(NodeId, NodeId), u64>,
    /// The time at which each member last finished handling its input.
    settled_us: BTreeMap<NodeId, u64>,
    /// The `MemberInfo`, such as the name, that each member proposes for itself at every start. It
    /// changes with the member's release, and a proposal may arrive after the next start.
    said: BTreeMap<NodeId, Vec<MemberInfo>>,
}

impl Checker for ChangeProvenance {
    #[inline]
    fn observe(&mut self, moment: &Moment<'_>, observation: &Observation<'_>) -> CheckResult {
        match observation {
            Observation::Arrived { member, from, message, is_heard: true } => {
                self.heard_us.insert((member.id(), *from), moment.at_us);
                if let PeerMessage::ChangeMembers(asked) = message {
                    self.on_asked_member(member, &asked.change, asked.force);
                }
            }
            Observation::Settled { member, .. } => {
                self.settled_us.insert(member.id(), moment.at_us);
            }
            Observation::ChangeAsked { member, request, change, force } => {
                self.pending.insert((member.id(), *request), ((*change).clone(), *force));
                self.on_asked_member(member, change, *force);
            }
            Observation::ChangeCompleted { member, request, .. } => {
                self.pending.remove(&(member.id(), *request));
            }
            Observation::MembersProposed { target, force, result: Ok(id), .. } => {
                self.on_asked(id.term, Wanted::Exactly((*target).clone()), *force);
            }
            Observation::Started { member, .. } => {
                let id = member.id();
                self.pending.retain(|(asked, _), _| *asked != id);
                self.heard_us.retain(|(hearer, _), _| *hearer != id);
                self.said.entry(id).or_default().extend(member.replica.own_info().cloned());
            }
            Observation::Raft { member, event } => return self.on_event(moment, member, event),
            _ => {}
        }
        Ok(())
    }
}

impl ChangeProvenance {
    /// Records that the leader of `term` has received a request for a membership change.
    fn on_asked(&mut self, term: Term, wanted: Wanted, force: bool) {
        self.in_term.entry(term).or_default().push((wanted, force));
    }

    /// Records a request for a membership change that `member` has received, if that member is the
    /// leader.
    fn on_asked_member(&mut self, member: &MemberView<'_>, change: &MemberChange, force: bool) {
        if member.node().role() == RoleKind::Leader {
            self.on_asked(member.node().current_term(), Wanted::Change(change.clone()), force);
        }
    }

    fn asked_in(&self, term: Term) -> &[(Wanted, bool)] {
        self.in_term.get(&term).map_or(&[], Vec::as_slice)
    }

    /// The cluster's commit index at the time `at_us`.
    fn committed_at(&self, at_us: u64) -> Index {
        let later = self.committed.partition_point(|&(us, _)| us <= at_us);
        later.checked_sub(1).map_or(Index(0), |last| self.committed[last].1)
    }

    fn on_event(
        &mut self,
        moment: &Moment<'_>,
        member: &MemberView<'_>,
        event: &Event,
    ) -> CheckResult {
        let node = member.node();
        let id = member.id();
        match event {
            Event::BecameLeader { term, .. } => {
                let pending = self.pending.range((id, RequestId(0))..=(id, RequestId(u64::MAX)));
                let pending: Vec<_> = pending.map(|(_, asked)| asked.clone()).collect();
                for (change, force) in pending {
                    self.on_asked(*term, Wanted::Change(change), force);
                }
            }
            Event::CommitAdvanced { commit } if moment.history.committed.is_news(*commit) => {
                self.committed.push((moment.at_us, commit.index));
            }
            Event::ConfigurationChanged { configuration } if node.role() == RoleKind::Leader => {
                let log = node.log();
                let is_own = log.term_at(log.configuration_index()) == Some(node.current_term());
                if is_own && **configuration == *node.configuration() {
                    return self.on_begun(moment, member);
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Checks a configuration that a leader has just created and started to use.
    fn on_begun(&self, moment: &Moment<'_>, member: &MemberView<'_>) -> CheckResult {
        let judge = moment.judge;
        let node = member.node();
        let history = moment.history;
        let log = node.log();
        let before = log.configuration_at(log.configuration_index().previous());
        let next = node.configuration();
        if before.is_joint() {
            // This entry completes a change, which was checked when it began.
            return Ok(());
        }
        // The window is longer than an election timeout because a clock may be 5% slow.
        let timeout_us = moment.plan.cluster.replica.raft.election_timeout_us;
        let recent_us = timeout_us + timeout_us / 10;
        // With batching, the leader may have decided at any time since its previous batch of input.
        let decided_us = if moment.plan.cluster.max_batching_us == 0 {
            moment.at_us
        } else {
            self.settled_us.get(&node.id()).copied().unwrap_or(0)
        };
        let responds = |id: NodeId| {
            let heard_us = self.heard_us.get(&(node.id(), id));
            heard_us.is_some_and(|heard_us| heard_us + recent_us >= decided_us)
        };
        let begun = Begun { leader: node.id(), term: node.current_term(), before, next };
        self.check_begun(judge, moment.plan.cluster.replica.max_learners, &begun, responds)?;
        // The last round of catching up took at most one election timeout, and no more time has
        // passed since.
        self.check_caught_up(judge, &begun, decided_us, 2 * recent_us, |id, index| {
            let entry = history.committed.id_at(index);
            let is_in_log = index <= log.start().index || log.matches(entry);
            if id == node.id() { is_in_log } else { history.disks.log_of(id).holds(entry) }
        })
    }

    /// Checks that a change which a leader begins was requested, and that it leaves a reachable
    /// quorum unless it is forced. `responds` returns whether a member has recently responded to
    /// the leader.
    fn check_begun(
        &self,
        judge: &Judge,
        max_learners: usize,
        begun: &Begun<'_>,
        responds: impl Fn(NodeId) -> bool,
    ) -> CheckResult {
        let &Begun { leader, term, before, next } = begun;
        let by_itself = promotes(before, next) || self.publishes(before, next);
        let asked = self.asked_in(term).iter();
        let is_full = waiting(before) >= max_learners;
        let fits = |wanted: &Wanted| {
            wanted.makes(before, next) && !(is_full && wanted.adds_one_that_waits())
        };
        let mut fitting = asked.filter(|(wanted, _)| fits(wanted)).peekable();
        judge.require(Rule::ChangeWasRequested, by_itself || fitting.peek().is_some(), || {
            format!(
                "{leader} makes {next} of {before}, which nobody has asked it for in term {term}"
            )
        })?;
        // Information about a member does not affect the quorums.
        if fitting.any(|(_, force)| *force) || before.has_same_members(next) {
            return Ok(());
        }
        let target = Configuration { old_voters: None, ..next.clone() };
        let is_reachable = can_decide(&target, |id| id == leader || responds(id));
        judge.require(Rule::QuorumStaysReachable, is_reachable, || {
            format!(
                "{leader} goes from {before} to {next} unforced, \
                 and no quorum of that has answered it"
            )
        })
    }

    /// Checks that the new voters of a change that begins at `now_us` have every entry that was
    /// committed at least `lag_us` earlier. `has` returns whether a member holds the committed
    /// entry at an index.
    ///
    /// The rule does not apply if an operator proposed the whole configuration, since such a
    /// request does not wait for learners.
    fn check_caught_up(
        &self,
        judge: &Judge,
        begun: &Begun<'_>,
        now_us: u64,
        lag_us: u64,
        has: impl Fn(NodeId, Index) -> bool,
    ) -> CheckResult {
        let &Begun { leader, term, before, next } = begun;
        let is_chosen = |(wanted, _): &(Wanted, bool)| {
            matches!(wanted, Wanted::Exactly(_)) && wanted.makes(before, next)
        };
        let then = self.committed_at(now_us.saturating_sub(lag_us));
        let voters = next.voters.iter().map(|(id, _)| id);
        let promoted: Vec<NodeId> = voters.filter(|&id| !before.is_voter(id)).collect();
        if promoted.is_empty() || self.asked_in(term).iter().any(is_chosen) {
            return Ok(());
        }
        if !has(leader, then) {
            judge.skip(Rule::NewVoterCaughtUp, "the leader has been deposed");
            return Ok(());
        }
        let behind = promoted.into_iter().find(|&id| !has(id, then));
        judge.require(Rule::NewVoterCaughtUp, behind.is_none(), || {
            format!(
                "{leader} makes {behind:?} a voter by {next}, which lacks {then}, long committed"
            )
        })
    }

    /// Whether `next` differs from `before` only in the information that members publish about
    /// themselves, such as their names. Peer URLs must stay the same, and so must the id of a
    /// member's data directory once it is set.
    fn publishes(&self, before: &Configuration, next: &Configuration) -> bool {
        let known = infos(before);
        let is_told = |(id, info): (&NodeId, &MemberInfo)| {
            let MemberInfo { peer_urls, directory_id, election_priority, .. } = known[id].clone();
            let mut told = self.said.get(id).into_iter().flatten().map(|said| {
                let directory_id = directory_id.or(said.directory_id);
                let peer_urls = peer_urls.clone();
                MemberInfo { peer_urls, directory_id, election_priority, ..said.clone() }
            });
            *info == known[id] || told.any(|told| told == *info)
        };
        before.has_same_members(next) && infos(next).iter().all(is_told)
    }
}

/// The number of learners that wait for an operator to promote them.
pub(crate) fn waiting(configuration: &Configuration) -> usize {
    configuration.learners.values().filter(|learner| **learner == Learner::Waits).count()
}

impl Wanted {
    fn adds_one_that_waits(&self) -> bool {
        matches!(self, Wanted::Change(MemberChange::Add { learner: Learner::Waits, .. }))
    }

    /// Whether carrying out this request on the configuration `before` yields `next`.
    fn makes(&self, before: &Configuration, next: &Configuration) -> bool {
        let mut votes = votes_of(&before.voters);
        let mut learners = before.learners.clone();
        let mut known = infos(before);
        match self {
            Wanted::Exactly(target) => {
                let is_kept = |(id, info): (&NodeId, &MemberInfo)| match known.get(id) {
                    Some(known) => info == known,
                    None => *info == MemberInfo::default(),
                };
                return (&target.voters, &target.learners) == (&next.voters, &next.learners)
                    && infos(next).iter().all(is_kept);
            }
            Wanted::Change(MemberChange::Add { id, learner, peer_urls }) => {
                learners.insert(*id, *learner);
                known.insert(
                    *id,
                    MemberInfo { peer_urls: peer_urls.clone(), ..MemberInfo::default() },
                );
            }
            Wanted::Change(MemberChange::Remove { id }) => {
                votes.remove(id);
                learners.remove(id);
                known.remove(id);
            }
            Wanted::Change(MemberChange::Promote { id, votes: wanted, replaces }) => {
                if learners.remove(id) == Some(Learner::Stays) {
                    return false;
                }
                let inherited = replaces.and_then(|old| {
                    known.remove(&old);
                    votes.remove(&old)
                });
                votes.insert(*id, wanted.or(inherited).unwrap_or(1));
            }
            Wanted::Change(MemberChange::Update { id, peer_urls }) => {
                let Some(info) = known.get_mut(id) else { return false };
                info.peer_urls.clone_from(peer_urls);
            }
            Wanted::Change(MemberChange::SetPriority { id, priority }) => {
                let Some(info) = known.get_mut(id) else { return false };
                info.election_priority = *priority;
            }
            // Every leader publishes the members' information about themselves: no request is
            // needed.
            Wanted::Change(MemberChange::Publish { .. }) => return false,
        }
        (votes, learners, known) == (votes_of(&next.voters), next.learners.clone(), infos(next))
    }
}

fn votes_of(voters: &Voters) -> BTreeMap<NodeId, u32> {
    voters.iter().collect()
}

/// The `MemberInfo` of each member that remains when the change is complete: the new voters and the
/// learners.
fn infos(configuration: &Configuration) -> BTreeMap<NodeId, MemberInfo> {
    let voters = configuration.voters.iter().map(|(id, _)| id);
    let members = voters.chain(configuration.learners.keys().copied());
    members.map(|id| (id, MemberInfo::from_configuration(configuration, id))).collect()
}

/// Whether `next` differs from `before` only by automatic promotions of learners to voters. Each
/// new voter must have the voting weight that was set when it was added.
fn promotes(before: &Configuration, next: &Configuration) -> bool {
    let mut votes = votes_of(&before.voters);
    let mut learners = before.learners.clone();
    for (&id, &learner) in &before.learners {
        if let (Learner::Joins { votes: joins_with }, true) = (learner, next.voters.contains(id)) {
            learners.remove(&id);
            votes.insert(id, joins_with);
        }
    }
    learners != before.learners
        && (votes, learners) == (votes_of(&next.voters), next.learners.clone())
        && infos(before) == infos(next)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(id: u64) -> NodeId {
        NodeId::new(id).unwrap()
    }

    fn configuration(voters: &[(u64, u32)], learners: &[(u64, Learner)]) -> Configuration {
        Configuration {
            voters: Voters::weighted(voters.iter().map(|&(id, votes)| (node(id), votes))),
            old_voters: None,
            learners: learners.iter().map(|&(id, learner)| (node(id), learner)).collect(),
            context: BTreeMap::new(),
        }
    }

    fn provenance(change: MemberChange, force: bool) -> ChangeProvenance {
        let mut provenance = ChangeProvenance::default();
        provenance.on_asked(Term(3), Wanted::Change(change), force);
        provenance
    }

    fn begun<'a>(before: &'a Configuration, next: &'a Configuration) -> Begun<'a> {
        Begun { leader: node(1), term: Term(3), before, next }
    }

    const JOINS: Learner = Learner::Joins { votes: 2 };

    #[test]
    fn unrequested_membership_change_is_detected() {
        let replaced = MemberChange::Promote { id: node(4), votes: None, replaces: Some(node(3)) };
        let before = configuration(&[(1, 1), (2, 1), (3, 2)], &[(4, Learner::Waits)]);
        let checker = |next: &Configuration, term: u64| {
            let begun = Begun { term: Term(term), ..begun(&before, next) };
            provenance(replaced.clone(), false)
                .check_begun(&Judge::default(), 1, &begun, |_| true)
                .map_err(|broken| broken.checker)
        };
        checker(&configuration(&[(1, 1), (2, 1), (4, 2)], &[]), 3).unwrap();
        assert_eq!(
            checker(&configuration(&[(1, 1), (2, 1), (4, 2)], &[]), 4),
            Err(Rule::ChangeWasRequested.name()),
            "asked for in another term"
        );
        assert_eq!(
            checker(&configuration(&[(1, 1), (2, 1), (4, 1)], &[]), 3),
            Err(Rule::ChangeWasRequested.name()),
            "one vote too few"
        );
        assert_eq!(
            checker(&configuration(&[(1, 1), (2, 1), (3, 2), (4, 2)], &[]), 3),
            Err(Rule::ChangeWasRequested.name()),
            "nobody is replaced"
        );
    }

    #[test]
    fn only_joining_learners_may_be_promoted_automatically() {
        let before = configuration(&[(1, 1)], &[(2, JOINS), (3, Learner::Waits)]);
        let checker = |next: Configuration| {
            ChangeProvenance::default().check_begun(
                &Judge::default(),
                1,
                &begun(&before, &next),
                |_| true,
            )
        };
        checker(configuration(&[(1, 1), (2, 2)], &[(3, Learner::Waits)])).unwrap();
        assert_eq!(
            checker(configuration(&[(1, 1), (2, 1)], &[(3, Learner::Waits)])).unwrap_err().checker,
            Rule::ChangeWasRequested.name()
        );
        assert_eq!(
            checker(configuration(&[(1, 1), (3, 1)], &[(2, JOINS)])).unwrap_err().checker,
            Rule::ChangeWasRequested.name()
        );
    }

    #[test]
    fn exceeding_the_learner_limit_is_detected() {
        let one = configuration(&[(1, 1)], &[(2, Learner::Waits)]);
        let two = configuration(&[(1, 1)], &[(2, Learner::Waits), (3, Learner::Waits)]);
        let none = configuration(&[(1, 1)], &[]);
        let add =
            |id| MemberChange::Add { id: node(id), peer_urls: Vec::new(), learner: Learner::Waits };
        provenance(add(2), false)
            .check_begun(&Judge::default(), 1, &begun(&none, &one), |_| true)
            .unwrap();
        let seen = provenance(add(3), false)
            .check_begun(&Judge::default(), 1, &begun(&one, &two), |_| true)
            .unwrap_err();
        assert_eq!(seen.checker, Rule::ChangeWasRequested.name());
    }

    #[test]
    fn change_that_leaves_no_reachable_quorum_is_detected_unless_forced() {
        let before = configuration(&[(1, 1), (2, 1), (3, 1)], &[]);
        let next = configuration(&[(1, 1), (2, 1)], &[]);
        let removal = || MemberChange::Remove { id: node(3) };
        let checker = |force, there: u64| {
            provenance(removal(), force).check_begun(
                &Judge::default(),
                1,
                &begun(&before, &next),
                |id| id == node(there),
            )
        };
        checker(false, 2).unwrap();
        checker(true, 3).unwrap();
        assert_eq!(checker(false, 3).unwrap_err().checker, Rule::QuorumStaysReachable.name());
    }

    #[test]
    fn promotion_of_a_lagging_learner_is_detected() {
        let before = configuration(&[(1, 1)], &[(2, JOINS)]);
        let next = configuration(&[(1, 1), (2, 2)], &[]);
        let committed = vec![(100, Index(5)), (200, Index(9))];
        let mut provenance = ChangeProvenance { committed, ..ChangeProvenance::default() };
        let checker = |provenance: &ChangeProvenance, holds: u64| {
            let has = |id, index| id == node(1) || index <= Index(holds);
            provenance.check_caught_up(&Judge::default(), &begun(&before, &next), 250, 100, has)
        };
        checker(&provenance, 5).unwrap();
        assert_eq!(checker(&provenance, 4).unwrap_err().checker, Rule::NewVoterCaughtUp.name());
        provenance.on_asked(Term(3), Wanted::Exactly(next.clone()), false);
        checker(&provenance, 4).unwrap();
    }

    fn with_info(configuration: &Configuration, id: u64, info: &MemberInfo) -> Configuration {
        let mut context = configuration.context.clone();
        context.insert(node(id), info.encode());
        Configuration { context, ..configuration.clone() }
    }

    #[test]
    fn peer_url_update_not_requested_in_this_term_is_detected() {
        let peer_urls = vec!["http://2.example:1".to_owned()];
        let provenance =
            provenance(MemberChange::Update { id: node(2), peer_urls: peer_urls.clone() }, false);
        let before = configuration(&[(1, 1), (2, 1)], &[]);
        let next = with_info(&before, 2, &MemberInfo { peer_urls, ..MemberInfo::default() });
        let checker = |term| {
            let begun = Begun { term: Term(term), ..begun(&before, &next) };
            provenance.check_begun(&Judge::default(), 1, &begun, |_| true)
        };
        checker(3).unwrap();
        assert_eq!(checker(4).unwrap_err().checker, Rule::ChangeWasRequested.name());
    }

    #[test]
    fn member_info_that_was_not_published_is_detected() {
        let said = MemberInfo { name: "m2".into(), directory_id: Some(7), ..MemberInfo::default() };
        let peer_urls = vec!["http://2.example:1".to_owned()];
        let known = MemberInfo { peer_urls, ..MemberInfo::default() };
        let before = with_info(&configuration(&[(1, 1), (2, 1)], &[]), 2, &known);
        let mut provenance = ChangeProvenance::default();
        provenance.said.insert(node(2), vec![said.clone()]);
        let checker = |info: MemberInfo| {
            let next = with_info(&before, 2, &info);
            provenance
                .check_begun(&Judge::default(), 1, &begun(&before, &next), |_| true)
                .map_err(|broken| broken.checker)
        };
        let told = MemberInfo { peer_urls: known.peer_urls.clone(), ..said.clone() };
        checker(told.clone()).unwrap();
        assert_eq!(
            checker(said),
            Err(Rule::ChangeWasRequested.name()),
            "its address for members is forgotten"
        );
        assert_eq!(
            checker(MemberInfo { name: "m3".into(), ..told }),
            Err(Rule::ChangeWasRequested.name())
        );
    }
}
