//! Applies committed entries to the state: fast ones in the event loop, slow ones on the apply
//! worker.
//!
//! The applier does not know which client waits for an entry, or whether the other components allow
//! it to be applied. The replica asks them before each entry, and passes each [`Outcome`] on to
//! them.

mod catch_up;
mod pause;
mod refusals;

use std::collections::VecDeque;
use std::sync::Arc;

use tenure_raft::{ClusterTime, Entry, EntryId, Index, Node, Payload, Restored, Time};

use self::catch_up::CatchUp;
use self::pause::Pause;
pub(super) use self::pause::Remedy;
use self::refusals::Refusals;
use super::shared::Shared;
use crate::apply::{
    self, ApplyError, ApplyJob, Committed, Decoded, NotUnderstood, Outcome, Oversight,
    removed_between,
};
use crate::job::Job;
use crate::machine::Effects;
use crate::membership::cluster_state::{ClusterCommand, ClusterState};
use crate::proposal::command::{self, Body, ProposalId};
use crate::skip::{EntryName, Witness};
use crate::state::{Slot, State};
use crate::{LibraryLevel, Options};

/// The committed entries that are not applied yet, and the progress of applying them.
#[derive(Clone, Debug)]
pub(super) struct Applier {
    entries: VecDeque<Committed>,
    /// The time at which the first queued entry was found to be too slow for the event loop, so
    /// that it waits for the apply worker; `None` if no entry waits for that worker.
    slow_at: Option<Time>,
    /// Whether the apply worker is running a job.
    is_running: bool,
    /// Whether that job is the trial of a migration, and has no committed entries.
    is_trial: bool,
    /// The cluster time of the last entry that was queued.
    queued_time: ClusterTime,
    /// The time at which the apply worker got its last job.
    job_began_at: Time,
    /// The last argument of
    /// `StateMachine::forget_changes`. The call is
    /// repeated on the copy of the state that returns from the apply worker.
    forgotten_through: u128,
    pause: Pause,
    catch_up: CatchUp,
    oversight: Oversight,
    pub(super) refusals: Refusals,
}

/// The first queued entry, which can be applied in the event loop.
pub(super) struct FastEntry {
    pub(super) index: Index,
    pub(super) decoded: Decoded,
}

impl Applier {
    /// Creates the applier for a member that starts with the recovered data `restored`. `is_new`
    /// means that the member has neither voted nor followed a leader.
    pub(super) fn new(
        restored: &Restored,
        is_new: bool,
        state: &State,
        options: &Options,
    ) -> Applier {
        Applier {
            entries: VecDeque::new(),
            slow_at: None,
            is_running: false,
            is_trial: false,
            queued_time: ClusterTime(0),
            job_began_at: Time(0),
            forgotten_through: 0,
            pause: Pause::default(),
            catch_up: CatchUp::new(restored, is_new),
            oversight: Oversight { compare_entries: options.compare_entries, witness: None },
            refusals: Refusals::new(&options.refused, state),
        }
    }

    pub(super) fn set_witness(&mut self, witness: Arc<dyn Witness>) {
        self.oversight.witness = Some(witness);
    }

    /// Panics unless the queue continues the applied log, and Raft agrees on whether apply is
    /// paused.
    pub(super) fn check_invariants(&self, node: &Node) {
        let log = node.log();
        if self.slow_at.is_some() {
            assert!(self.has_entries(), "a slow entry stays queued until the worker gets it");
            assert!(!self.is_running, "no entry is examined while the worker applies earlier ones");
        }
        if node.is_apply_paused() {
            assert!(!self.has_entries(), "Raft hands the entries out again after a pause");
            assert!(self.resume_at() < Time::NEVER, "a pause of apply ends");
        }
        let Some((first, last)) = self.entries.front().zip(self.entries.back()) else { return };
        let first = first.entry.id;
        let last = last.entry.id;
        assert_eq!(
            first.index == log.last_applied().next(),
            !self.is_running || self.is_trial,
            "the next entry is either queued or with the worker"
        );
        assert_eq!(
            first.index.0 + self.entries.len() as u64,
            last.index.next().0,
            "the queued entries are consecutive"
        );
        assert!(last.index <= log.commit_index(), "only committed entries are queued");
        assert!(last.index <= log.persisted_index(), "only durable entries are queued");
        assert!(log.matches(last), "no queued entry is replaced in the log");
    }

    /// Queues committed entries. `awaits` returns whether a client of this member waits for a
    /// proposal.
    pub(super) fn enqueue(
        &mut self,
        shared: &Shared,
        cluster: &ClusterState,
        entries: Vec<Entry>,
        awaits: impl Fn(ProposalId) -> bool,
    ) {
        let node = &shared.node;
        if entries.first().is_some_and(|it| it.id.index == node.log().last_applied().next()) {
            self.queued_time = node.log().applied_time();
        }
        let interval_us = compare_interval_us(shared, cluster);
        for mut entry in entries {
            let previous_time = std::mem::replace(&mut self.queued_time, entry.time);
            let begins_interval =
                interval_us.is_some_and(|us| previous_time.0 / us < entry.time.0 / us);
            let is_refused = self.refusals.review(&mut entry);
            let (removed, is_awaited) = match &entry.payload {
                Payload::Configuration(configuration) => {
                    let before = node.log().configuration_at(entry.id.index.previous());
                    (removed_between(before, configuration), false)
                }
                Payload::Command(bytes) => {
                    (Vec::new(), command::decode_id(bytes).is_some_and(&awaits))
                }
                Payload::Empty => (Vec::new(), false),
            };
            let is_replay = self.is_recovered(entry.id.index);
            self.entries.push_back(Committed {
                entry,
                removed,
                is_awaited,
                is_replay,
                begins_interval,
                is_refused,
            });
        }
    }

    pub(super) fn has_entries(&self) -> bool {
        !self.entries.is_empty()
    }

    /// Lets the state machine forget its record of the changes up to `through`, a value of
    /// `StateMachine::cursor`, because no later incremental snapshot begins before that position.
    pub(super) fn forget_changes(&mut self, slot: &mut Slot, through: u128) {
        self.forgotten_through = through;
        if let Some(state) = slot.state_mut() {
            state.machine.forget_changes(through);
        }
    }

    // ---- Fast entries ---------------------------------------------------------------------------

    /// Whether entries may be applied in the event loop: no slow entry waits or is being applied.
    pub(super) fn is_ready(&self) -> bool {
        self.slow_at.is_none() && !self.is_running
    }

    /// Whether the first queued entry is one that this member refuses. If so, reports that.
    pub(super) fn report_refusal(&mut self, shared: &mut Shared) -> bool {
        let refused = self.entries.front().filter(|it| it.is_refused);
        let Some(name) = refused.and_then(|it| EntryName::of(&it.entry)) else { return false };
        self.refusals.on_reached(shared, name);
        true
    }

    /// Decodes the first queued entry, which stays in the queue. Returns `None` if there is no
    /// entry, a worker has the state, or the entry is refused, or is too slow for the event loop
    /// and now waits for the apply worker.
    pub(super) fn next_fast_entry(
        &mut self,
        shared: &Shared,
        slot: &Slot,
    ) -> Result<Option<FastEntry>, NotUnderstood> {
        let (Some(machine), Some(committed)) = (slot.machine(), self.entries.front()) else {
            return Ok(None);
        };
        if committed.is_refused {
            return Ok(None);
        }
        let decoded =
            apply::decode(shared.machine_type, &committed.entry, shared.options.feature_level)?;
        let is_slow = match &decoded {
            Some((_, Body::Machine(command))) => machine.is_slow(command.erased()),
            // An upgrade is slow, because it saves and loads the whole state.
            Some((_, Body::Cluster(ClusterCommand::RaiseLevel { .. }))) => {
                slot.cluster().older_state(shared.machine_type).is_some()
            }
            Some((_, Body::Cluster(_))) | None => false,
        };
        // Without a hash of its own, the whole state is hashed.
        let is_slow = is_slow
            || committed.begins_interval
                && !shared.machine_type.has_database
                && machine.state_hash().is_none();
        if is_slow || apply::needs_transaction(shared.machine_type, decoded.as_ref()) {
            self.slow_at = Some(shared.now);
            return Ok(None);
        }
        Ok(Some(FastEntry { index: committed.entry.id.index, decoded }))
    }

    /// Applies the entry that [`Self::next_fast_entry`] has returned. `effects` is a buffer, which
    /// is empty again afterwards.
    pub(super) fn apply_fast_entry(
        &mut self,
        shared: &mut Shared,
        slot: &mut Slot,
        entry: FastEntry,
        effects: &mut Effects,
    ) -> Result<Outcome, ApplyError> {
        let committed = self.entries.front().expect("it is the first");
        assert_eq!(committed.entry.id.index, entry.index, "the decoded entry is the first");
        let state = slot.state_mut().expect("it has the machine");
        let outcome = state.apply(committed, entry.decoded, &self.oversight, effects)?;
        self.entries.pop_front();
        pass_on(shared, effects);
        Ok(outcome)
    }

    // ---- Slow entries ---------------------------------------------------------------------------

    /// The time since which a slow entry has waited for the apply worker, if one waits.
    pub(super) fn slow_at(&self) -> Option<Time> {
        self.slow_at
    }

    /// Whether the apply worker is running a job.
    pub(super) fn is_running(&self) -> bool {
        self.is_running
    }

    /// Whether the apply worker is trying a migration.
    pub(super) fn is_trial(&self) -> bool {
        self.is_trial
    }

    pub(super) fn job_began_at(&self) -> Time {
        self.job_began_at
    }

    /// Hands all queued entries to the apply worker, unless another worker has the state. The
    /// worker stops early once the state machine's `unsaved_bytes` reach `max_unsaved_bytes`.
    /// With a `trial`, it tries that entry instead.
    pub(super) fn begin_job(
        &mut self,
        shared: &mut Shared,
        slot: &mut Slot,
        max_unsaved_bytes: u64,
        trial: Option<Entry>,
    ) {
        assert!(!self.is_running, "the worker applies one batch at a time");
        let Some(state) = slot.lend(shared.now) else { return };
        let entries = std::mem::take(&mut self.entries);
        (self.slow_at, self.is_running) = (None, true);
        self.job_began_at = shared.now;
        self.is_trial = trial.is_some();
        shared.push(Job::Apply(ApplyJob {
            state,
            entries,
            level: shared.options.feature_level,
            oversight: self.oversight.clone(),
            trial,
            max_unsaved_bytes,
        }));
    }

    /// Finishes a job of the apply worker, after the caller has put the resulting state into
    /// `slot`. The `remaining` entries, which the worker has not applied, are queued again.
    pub(super) fn end_job(
        &mut self,
        shared: &mut Shared,
        slot: &mut Slot,
        mut effects: Effects,
        mut remaining: VecDeque<Committed>,
    ) {
        assert!(self.is_running, "the worker applies what it was given");
        self.is_running = false;
        self.is_trial = false;
        self.forget_changes(slot, self.forgotten_through);
        pass_on(shared, &mut effects);
        remaining.append(&mut self.entries);
        self.entries = remaining;
    }

    // ---- Pausing --------------------------------------------------------------------------------

    /// Pauses apply because the first queued entry cannot be applied, and drops the queue. Raft
    /// hands the entries out again when the pause ends. Returns a remedy if the failure persists.
    pub(super) fn pause(&mut self, shared: &mut Shared) -> Option<Remedy> {
        assert!(!self.is_running, "Raft must not hand out the worker's entries again");
        self.entries.clear();
        self.slow_at = None;
        self.pause.begin(shared)
    }

    pub(super) fn prolong_pause(&mut self, now: Time, options: &Options) {
        self.pause.prolong(now, options);
    }

    pub(super) fn resume_if_due(&mut self, shared: &mut Shared, is_repaired: bool) {
        self.pause.end_if_due(shared, is_repaired);
    }

    /// The time at which an entry that could not be applied is retried; `Time::NEVER` unless apply
    /// is paused.
    pub(super) fn resume_at(&self) -> Time {
        self.pause.next_deadline()
    }

    // ---- Catching up ----------------------------------------------------------------------------

    pub(super) fn has_caught_up(&self) -> bool {
        self.catch_up.has_caught_up()
    }

    /// Whether the entry at `index` may have been applied before this start.
    pub(super) fn is_recovered(&self, index: Index) -> bool {
        self.catch_up.is_recovered(index)
    }

    /// Records that the state now includes `entry`.
    pub(super) fn on_applied(&mut self, entry: EntryId) {
        self.catch_up.on_applied(entry);
    }

    /// Records that a linearizable read was served, which proves that the member has caught up
    /// since its start.
    pub(super) fn on_read(&mut self) {
        self.catch_up.on_read();
    }
}

/// The interval of cluster time at which the members compare their states, if they do.
pub(super) fn compare_interval_us(shared: &Shared, cluster: &ClusterState) -> Option<u64> {
    let interval_us = shared.options.compare_interval_us;
    let is_enabled =
        shared.machine_type.has_safeguards && cluster.library_level >= LibraryLevel::SECOND;
    (is_enabled && interval_us > 0).then_some(interval_us)
}

/// Turns the side effects of applied entries into jobs: values to drop in the background, and
/// events for subscribers.
fn pass_on(shared: &mut Shared, effects: &mut Effects) {
    shared.push_all(effects.garbage.drain(..).map(Job::Discard));
    shared.push_all(effects.notices.drain(..).map(Job::Notice));
}
