//! Invariants that must hold whenever [`Replica::poll_job`] has returned `None`, and between two
//! such moments. The simulators check them; a server does not, because the cost grows with the
//! number of pending requests.
//!
//! Raft, the state and several components each count the applied entries, and must agree:
//! `snapshot ≤ running checkpoint ≤ applied < queued entries ≤ min(commit, persisted)`. Each
//! component checks its own part. [`tenure_raft::invariants`] covers the Raft node.
//!
//! No invariant spans a restart, because a disk may have been rolled back to an older copy.

use tenure_raft::{Index, Time};

use super::Replica;

/// A copy of the values that [`check_step`] compares.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Summary {
    now: Time,
    first_index: Index,
    snapshot_index: Index,
    last_applied: Index,
    level: u8,
    membership_version: u64,
    has_caught_up: bool,
    has_halted: bool,
}

/// Captures a replica's progress before an input, for [`check_step`] to compare afterwards.
pub fn summary(replica: &Replica) -> Summary {
    let log = replica.shared.node.log();
    Summary {
        now: replica.shared.now,
        first_index: log.first_index(),
        snapshot_index: log.snapshot().last_included.index,
        last_applied: log.last_applied(),
        level: replica.slot.cluster().level,
        membership_version: replica.membership.version(),
        has_caught_up: replica.applier.has_caught_up(),
        has_halted: replica.halt.is_some(),
    }
}

/// Panics if the state of a replica, whose jobs have all been polled, violates an invariant.
pub fn check(replica: &Replica) {
    let Replica { shared, slot, applier, storage, .. } = replica;
    if let Some(state) = slot.state() {
        assert_eq!(
            state.applied_index,
            shared.node.log().last_applied(),
            "Raft knows which entries the state includes"
        );
        assert!(!state.is_fork, "only a worker has a fork of the state");
    }
    if storage.is_installing() {
        assert!(
            !applier.is_running() || applier.is_trial(),
            "no worker applies to a state that is being replaced"
        );
        assert!(!applier.has_entries(), "no entry waits for a state that is being replaced");
    }
    applier.check_invariants(&shared.node);
    storage.check_invariants(shared.node.log());
    replica.requests.check_invariants();
    replica.membership.check_invariants();
    replica.peers.check_invariants(shared, replica.halt.is_some());
}

/// Panics if the change since `before`, a summary of the same replica, violates an invariant.
pub fn check_step(before: &Summary, replica: &Replica) {
    let after = summary(replica);
    assert!(before.now <= after.now, "time does not go back");
    assert!(before.first_index <= after.first_index, "compacted entries do not return");
    assert!(before.snapshot_index <= after.snapshot_index, "no checkpoint replaces a newer one");
    assert!(before.last_applied <= after.last_applied, "no state replaces a newer one");
    assert!(!before.has_caught_up || after.has_caught_up, "catching up ends once per start");
    assert!(!before.has_halted || after.has_halted, "a halt is final");
    if before.level != after.level {
        assert!(
            before.last_applied < after.last_applied,
            "only an entry changes the feature level"
        );
        assert!(
            before.membership_version < after.membership_version,
            "the caller can notice a new feature level"
        );
    }
}
