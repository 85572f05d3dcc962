//! Checks that read replicas are no burden on the other members, however slow or full they are.
//!
//! Other checkers cover the rest: replicas count in no quorum, are never promoted on request, and
//! give their clients the guarantees of a voter.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use tenure_kv::Replica;
use tenure_raft::{Configuration, Event, Index, Learner, Node, NodeId, RoleKind, Term};
use tenure_replica::{LogJob, Options};

use crate::checkers::checker::{Checker, Moment};
use crate::checkers::judge::Judge;
use crate::checkers::violation::CheckResult;
use crate::observation::Observation;
use crate::rule::Rule;

/// A lower bound on the size of an entry.
const MIN_ENTRY_BYTES: u64 = 8;

/// Checks the logs, log reads and space reports of the members that know of a read replica.
#[derive(Clone, Default, Debug)]
pub(crate) struct ReadReplicas {
    /// The index of the checkpoint with which each term's leader was first seen. The log before
    /// that checkpoint may be left over from an earlier start.
    first_checkpoints: BTreeMap<Term, Index>,
    /// The members that were no read replicas in some configuration. An operator can make a replica
    /// of one whose read is already queued.
    converted: BTreeSet<NodeId>,
}

impl Checker for ReadReplicas {
    #[inline]
    fn observe(&mut self, moment: &Moment<'_>, observation: &Observation<'_>) -> CheckResult {
        let judge = moment.judge;
        match observation {
            Observation::Started { member, .. } => self.note(member.node().configuration()),
            Observation::Raft { event: Event::ConfigurationChanged { configuration }, .. } => {
                self.note(configuration);
            }
            _ => {}
        }
        let Observation::Settled { member, log_jobs, .. } = observation else { return Ok(()) };
        let node = member.node();
        if !node.configuration().learners.values().any(|&it| it == Learner::Stays) {
            return Ok(());
        }
        check_alarms(judge, member.replica)?;
        if node.role() != RoleKind::Leader {
            return Ok(());
        }
        self.check_reads(judge, node, log_jobs)?;
        self.check_log(judge, node, &moment.plan.cluster.replica)
    }
}

impl ReadReplicas {
    fn note(&mut self, configuration: &Configuration) {
        self.converted
            .extend(configuration.members().filter(|&id| !configuration.is_read_replica(id)));
    }

    /// Checks that a leader has queued at most one read of its log for read replicas.
    fn check_reads(&self, judge: &Judge, node: &Node, log_jobs: &VecDeque<LogJob>) -> CheckResult {
        let is_replica =
            |id| node.configuration().is_read_replica(id) && !self.converted.contains(&id);
        let reads =
            log_jobs.iter().filter(|job| matches!(job, LogJob::Read { to, .. } if is_replica(*to)));
        let count = reads.count();
        if count == 0 {
            return Ok(());
        }
        judge.require(Rule::ReplicasReadInTurn, count == 1, || {
            format!("the next write of {} waits for {count} reads for read replicas", node.id())
        })
    }

    /// Checks that a leader's log is compacted to `catch_up_bytes`, if only read replicas lag.
    fn check_log(&mut self, judge: &Judge, node: &Node, options: &Options) -> CheckResult {
        let covered = node.log().snapshot().last_included.index;
        let first = *self.first_checkpoints.entry(node.current_term()).or_insert(covered);
        let may_vote = |id| !node.configuration().is_read_replica(id);
        let is_needed = node.match_indexes().any(|(id, index)| may_vote(id) && index < covered)
            || node.snapshots_sent_to(may_vote).next().is_some();
        if covered == first || is_needed {
            return Ok(());
        }
        let kept = covered.0 - node.log().start().index.0;
        judge.require(
            Rule::ReplicaHoldsNoLog,
            kept * MIN_ENTRY_BYTES <= options.catch_up_bytes,
            || format!("{} keeps {kept} entries before {covered}, which no voter needs", node.id()),
        )
    }
}

fn check_alarms(judge: &Judge, replica: &Replica) -> CheckResult {
    let node = replica.node();
    let is_other_replica =
        |&id: &NodeId| id != node.id() && node.configuration().is_read_replica(id);
    let short = replica.status().short;
    judge.require(Rule::ReplicaRaisesNoAlarm, !short.iter().any(is_other_replica), || {
        format!("{} reports that {short:?} of {} lack space", node.id(), node.configuration())
    })
}
