//! The rules about election timers and newer terms (paper figure 2 and §5.2).
//!
//! A violation of these rules loses no data, and only delays a cluster. Messages and timers are
//! opaque, so the rules are checked by what a node does, and when.

use std::collections::BTreeMap;

use serde_json::Value;

use super::Transition;
use crate::protocol::{NodeId, Role};
use crate::rule::{Finding, Rule};
use crate::trace::{Message, NodeState};

/// The number of equal timeouts in a row that are no coincidence. A node that draws from only four
/// values has them once in a billion times.
const EQUAL_TIMEOUTS: u64 = 16;
/// The number of election timeouts after which an undisturbed follower must have campaigned.
const MAX_SILENT_TIMEOUTS: u64 = 3;

/// The input and the output of a step, as far as they concern timers.
pub(crate) struct Activity {
    /// The node whose message is the input.
    pub(crate) sender: Option<NodeId>,
    /// Whether the node sends a message that is not a reply, such as a request for a pre-vote.
    pub(crate) sends_request: bool,
    pub(crate) has_timer: bool,
}

#[derive(Default)]
pub(crate) struct Timers {
    nodes: BTreeMap<NodeId, Timer>,
    /// The leader of each term, even if it crashed in the step that elected it.
    leaders: BTreeMap<u64, NodeId>,
}

#[derive(Default)]
struct Timer {
    /// The latest time at which the node was allowed to reset its election timer.
    reset_ms: u64,
    /// The latest candidate since then that did not get the node's vote, and the time.
    refusal: Option<(NodeId, u64)>,
    /// Whether a pause or a jump of the clock has distorted the current timeout.
    is_distorted: bool,
    /// The length of the latest timeout, and the number of timeouts in a row that had it.
    repeated: (u64, u64),
    /// The time since which the node has been running in its current term.
    term_since_ms: u64,
    /// The number of replies in a row whose newer term the node did not adopt, by their sender.
    ignored_replies: BTreeMap<NodeId, u64>,
}

impl Timers {
    /// Checks a step, whether or not it has changed the state.
    pub(crate) fn check(
        &mut self,
        change: &Transition<'_>,
        activity: &Activity,
        findings: &mut Vec<Finding>,
    ) {
        let Transition { at_ms, node, before, after, .. } = *change;
        let timer = self.nodes.entry(node).or_default();
        if change.is_restart {
            *timer = Timer { reset_ms: at_ms, term_since_ms: at_ms, ..Timer::default() };
            return;
        }
        // In term 0, a node may be waiting for another one to form the cluster.
        if before.term > 0 {
            findings.extend(timer.check_expiry(change, activity));
        }
        let has_moved = (before.role, before.term) != (after.role, after.term);
        let campaigns = has_moved && matches!(after.role, Role::Precandidate | Role::Candidate);
        if campaigns && activity.sender.is_none() && !timer.is_distorted {
            findings.extend(timer.check_randomness(change));
        }
        if before.term != after.term {
            timer.term_since_ms = at_ms;
            // After a pause, a node may catch up on several elections in one step.
            if !timer.is_distorted {
                findings.extend(check_vote_is_cleared(change, activity));
            }
        }
        let may_postpone = |sender: NodeId| {
            self.leaders.get(&after.term) == Some(&sender)
                || after.voted_for == Some(sender)
                || change.states[sender.0].role == Role::Precandidate
        };
        if has_moved || activity.sends_request || activity.sender.is_some_and(may_postpone) {
            timer.reset(at_ms);
        } else if let Some(sender) = activity.sender
            && change.states[sender.0].role == Role::Candidate
            && change.states[sender.0].voted_for.is_some()
        {
            timer.refusal = Some((sender, at_ms));
        }
    }

    /// Checks the `state` of a node that has just handled `message`.
    pub(crate) fn check_reply(&mut self, message: &Message, state: &NodeState) -> Option<Finding> {
        let (from, to) = message.link;
        let timer = self.nodes.entry(to).or_default();
        if !matches!(state.role, Role::Leader | Role::Candidate) {
            timer.ignored_replies.clear();
            return None;
        }
        if !message.is_reply_in_term || message.term <= state.term {
            return None;
        }
        // A reply may come from a layer below Raft, such as a handshake.
        if !has_term(&serde_json::from_str(&message.body).ok()?, message.term) {
            return None;
        }
        // A node may discard a reply for which it no longer waits, but not all replies.
        let ignored = timer.ignored_replies.entry(from).or_default();
        *ignored += 1;
        let cause = format!(
            "{to} stays in term {} after {ignored} replies from {from}, the last in term {}",
            state.term, message.term
        );
        (*ignored >= 3).then_some((Rule::NewerTerm, cause))
    }

    pub(crate) fn on_leader(&mut self, term: u64, node: NodeId) {
        self.leaders.insert(term, node);
    }

    pub(crate) fn leader_of(&self, term: u64) -> Option<NodeId> {
        self.leaders.get(&term).copied()
    }

    pub(crate) fn on_clock_jump(&mut self, node: NodeId) {
        self.nodes.entry(node).or_default().is_distorted = true;
    }

    pub(crate) fn on_resume(&mut self, at_ms: u64, node: NodeId) {
        let timer = self.nodes.entry(node).or_default();
        timer.reset(at_ms);
        timer.term_since_ms = at_ms;
        timer.is_distorted = true;
    }

    /// Returns the time since which `node` has been running in its current term.
    pub(crate) fn term_since_ms(&self, node: NodeId) -> Option<u64> {
        self.nodes.get(&node).map(|timer| timer.term_since_ms)
    }
}

impl Timer {
    fn reset(&mut self, at_ms: u64) {
        self.reset_ms = at_ms;
        self.refusal = None;
        self.is_distorted = false;
    }

    fn check_expiry(&self, change: &Transition<'_>, activity: &Activity) -> Option<Finding> {
        let Transition { at_ms, node, before, after, .. } = *change;
        if after.role != Role::Leader && !activity.has_timer {
            let cause = format!("{node} does not lead, but has no timer: its idle has no wake");
            return Some((Rule::ElectionTimer, cause));
        }
        let timeout_ms = change.capabilities.timeout_ms();
        // A program that polls its timers is a little late.
        let limit_ms = match self.refusal {
            Some(_) => timeout_ms + timeout_ms / 2,
            None => MAX_SILENT_TIMEOUTS * timeout_ms,
        };
        if before.role != Role::Follower || at_ms - self.reset_ms <= limit_ms {
            return None;
        }
        let refusal = self.refusal.map(|(id, ms)| format!("; it refused {id} its vote at {ms} ms"));
        let cause = format!(
            "{node} has been a follower without a message from its leader since {} ms, although \
             its longest election timeout is {timeout_ms} ms{}",
            self.reset_ms,
            refusal.unwrap_or_default()
        );
        Some((Rule::ElectionTimer, cause))
    }

    fn check_randomness(&mut self, change: &Transition<'_>) -> Option<Finding> {
        let length_ms = change.at_ms - self.reset_ms;
        let count = if self.repeated.0 == length_ms { self.repeated.1 + 1 } else { 1 };
        self.repeated = (length_ms, count);
        let cause =
            format!("{} times out after {length_ms} ms, {count} times in a row", change.node);
        (count >= EQUAL_TIMEOUTS).then_some((Rule::RandomizedTimeout, cause))
    }
}

/// Checks that a node which a message has made a follower in a newer term has not kept the vote for
/// itself. A vote for another node could be a new one.
fn check_vote_is_cleared(change: &Transition<'_>, activity: &Activity) -> Option<Finding> {
    let Transition { node, before, after, .. } = *change;
    let sender = activity.sender?;
    let is_kept = before.voted_for == Some(node) && after.voted_for == Some(node);
    // A node that looks at its timer before each input may have campaigned in this very step.
    let may_be_new = before.role != Role::Leader && after.term == before.term + 1;
    (is_kept && !may_be_new && after.role == Role::Follower).then(|| {
        let cause = format!(
            "{node} adopts term {} from {sender}, but keeps its own vote of term {}",
            after.term, before.term
        );
        (Rule::NewerTerm, cause)
    })
}

/// Whether `body` has `term`, at any depth, in a field whose name ends with that word.
fn has_term(body: &Value, term: u64) -> bool {
    body.as_object().into_iter().flatten().any(|(name, value)| {
        (name.to_lowercase().ends_with("term") && *value == term) || has_term(value, term)
    })
}
