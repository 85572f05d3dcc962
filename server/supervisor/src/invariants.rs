//! The invariants of a supervisor, which it checks in every round.
//!
//! They restate the conditions of the dangerous actions, independently of the module `decision`.
//! They hold whatever the peers report.

use crate::decision::{Action, Change, Observation, Origin};
use crate::status::Status;

/// Checks the status that is about to be published, and its change since `before`.
pub(crate) fn check_step(before: &Status, after: &Status) {
    let old = before.recoveries;
    let new = after.recoveries;
    assert!(new.refused >= old.refused, "a refusal is final");
    assert!(new.witnessed >= old.witnessed, "a process never forgets that a cluster has existed");
    assert!(after.data.is_some() || before.data.is_none(), "data is replaced, never just dropped");
    assert!(after.shutdown.is_some() || before.shutdown.is_none(), "a shutdown is not withdrawn");
    if after.view.is_some() {
        let data = after.data.as_ref().expect("only a process with data runs a member");
        assert!(data.state.pause.is_none(), "a paused member does not run");
        assert!(!data.is_rejected, "a rejected member does not run");
        assert!(data.log.is_none(), "only the log of a stopped member is summarized");
    }
}

/// Checks that `action` is permitted after the observation `seen`.
pub(crate) fn check_action(seen: &Observation, action: &Action) {
    match action {
        Action::Pause(pause) => {
            declared_statuses(seen).for_each(|status| check_consent(seen, status, pause.recovery));
        }
        Action::Create { origin: Origin::Empty, .. } => {
            for status in declared_statuses(seen) {
                assert!(status.data.is_none(), "a bootstrap replaces no data");
                assert!(status.recoveries.witnessed.is_none(), "a cluster is bootstrapped once");
            }
        }
        Action::Create { replaced, .. } => {
            for status in declared_statuses(seen) {
                check_consent(seen, status, replaced.recovery);
                let is_paused = status.data.as_ref().is_none_or(|data| data.state.pause.is_some());
                assert!(is_paused, "only paused members are replaced");
            }
        }
        Action::Join { contact, .. } => {
            let serves = |status: &Status| status.process == *contact && status.has_quorum();
            assert!(reported(seen).any(serves), "data is given up only for a cluster that serves");
        }
        Action::Run | Action::Wait(_) | Action::Listen | Action::Resume | Action::ReadLog => {}
    }
}

/// Checks that the membership change `change` is permitted after the observation `seen`.
pub(crate) fn check_change(seen: &Observation, change: &Change) {
    let view = seen.own.view.as_ref().expect("only a running member changes the membership");
    assert!(view.has_quorum, "a change rests on a current member list");
    let Change::Remove { id, name, .. } = change else { return };
    assert!(view.is_leader, "only the leader removes members");
    let declaration = seen.own.declaration.as_ref().expect("a removal needs a declaration");
    if view.members.iter().any(|entry| entry.id == *id && entry.is_declared_in(declaration)) {
        let has_reported = reported(seen).any(|status| status.process.name == *name);
        assert!(has_reported, "a declared member is never removed for its silence");
    }
}

fn reported(seen: &Observation) -> impl Iterator<Item = &Status> {
    seen.peers.iter().filter_map(|(_, poll)| poll.status()).chain(&seen.undeclared)
}

fn declared_statuses(seen: &Observation) -> impl Iterator<Item = &Status> {
    let peers = seen.peers.iter().map(|(_, poll)| poll.status().expect("silence is not consent"));
    peers.chain([&seen.own])
}

fn check_consent(seen: &Observation, status: &Status, recovery: u64) {
    assert_eq!(status.declaration, seen.own.declaration, "all declared members report a recovery");
    assert!(status.recoveries.refused < recovery, "a refused recovery never acts");
    let is_new = status.data.as_ref().is_none_or(|data| data.history.recovery < recovery);
    assert!(is_new, "a recovery acts once");
}
