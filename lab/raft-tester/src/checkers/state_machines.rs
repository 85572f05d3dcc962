//! Checks that the state machines are replicas of each other (paper §2).
//!
//! Clients seldom notice a snapshot whose data is ahead of its index, because applying a write
//! again usually changes nothing. This check notices it as soon as a node loads that snapshot.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Transition;
use crate::protocol::{NodeId, quote_difference};
use crate::rule::{Finding, Rule};

/// The first report of a state machine for each value of lastApplied.
#[derive(Default)]
pub(crate) struct StateMachines(BTreeMap<u64, Report>);

struct Report {
    node: NodeId,
    at_ms: u64,
    content: Arc<str>,
}

impl StateMachines {
    pub(crate) fn check(&mut self, change: &Transition<'_>, findings: &mut Vec<Finding>) {
        let Transition { node, at_ms, after, .. } = *change;
        let Some(content) = &after.state_machine else { return };
        let index = after.last_applied;
        let first = self.0.entry(index).or_insert(Report { node, at_ms, content: content.clone() });
        if first.content == *content {
            return;
        }
        let verb = if change.is_restart { "starts with" } else { "has" };
        let [ours, theirs] = quote_difference(content, &first.content);
        let cause = format!(
            "{node} {verb} the state machine {ours} at lastApplied {index}, but {} had {theirs} at \
             that index, at {} ms",
            first.node, first.at_ms
        );
        findings.push((Rule::ReplicaConsistency, cause));
    }
}
