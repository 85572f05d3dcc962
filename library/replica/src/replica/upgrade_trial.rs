//! A leader tries a migration before it raises the cluster's feature level.
//!
//! Once the entry that raises the level is in the log, no member can go back to the previous
//! release. So the leader holds all commands back, waits until it has applied its whole log,
//! applies that entry on trial, and undoes it. Only after a success it appends the entry, which
//! then follows the very state that it was tried on. A failure leaves no trace in the log.

use tenure_raft::{Entry, EntryId, Payload, Term, Time};

use super::levels::Raise;
use super::shared::Shared;
use crate::incident::Incident;
use crate::proposal::command;

/// The minimum time before a failed migration is tried again, in microseconds.
const MIN_RETRY_US: u64 = 10_000_000;
/// The time before a retry, as a multiple of the time for which the trial has held commands back.
const RETRY_FACTOR: u64 = 50;

/// The progress of this leader's trial, and its last failure.
#[derive(Clone, Default, Debug)]
pub(super) struct UpgradeTrial {
    current: Option<Trial>,
    failure: Option<String>,
    retry_at: Time,
}

#[derive(Clone, Debug)]
struct Trial {
    term: Term,
    raise: Raise,
    began: Time,
    stage: Stage,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    Waiting,
    Running,
    Passed,
}

impl UpgradeTrial {
    /// Whether a migration has failed, and is not to be tried again yet.
    pub(super) fn has_failed(&self, now: Time) -> bool {
        now < self.retry_at
    }

    /// The reason why the last trial has failed.
    pub(super) fn failure(&self) -> Option<&str> {
        self.failure.as_deref()
    }

    /// Takes the entry that the leader wants to append now, if any, and returns it unless it has
    /// yet to pass a trial. A trial of any other entry, or in another term, is abandoned.
    pub(super) fn review(&mut self, shared: &mut Shared, wanted: Option<Raise>) -> Option<Raise> {
        let term = shared.node.current_term();
        let trial = self.current.take();
        shared.holds_commands = false;
        let raise = wanted?;
        if !raise.migrates || !shared.machine_type.has_safeguards {
            return Some(raise);
        }
        let trial = match trial.filter(|it| it.term == term && it.raise == raise) {
            Some(Trial { stage: Stage::Passed, .. }) => return Some(raise),
            Some(trial) => trial,
            None => Trial { term, raise, began: shared.now, stage: Stage::Waiting },
        };
        self.current = Some(trial);
        shared.holds_commands = true;
        None
    }

    /// Returns the entry to apply on trial, once the whole log is applied.
    pub(super) fn begin(&mut self, shared: &Shared) -> Option<Entry> {
        let log = shared.node.log();
        let trial = self.current.as_mut()?;
        if trial.stage != Stage::Waiting || log.last_applied() < log.last_index() {
            return None;
        }
        trial.stage = Stage::Running;
        let payload = command::with_wall_time(trial.raise.payload.clone(), shared.wall_time());
        Some(Entry {
            id: EntryId::new(log.last_index().next(), trial.term),
            time: shared.cluster_time(),
            payload: Payload::Command(payload),
        })
    }

    /// Takes the result of applying the entry from [`Self::begin`].
    pub(super) fn end(&mut self, shared: &mut Shared, result: Result<(), String>) {
        let Some(trial) = self.current.as_mut().filter(|it| it.stage == Stage::Running) else {
            return;
        };
        self.failure = result.err();
        let Some(why) = self.failure.clone() else {
            trial.stage = Stage::Passed;
            return;
        };
        let held_us = shared.now.since_us(trial.began);
        self.retry_at = shared.now.after(MIN_RETRY_US.max(RETRY_FACTOR * held_us));
        self.current = None;
        shared.holds_commands = false;
        shared.incident = Some(Incident::UpgradeFailed { why });
    }
}
