//! Converts the states, requests and events of a trace to a recording.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use tenure_raft_tester::{
    self as tester, EventKind, NodeId, NodeState, StateChange, Trace, protocol,
};

use super::limits::{clip, escaped_bytes, newest};
use super::{json, messages};
use crate::recording::{Moment, Recording, Request, Verdict};
use crate::state::{Health, Role, Seen, State};

/// The number of entries at the end of a log that have a label.
const MAX_LABELS: usize = 300;
/// The maximum length of the explanation of a violation, in characters.
const MAX_CAUSE: usize = 4_000;

/// Returns the recording of a run with this number of `nodes`.
pub(crate) fn recording(trace: &Trace, nodes: usize) -> Recording {
    let converter = StateConverter {
        nodes,
        has_states: trace.states.iter().any(|change| *change.state != NodeState::default()),
        logs: RefCell::default(),
    };
    let (omitted_states, states) = newest(&trace.states, |change| converter.convert(change));
    // A node that has not changed recently needs its last state from the omitted part.
    let mut initial: Vec<Seen> = (0..nodes)
        .filter_map(|node| omitted_states.iter().rfind(|change| change.node.0 == node))
        .map(|change| converter.convert(change).0)
        .collect();
    initial.sort_by_key(|seen| seen.at_us);
    let (omitted_messages, flights) = messages::flights(&trace.messages);
    let (omitted_events, moments) =
        newest(&trace.events, |it| (moment(it), escaped_bytes(&it.text)));
    let complete_from_ms = (omitted_states.last().map(|change| change.at_ms))
        .max(omitted_messages.last().map(|message| message.sent_ms))
        .max(omitted_events.last().map(|event| event.at_ms));
    Recording {
        machines: nodes,
        // The time line needs a length, even if a node fails on its first input.
        length_us: trace.length_ms.max(1) * 1_000,
        complete_from_us: complete_from_ms.map_or(0, reached_us),
        states: without_lost_roles(initial.into_iter().chain(states), nodes),
        flights,
        links: (trace.links.iter())
            .map(|&(at_ms, (from, to), is_cut)| (at_ms * 1_000, from.0, to.0, is_cut))
            .collect(),
        requests: (0..).zip(&trace.requests).map(|(id, it)| request(id, it)).collect(),
        moments,
        verdict: trace.violation.as_ref().map(|violation| Verdict {
            at_us: violation.at_ms * 1_000,
            checker: violation.rule.name(),
            statement: violation.rule.statement(),
            cause: clip(&violation.cause, MAX_CAUSE),
            machine: (trace.exchanges.last())
                .filter(|exchange| exchange.at_ms == violation.at_ms)
                .map(|exchange| exchange.node.0),
        }),
        ..Recording::default()
    }
}

/// Removes the role from the states of crashed nodes. A trace repeats a node's last report while it
/// is down, and once more when it restarts.
fn without_lost_roles(states: impl Iterator<Item = Seen>, nodes: usize) -> Vec<Seen> {
    let mut was_down = vec![false; nodes];
    let clear = |mut seen: Seen| {
        let is_down = seen.state.health == Health::Down;
        if std::mem::replace(&mut was_down[seen.machine], is_down) || is_down {
            seen.state.role = Role::Follower;
            seen.state.progress.clear();
        }
        seen
    };
    states.map(clear).collect()
}

struct StateConverter {
    nodes: usize,
    /// Whether the program reports its state. If not, its nodes must not look like followers.
    has_states: bool,
    /// The most recently converted log of each node. Most changes leave the log as it is.
    logs: RefCell<BTreeMap<NodeId, Log>>,
}

#[derive(Default)]
struct Log {
    entries: Arc<Vec<tester::Entry>>,
    terms: Rc<Vec<(u64, u64)>>,
    texts: Rc<Vec<String>>,
}

impl StateConverter {
    /// Returns the word that replaces a node's role in the picture; empty for none.
    fn role_name(&self, StateChange { node, state, .. }: &StateChange) -> &'static str {
        match state.role {
            _ if !self.has_states => "running",
            protocol::Role::Follower if state.configuration.learners.contains(node) => "learner",
            protocol::Role::Follower
                if state.term > 0 && !state.configuration.members().contains(node) =>
            {
                "non-member"
            }
            _ => "",
        }
    }

    /// Returns the state, and the size of its log in bytes if that has changed.
    fn convert(&self, change: &StateChange) -> (Seen, usize) {
        let node = &*change.state;
        let mut logs = self.logs.borrow_mut();
        let log = logs.entry(change.node).or_default();
        let mut bytes = 0;
        if !Arc::ptr_eq(&log.entries, &node.log) {
            *log = Log::of(node);
            bytes = log.bytes();
        }
        let health = match change.health {
            tester::Health::Down => Health::Down,
            tester::Health::Up => Health::Up,
            tester::Health::Paused => Health::Paused,
        };
        let role = match node.role {
            protocol::Role::Follower => Role::Follower,
            protocol::Role::Precandidate => Role::Precandidate,
            protocol::Role::Candidate => Role::Candidate,
            protocol::Role::Leader => Role::Leader,
        };
        let followers =
            (0..self.nodes).map(NodeId).filter(|id| role == Role::Leader && *id != change.node);
        let is_everybody = node.configuration.voters.len() == self.nodes
            && node.configuration.old_voters.is_empty();
        let state = State {
            id: change.node.0 as u64 + 1,
            health,
            role,
            does: self.role_name(change),
            members: if is_everybody {
                Rc::default()
            } else {
                node.configuration.to_string().into()
            },
            term: node.term,
            vote: node.voted_for.map_or(0, |id| id.0 as u64 + 1),
            timer: (change.timer_ms.filter(|_| role != Role::Leader))
                .map_or((0, 0), |(from_ms, until_ms)| (from_ms * 1_000, until_ms * 1_000)),
            start: node.snapshot_index,
            start_term: node.snapshot_term.unwrap_or(0),
            terms: Rc::clone(&log.terms),
            texts: Rc::clone(&log.texts),
            last: node.last_index(),
            durable: node.last_index(),
            commit: node.commit_index,
            applied: node.last_applied,
            progress: followers
                .map(|id| {
                    (id.0, node.next_index.get(&id).copied(), node.match_index.get(&id).copied())
                })
                .filter(|(_, next, matched)| next.or(*matched).is_some())
                .collect(),
            ..State::default()
        };
        (Seen { at_us: change.at_ms * 1_000, machine: change.node.0, state }, bytes)
    }
}

impl Log {
    fn of(node: &NodeState) -> Log {
        let mut terms: Vec<_> = node.entries().map(|(index, entry)| (index, entry.term)).collect();
        terms.dedup_by_key(|(_, term)| *term);
        let labelled = &node.log[node.log.len().saturating_sub(MAX_LABELS)..];
        Log {
            entries: Arc::clone(&node.log),
            terms: Rc::new(terms),
            texts: Rc::new(labelled.iter().map(|entry| json::label(&entry.command)).collect()),
        }
    }

    fn bytes(&self) -> usize {
        /// The maximum size of an index and a term in JSON.
        const PAIR_BYTES: usize = 34;
        self.terms.len() * PAIR_BYTES + self.texts.iter().map(|it| escaped_bytes(it)).sum::<usize>()
    }
}

/// Converts a time for a field in which 0 stands for never.
fn reached_us(at_ms: u64) -> u64 {
    (at_ms * 1_000).max(1)
}

fn request(id: u32, request: &tester::Request) -> Request {
    let (known_us, response) =
        request.response.clone().map(|(at_ms, text)| (reached_us(at_ms), text)).unwrap_or_default();
    Request {
        id,
        text: request.text.clone(),
        machine: request.node.0,
        asked_us: request.sent_ms * 1_000,
        received_us: reached_us(request.sent_ms),
        responded_us: known_us,
        known_us,
        response,
    }
}

fn moment(event: &tester::Event) -> Moment {
    Moment {
        at_us: event.at_ms * 1_000,
        machine: event.node.map(|node| node.0),
        kind: match event.kind {
            EventKind::Leader => "leader",
            EventKind::Vote => "vote",
            EventKind::Log => "log",
            EventKind::Client => "client",
            EventKind::Fault => "fault",
            EventKind::Repair => "healed",
        },
        text: event.text.clone(),
    }
}
