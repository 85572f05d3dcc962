//! Describes the changes of a node's state in words.

use crate::checkers::Transition;
use crate::protocol::{NodeId, Output, Role, kind_of};
use crate::trace::{EventKind, NodeState};

/// Returns the notable events of a transition.
pub(super) fn transition(change: &Transition<'_>) -> Vec<(EventKind, String)> {
    let Transition { at_ms, node, before, after, .. } = *change;
    if !change.is_restart {
        let logs = log_changes(change).into_iter().map(|text| (EventKind::Log, text));
        return role_changes(change).into_iter().chain(logs).collect();
    }
    let recovered = persistent_state(after);
    let previous = persistent_state(before);
    if at_ms == 0 || recovered == previous {
        return Vec::new();
    }
    vec![(EventKind::Log, format!("{node} recovers {recovered}; it had {previous}"))]
}

fn persistent_state(state: &NodeState) -> String {
    let vote = state.voted_for.map_or("no vote".to_owned(), |id| format!("a vote for {id}"));
    format!("term {}, {vote} and last index {}", state.term, state.last_index())
}

fn role_changes(change: &Transition<'_>) -> Vec<(EventKind, String)> {
    let Transition { node, before, after, .. } = *change;
    let term = after.term;
    let mut events = Vec::new();
    if before.role == Role::Leader && after.role != Role::Leader {
        events.push((EventKind::Leader, format!("{node} steps down, and is in term {term}")));
    }
    if change.becomes_leader() {
        events.push((EventKind::Leader, format!("{node} leads term {term}")));
    } else if after.role == Role::Candidate && (before.role, before.term) != (after.role, term) {
        events.push((EventKind::Vote, format!("{node} is a candidate in term {term}")));
    } else if (before.term, before.voted_for) != (term, after.voted_for) {
        let text = match after.voted_for {
            Some(candidate) => format!("{node} votes for {candidate} in term {term}"),
            None if before.term == term => format!("{node} forgets its vote in term {term}"),
            None if events.is_empty() => format!("{node} enters term {term}"),
            None => return events,
        };
        events.push((EventKind::Vote, text));
    }
    events
}

fn log_changes(change: &Transition<'_>) -> Vec<String> {
    let Transition { node, before, after, .. } = *change;
    let mut texts = Vec::new();
    let removed = change.first_removed();
    if let Some(first) = removed {
        texts.push(format!("{node} deletes {}", entries(first, before.last_index())));
    }
    let first_new = removed.unwrap_or(before.last_index() + 1).max(after.snapshot_index + 1);
    if let Some((first, last)) = after.entry(first_new).zip(after.log.last()) {
        let terms = if first.term == last.term {
            format!("term {}", first.term)
        } else {
            format!("terms {} to {}", first.term, last.term)
        };
        texts.push(format!("{node} appends {} of {terms}", entries(first_new, after.last_index())));
    }
    if after.commit_index > before.commit_index {
        let committed = entries(before.commit_index + 1, after.commit_index);
        texts.push(format!("{node} commits {committed}"));
    }
    if after.snapshot_index != before.snapshot_index {
        texts.push(format!("{node} has a snapshot up to entry {}", after.snapshot_index));
    }
    if after.configuration != before.configuration {
        texts.push(format!("{node} has the configuration “{}”", after.configuration));
    }
    texts
}

fn entries(first: u64, last: u64) -> String {
    if first == last { format!("entry {first}") } else { format!("entries {first} to {last}") }
}

/// Describes a crash after the first `lines` of the `effects` of an input.
pub(super) fn crash_during(node: NodeId, input: &str, effects: &[Output], lines: usize) -> String {
    let describe = |effect: &Output| match effect {
        Output::Message { to, body, .. } => format!("sending {} to {to}", kind_of(body.get())),
        Output::Response(response) => format!("sending {}", response.kind),
        Output::Store(_) => "a store".to_owned(),
        Output::InitOk(_) => "init_ok".to_owned(),
        Output::Idle(_) => "idle".to_owned(),
    };
    let after = effects[..lines].last().map(|effect| format!("after {}", describe(effect)));
    let before = effects.get(lines).map(|effect| format!("before {}", describe(effect)));
    let place: Vec<String> = after.into_iter().chain(before).collect();
    format!("{node} crashes while it handles {input}, {}", place.join(" and "))
}
