//! The invariants of a supervisor, which it checks in every round.
//!
//! They restate the conditions of the dangerous actions, independently of the module `decision`.
//! They hold whatever the peers report.

use crate::decision::{Action, Observation, Origin};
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
        Action::Run
        | Action::Wait(_)
        | Action::Listen
        | Action::Join { .. }
        | Action::Resume
        | Action::ReadLog => {}
    }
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
