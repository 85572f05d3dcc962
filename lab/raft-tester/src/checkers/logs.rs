//! The rules about logs and commitment (paper §5.3 and §5.4).
//!
//! A node may apply any entry up to its commit index, so State Machine Safety is checked on commit
//! indexes. These are the logs in memory; `cluster::durability` checks the disks.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Electorate, Transition};
use crate::protocol::{NodeId, Quorum, Role, quote_difference};
use crate::rule::{Finding, Rule};
use crate::script::names;
use crate::trace::{Entry, NodeState};

/// The history of all logs.
#[derive(Default)]
pub(crate) struct Logs {
    /// The first occurrence of each entry, by index and term.
    created: BTreeMap<(u64, u64), Created>,
    /// The committed entries by index, without those that were compacted before they were reported.
    committed: BTreeMap<u64, Committed>,
    /// The latest loss of each entry in words, by index, term and node.
    losses: BTreeMap<(u64, u64, NodeId), String>,
}

struct Created {
    node: NodeId,
    command: Arc<str>,
    previous_term: Option<u64>,
}

struct Committed {
    entry: Entry,
    /// The first node to commit the entry, with its term and the time.
    node: NodeId,
    term: u64,
    at_ms: u64,
    electorate: Electorate,
}

impl Committed {
    fn describe(&self, index: u64) -> String {
        let Committed { entry, node, at_ms, .. } = self;
        format!("entry {index} of term {}, which {node} committed at {at_ms} ms", entry.term)
    }
}

impl Logs {
    pub(crate) fn check(&mut self, change: &Transition<'_>, findings: &mut Vec<Finding>) {
        let Transition { node, before, after, .. } = *change;
        let has_index = after.commit_index > 0 || after.match_index.values().any(|it| *it > 0);
        if has_index && after.last_index() == 0 && self.created.is_empty() {
            let cause = format!(
                "{node} reports a commit_index or match_index above 0, but no state has had a log \
                 with an entry"
            );
            return findings.push((Rule::Protocol, cause));
        }
        let has_log_changed = !Arc::ptr_eq(&before.log, &after.log);
        if has_log_changed {
            self.record_losses(change);
            findings.extend(check_append_only(change));
            findings.extend(self.check_matching(change));
        }
        if after.commit_index < before.commit_index && !change.is_restart {
            let cause = format!(
                "{node}'s commitIndex goes back from {} to {}",
                before.commit_index, after.commit_index
            );
            findings.push((Rule::MonotonicCommit, cause));
        }
        if has_log_changed || after.commit_index != before.commit_index || change.becomes_leader() {
            findings.extend(self.check_commit_term(change));
            findings.extend(self.record_commits(change));
            findings.extend(self.check_snapshot(change));
            findings.extend(self.check_leaders(change));
            findings.extend(self.check_majority(change));
        }
        findings.extend(self.check_match_indexes(change));
    }

    /// Remembers deleted entries, because a leader may notice nothing until a later reply arrives.
    fn record_losses(&mut self, change: &Transition<'_>) {
        let Transition { at_ms, node, before, after, .. } = *change;
        let verb = if change.is_restart { "restarted without" } else { "deleted" };
        for (index, entry) in before.entries().filter(|(at, entry)| !after.contains(*at, entry)) {
            let text = format!("{node} {verb} that entry at {at_ms} ms");
            self.losses.insert((index, entry.term, node), text);
        }
    }

    /// Checks the induction step of Log Matching: the same command, and the same previous term.
    fn check_matching(&mut self, change: &Transition<'_>) -> Option<Finding> {
        let node = change.node;
        let mut previous_term = change.after.snapshot_term;
        for (index, Entry { term, command }) in change.after.entries() {
            let created = || Created { node, command: Arc::clone(command), previous_term };
            let first = self.created.entry((index, *term)).or_insert_with(created);
            let place = if first.node == node { "earlier on" } else { "on" };
            if first.command != *command {
                let [ours, theirs] = quote_difference(command, &first.command);
                let cause = format!(
                    "entry {index} of term {term} is {ours} on {node}, but {theirs} {place} {}",
                    first.node
                );
                return Some((Rule::LogMatching, cause));
            }
            if let Some((ours, theirs)) = previous_term.zip(first.previous_term)
                && ours != theirs
            {
                let cause = format!(
                    "entry {index} of term {term} follows an entry of term {ours} on {node}, but \
                     one of term {theirs} {place} {}",
                    first.node
                );
                return Some((Rule::LogMatching, cause));
            }
            previous_term = Some(*term);
        }
        None
    }

    fn check_commit_term(&self, change: &Transition<'_>) -> Option<Finding> {
        let Transition { node, before, after, .. } = *change;
        let index = after.commit_index;
        if !change.stays_leader() || self.committed.range(index..).next().is_some() {
            return None;
        }
        let entry = after.entry(index).or(before.entry(index))?;
        // An entry that all voters have is safe in any term (paper §5.4.2).
        let holders = holders(change, index, entry);
        let is_everywhere = before.configuration.voters.iter().all(|it| holders.contains(it));
        if entry.term == after.term || is_everywhere {
            return None;
        }
        let cause = format!(
            "{node}, the leader of term {}, commits entry {index} of the older term {} by counting \
             its replicas",
            after.term, entry.term
        );
        Some((Rule::CurrentTermCommit, cause))
    }

    fn record_commits(&mut self, change: &Transition<'_>) -> Option<Finding> {
        let Transition { at_ms, node, before, after, .. } = *change;
        // A leader may commit an entry and compact it in one step.
        let compacted = before
            .entries()
            .take_while(|(index, _)| change.stays_leader() && *index <= after.snapshot_index);
        let entries = compacted.chain(after.entries());
        for (index, entry) in entries.take_while(|(index, _)| *index <= after.commit_index) {
            let committed = || Committed {
                entry: entry.clone(),
                node,
                term: after.term,
                at_ms,
                electorate: change.electorate(),
            };
            let first = self.committed.entry(index).or_insert_with(committed);
            if first.entry != *entry {
                let cause = format!(
                    "{node} commits an entry of term {} in place of {}",
                    entry.term,
                    first.describe(index)
                );
                return Some((Rule::StateMachineSafety, cause));
            }
        }
        None
    }

    fn check_snapshot(&self, change: &Transition<'_>) -> Option<Finding> {
        let index = change.after.snapshot_index;
        let term = change.after.snapshot_term?;
        let committed = self.committed.get(&index).filter(|it| it.entry.term != term)?;
        let cause = format!(
            "{}'s snapshot ends with an entry of term {term} in place of {}",
            change.node,
            committed.describe(index)
        );
        Some((Rule::StateMachineSafety, cause))
    }

    /// Checks all leaders, because a deposed leader may commit after its successor's election.
    fn check_leaders(&self, change: &Transition<'_>) -> Option<Finding> {
        let mut leaders = change.nodes().filter(|(_, state)| state.role == Role::Leader);
        leaders.find_map(|(leader, state)| {
            let (index, missing) = self.committed.iter().find(|(index, committed)| {
                committed.term < state.term && !state.contains(**index, &committed.entry)
            })?;
            let cause =
                format!("{leader} leads term {} without {}", state.term, missing.describe(*index));
            Some((Rule::LeaderCompleteness, cause))
        })
    }

    fn check_majority(&self, change: &Transition<'_>) -> Option<Finding> {
        // By Log Matching, a node with the last committed entry has all of them.
        let (&index, committed) = self.committed.last_key_value()?;
        let entry = &committed.entry;
        let holders = holders(change, index, entry);
        if committed.electorate.accepts(change.capabilities, Quorum::Commit, &holders) {
            return None;
        }
        let node = change.node;
        let place = match holders[..] {
            [] => "on no node".to_owned(),
            _ => format!("only on {}", names(&holders, " and ")),
        };
        let cause = if holders.contains(&node) {
            let term = entry.term;
            let mut others = change.nodes().filter(|(id, _)| !holders.contains(id));
            let loss = others.find_map(|(id, _)| self.losses.get(&(index, term, id)));
            let loss = loss.map(|text| format!("; {text}")).unwrap_or_default();
            format!("{node} commits entry {index} of term {term}, which is {place}{loss}")
        } else {
            let verb = if change.is_restart { "restarts without" } else { "deletes" };
            format!("{node} {verb} {}, and which is now {place}", committed.describe(index))
        };
        Some((Rule::MajorityCommit, cause))
    }

    fn check_match_indexes(&self, change: &Transition<'_>) -> Option<Finding> {
        let check = |leader: NodeId, state: &NodeState, follower: NodeId, index: u64| {
            // A leader of a later term may have replaced the follower's entries.
            let theirs = change.states.get(follower.0).filter(|it| it.term <= state.term)?;
            let has_entry = match state.entry(index) {
                Some(entry) => theirs.contains(index, entry),
                None => index <= theirs.last_index().min(state.snapshot_index),
            };
            if has_entry {
                return None;
            }
            let reason = if index > state.last_index() {
                format!("its own log ends at index {}", state.last_index())
            } else {
                let loss =
                    state.entry(index).and_then(|it| self.losses.get(&(index, it.term, follower)));
                loss.cloned().unwrap_or(format!("{follower} does not have that entry"))
            };
            let cause = format!(
                "{leader}, the leader of term {}, has matchIndex {index} for {follower}, \
                 but {reason}",
                state.term
            );
            Some((Rule::MatchIndex, cause))
        };
        change.nodes().find_map(|(leader, state)| {
            let mut followers = state.match_index.iter().filter(|(id, _)| **id != leader);
            followers.find_map(|(follower, index)| check(leader, state, *follower, *index))
        })
    }
}

fn holders(change: &Transition<'_>, index: u64, entry: &Entry) -> Vec<NodeId> {
    change.nodes().filter(|(_, state)| state.contains(index, entry)).map(|(id, _)| id).collect()
}

fn check_append_only(change: &Transition<'_>) -> Option<Finding> {
    let index = change.first_removed().filter(|_| change.stays_leader())?;
    let cause = format!(
        "{}, the leader of term {}, removes entry {index} from its own log",
        change.node, change.after.term
    );
    Some((Rule::LeaderAppendOnly, cause))
}
