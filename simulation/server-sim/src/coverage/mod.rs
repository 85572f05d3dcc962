//! Pairwise coverage: records which features, faults, mistakes and disasters have occurred in the
//! same run, and were judged in it.

use std::collections::BTreeSet;
use std::fmt;

use tenure_verdicts::{Verdict, Verdicts};
use tenure_workload::Rule;

use crate::plan::{BadLinks, Bootstrap, Disaster, Fault, Feature, Mistake, Operation, Plan, Step};

/// A feature, fault or other choice that a seed can draw. A run records the event when it takes
/// effect, not when it is planned.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Event {
    SingleMember,
    Bootstrap(Bootstrap),
    Feature(Feature),
    Mistake(Mistake),
    Disaster(Disaster),
    Declared(Operation),
    BadLinks(BadLinks),
    Fault(Fault),
}

impl Event {
    pub(crate) fn all() -> BTreeSet<Event> {
        let mut all = BTreeSet::from([Event::SingleMember]);
        all.extend(Bootstrap::ALL.iter().copied().map(Event::Bootstrap));
        all.extend(Feature::ALL.iter().copied().map(Event::Feature));
        all.extend(Mistake::ALL.iter().copied().map(Event::Mistake));
        all.extend(Disaster::ALL.iter().copied().map(Event::Disaster));
        all.extend(Operation::ALL.iter().copied().map(Event::Declared));
        all.extend(BadLinks::ALL.iter().copied().map(Event::BadLinks));
        all.extend(Fault::ALL.iter().copied().map(Event::Fault));
        all
    }

    /// Whether a cluster with this number of members can have the event.
    pub(crate) fn fits(self, members: usize) -> bool {
        match self {
            Event::SingleMember => members == 1,
            Event::Bootstrap(bootstrap) => bootstrap.fits(members),
            Event::Feature(feature) => feature.fits(members),
            Event::Mistake(mistake) => mistake.fits(members),
            Event::Disaster(disaster) => disaster.fits(members),
            Event::Declared(operation) => operation.fits(members),
            Event::BadLinks(_) => members > 1,
            Event::Fault(fault) => fault.fits(members),
        }
    }

    pub(crate) fn is_planned_by(self, plan: &Plan) -> bool {
        match self {
            Event::SingleMember => plan.members == 1,
            Event::Bootstrap(bootstrap) => plan.bootstrap == bootstrap,
            Event::Feature(feature) => plan.has(feature),
            Event::Mistake(mistake) => plan.steps.contains(&Step::Mistake(mistake)),
            Event::Disaster(disaster) => plan.steps.contains(&Step::Disaster(disaster)),
            Event::Declared(operation) => plan.steps.contains(&Step::Declared(operation)),
            Event::BadLinks(kind) => plan.steps.contains(&Step::BadLinks(kind)),
            Event::Fault(fault) => plan.faults.contains(&fault),
        }
    }

    /// The rules that judge the event. A run that has not judged all of them has not tested it.
    fn rules(self) -> &'static [Rule] {
        use Rule::{HistoryKept, Linearizability, OneCluster};
        match self {
            Event::SingleMember | Event::Bootstrap(_) | Event::Fault(_) => &[Linearizability],
            Event::Feature(feature) => rules_of(feature),
            Event::Mistake(Mistake::Replace) => &[Linearizability, Rule::AdviceWorks],
            Event::Mistake(Mistake::CopyToSpare) => &[Linearizability, Rule::HealthyMemberRuns],
            Event::Mistake(_) => &[Linearizability, Rule::UnfitMemberStops],
            Event::Disaster(Disaster::MajorityWiped) => &[HistoryKept, Rule::UnfitMemberStops],
            Event::Disaster(Disaster::AllForced) => &[HistoryKept, OneCluster],
            Event::Disaster(Disaster::AllRolledBack) => &[HistoryKept],
            Event::Disaster(Disaster::Split | Disaster::MajorityRolledBack) => {
                &[OneCluster, Rule::ReadMatchesLeader]
            }
            Event::Disaster(_) => &[HistoryKept, Rule::NumbersNeverRepeat],
            Event::Declared(Operation::UpdateWhileDegraded) => &[Rule::QuorumKept],
            Event::Declared(Operation::StaleMembers | Operation::StaleRecovery) => {
                &[Rule::DeclarationNeedsQuorum]
            }
            Event::Declared(_) => &[Rule::DeclarationHolds, Rule::MemberKept],
            Event::BadLinks(_) => &[Rule::NoWorseThanPlainRaft, Rule::RenewedLeaseLives],
        }
    }
}

fn rules_of(feature: Feature) -> &'static [Rule] {
    match feature {
        Feature::Auth | Feature::RootPassword => &[Rule::Permissions],
        Feature::Watches => &[Rule::WatchOrdered, Rule::WatchReliable],
        Feature::Leases => &[Rule::LeaseNotEarly, Rule::LockExclusive, Rule::ExecutedAtMostOnce],
        Feature::ZooKeeper => &[Rule::SessionOrder, Rule::ZxidNeverFalls, Rule::SessionNotEarly],
        Feature::LinearizableZnodeReads => &[Rule::SyncSeesAll],
        Feature::ZooKeeperMove => &[Rule::OneSystemServes, Rule::MoveKeepsTree],
        Feature::GreedyClients => &[Rule::Budgets, Rule::LargeResponses],
        Feature::PatientClients => &[Rule::ReadSeesWrites],
        Feature::LockHolders => &[Rule::OneHolderAfterRecovery],
        Feature::Cache => &[Rule::CacheEqualsState],
        Feature::BusyDisasters => &[Rule::ValidResponses],
        Feature::ReadReplica => &[Rule::ReadReplica],
        Feature::Resizes => &[Rule::Budgets],
        Feature::Placement => &Rule::PLACEMENT,
        Feature::PartialPartitions => &[Rule::AnyPathServes],
        Feature::LateDeclarations => &[Rule::DeclarationHolds],
        Feature::AuditLog => &[Rule::AuditLineIsJson],
        Feature::Tenants => &[Rule::PrefixUsage, Rule::HolderIsFound],
        Feature::DifferingRetention => &[Rule::PointIsStable],
        _ if feature.concerns_backup() => &[Rule::RestorableOrAlert, Rule::RestoreEqualsHistory],
        _ => &[Rule::Linearizability],
    }
}

/// The pairs of events, such as features and faults, that have occurred together in at least one
/// run.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Coverage(BTreeSet<(Event, Event)>);

/// A gap in the test coverage: two features, faults or other choices that have not occurred
/// together in any run.
#[derive(Debug)]
pub struct MissingPair {
    pair: (Event, Event),
    /// The reason why the two features or faults cannot be judged in the same run, if there is
    /// one.
    pub reason: Option<&'static str>,
}

impl Coverage {
    /// Returns the pairs of those `events` of a run whose rules have passed or failed in it.
    pub(crate) fn from_run(events: &BTreeSet<Event>, verdicts: &Verdicts) -> Coverage {
        let is_judged = |rule: &Rule| {
            matches!(verdicts.get(rule.name()), Some(Verdict::Passed | Verdict::Failed))
        };
        let judged = events.iter().filter(|event| event.rules().iter().all(is_judged));
        Coverage::pairs_of(&judged.copied().collect())
    }

    fn pairs_of(events: &BTreeSet<Event>) -> Coverage {
        let pairs_from = |&first| events.range(first..).skip(1).map(move |&second| (first, second));
        Coverage(events.iter().flat_map(pairs_from).collect())
    }

    /// Adds the pairs of features and faults that have occurred together in the runs of `other`.
    pub fn merge(&mut self, other: &Coverage) {
        self.0.extend(&other.0);
    }

    /// Whether the two halves of `missing` have by now occurred together.
    pub fn contains(&self, missing: &MissingPair) -> bool {
        self.0.contains(&missing.pair)
    }

    /// Returns the pairs of features, faults and other choices that have not occurred together in
    /// any run.
    pub fn missing(&self) -> Vec<MissingPair> {
        let Coverage(all) = Coverage::pairs_of(&Event::all());
        all.difference(&self.0).map(|&pair| MissingPair { pair, reason: reason(pair) }).collect()
    }
}

fn reason(pair: (Event, Event)) -> Option<&'static str> {
    if pair.0 == Event::SingleMember && !pair.1.fits(1) {
        return Some("it needs several members");
    }
    matches!(pair, (Event::Bootstrap(_), Event::Bootstrap(_)))
        .then_some("a cluster begins only once")
}

impl MissingPair {
    /// Whether `plan` has drawn both halves of the pair. They may still not take effect in its run.
    pub fn is_planned_by(&self, plan: &Plan) -> bool {
        self.pair.0.is_planned_by(plan) && self.pair.1.is_planned_by(plan)
    }
}

impl fmt::Display for MissingPair {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (first, second) = self.pair;
        write!(f, "{first:?} with {second:?}: {}", self.reason.unwrap_or("NO REASON"))
    }
}

#[cfg(test)]
mod tests;
