//! Applies committed entries to the state, and responds to the clients that wait for them.

use std::collections::VecDeque;

use tenure_raft::{Entry, Index, Payload, Time};

use super::storage::unsaved_limit_bytes;
use super::{Halt, Replica};
use crate::apply::{self, ApplyDone, ApplyError, ApplyJob, Committed, Outcome, removed_between};
use crate::job::Job;
use crate::machine::{Effects, Garbage, StateMachine};
use crate::membership::cluster_state::ClusterCommand;
use crate::proposal::command::{self, Body};
use crate::request::Reply;
use crate::state::State;

/// The committed entries that are not applied yet.
#[derive(Clone, Default, Debug)]
pub(super) struct ApplyQueue {
    entries: VecDeque<Committed>,
    /// The time at which the first entry, which is slow, is handed to the apply worker; `None` if
    /// that entry is not known to be slow.
    slow_at: Option<Time>,
    /// Whether the apply worker is running a job.
    pub(super) is_running: bool,
}

impl<M: StateMachine> Replica<M> {
    pub(super) fn on_committed(&mut self, entries: Vec<Entry>) {
        if entries.first().is_some_and(|first| first.id.index == Index(1)) {
            self.takeover.inherit_empty_state(&self.shared, &mut self.slot);
        }
        for entry in entries {
            let (removed, is_awaited) = match &entry.payload {
                Payload::Configuration(configuration) => {
                    let before = self.shared.node.log().configuration_at(entry.id.index.previous());
                    (removed_between(before, configuration), false)
                }
                Payload::Command(bytes) => {
                    (Vec::new(), command::decode_id(bytes).is_some_and(|id| self.writes.awaits(id)))
                }
                Payload::Empty => (Vec::new(), false),
            };
            let is_replay = self.catch_up.is_recovered(entry.id.index);
            self.applying.entries.push_back(Committed { entry, removed, is_awaited, is_replay });
        }
        self.apply_fast_entries();
    }

    /// Applies committed entries in the event loop, up to the first slow entry.
    pub(super) fn apply_fast_entries(&mut self) {
        let mut last_applied = None;
        let mut effects = Effects::default();
        while self.halt.is_none()
            && self.applying.slow_at.is_none()
            && !self.applying.is_running
            && !self.storage.blocks_apply(&self.shared, &self.slot)
            && !self.takeover.is_rejected()
            && let Some(machine) = self.slot.machine()
            && let Some(committed) = self.applying.entries.front()
        {
            let index = committed.entry.id.index;
            match apply::decode::<M>(&committed.entry, self.shared.options.feature_level) {
                Err(not_understood) => self.halt = Some(Halt::NotUnderstood(not_understood)),
                Ok(Some((_, Body::Machine(command))))
                    if (M::CAPABILITIES.is_slow)(machine, &command) =>
                {
                    self.applying.slow_at = Some(self.shared.now);
                }
                // An upgrade is slow, because it saves and loads the whole state.
                Ok(Some((_, Body::Cluster(ClusterCommand::RaiseLevel { .. }))))
                    if self.slot.cluster().older_state::<M>().is_some() =>
                {
                    self.applying.slow_at = Some(self.shared.now);
                }
                Ok(decoded) => {
                    if let Some((_, Body::Cluster(command))) = &decoded
                        && !self.admits(index, command)
                    {
                        break;
                    }
                    let committed = self.applying.entries.pop_front().expect("it is the first");
                    let state = self.slot.state_mut().expect("it has the machine");
                    let outcome = state.apply(
                        &committed,
                        decoded,
                        self.shared.options.compare_entries,
                        &mut effects,
                    );
                    last_applied = Some(index);
                    self.pass_on(&mut effects);
                    self.on_applied(outcome);
                }
            }
        }
        if let Some(index) = last_applied {
            self.shared.node.on_applied(self.shared.now, index);
        }
        if self.takeover.is_rejected()
            && !self.applying.is_running
            && !self.applying.entries.is_empty()
        {
            self.applying = ApplyQueue::default();
            self.pause_apply();
        }
    }

    /// Hands a slow entry, and all entries queued after it, to the apply worker.
    pub(super) fn apply_slow_entries(&mut self) {
        if self.next_apply_deadline() <= self.shared.now
            && let Some(state) = self.slot.lend()
        {
            let entries = std::mem::take(&mut self.applying.entries);
            (self.applying.slow_at, self.applying.is_running) = (None, true);
            let level = self.shared.options.feature_level;
            let compare_entries = self.shared.options.compare_entries;
            let max_unsaved_bytes = unsaved_limit_bytes(&self.shared.options);
            self.shared.push(Job::Apply(ApplyJob {
                state,
                entries,
                level,
                compare_entries,
                max_unsaved_bytes,
            }));
        }
    }

    pub(super) fn next_apply_deadline(&self) -> Time {
        match self.applying.slow_at {
            Some(at)
                if self.slot.state().is_some()
                    && !self.storage.blocks_apply(&self.shared, &self.slot) =>
            {
                at
            }
            _ => Time::NEVER,
        }
    }

    /// Handles the result of a [`Job::Apply`]. Entries that the worker has not applied are queued
    /// again.
    pub fn on_apply_done(&mut self, now: Time, done: ApplyDone<M>) {
        self.shared.observe(now);
        assert!(self.applying.is_running, "the worker applies what it was given");
        self.applying.is_running = false;
        let ApplyDone { state, outcomes, mut effects, mut remaining, error } = done;
        self.replace_state(*state);
        self.forget_changes(self.forgotten_through);
        self.pass_on(&mut effects);
        let last_applied = outcomes.last().map(|outcome| outcome.id.index);
        for outcome in outcomes {
            self.on_applied(outcome);
        }
        if let Some(index) = last_applied {
            self.shared.node.on_applied(self.shared.now, index);
        }
        remaining.append(&mut self.applying.entries);
        self.applying.entries = remaining;
        match error {
            Some(ApplyError::NotUnderstood(error)) => self.halt = Some(Halt::NotUnderstood(error)),
            Some(ApplyError::Unreadable { .. }) => {
                self.applying.entries.clear();
                self.pause_apply();
            }
            None => {}
        }
    }

    /// Replaces the state; the old one is freed in the background.
    pub(super) fn replace_state(&mut self, state: State<M>) {
        self.shared
            .push_all(self.slot.replace(state).map(|before| Job::Discard(Garbage::new(before))));
        self.check_cluster_state();
    }

    /// Lets the state machine forget its changes up to the cursor `through`, because no later
    /// incremental snapshot begins before that cursor.
    pub(super) fn forget_changes(&mut self, through: u128) {
        self.forgotten_through = through;
        if let Some(state) = self.slot.state_mut() {
            (M::CAPABILITIES.forget_changes)(&mut state.machine, through);
        }
    }

    fn pass_on(&mut self, effects: &mut Effects) {
        self.shared.push_all(effects.garbage.drain(..).map(Job::Discard));
        self.shared.push_all(effects.notices.drain(..).map(Job::Notice));
    }

    fn on_applied(&mut self, outcome: Outcome<M::Output>) {
        let Outcome {
            id,
            entry_bytes,
            state_bytes,
            state_hash,
            log_hash,
            proposal,
            output,
            changes_cluster,
        } = outcome;
        self.catch_up.on_applied(id);
        // The states after the entries that were recovered at the start are not compared.
        if let Some(hash) = state_hash
            && !self.catch_up.is_recovered(id.index)
        {
            self.integrity.note_state_hash(&mut self.shared, self.slot.cluster(), id.index, hash);
        }
        if let Some(hash) = log_hash {
            self.integrity.note_log_hash(id.index, hash);
        }
        self.storage.on_applied(id.index, entry_bytes as u64, state_bytes);
        if changes_cluster {
            self.membership.advance_version();
            self.check_cluster_state();
        }
        let request = self.writes.on_applied(self.shared.now, id.term, proposal);
        // If the request has timed out, its client already has a response.
        if let (Some(request), Some(output)) = (request, output) {
            self.shared.push(Job::Reply { request, reply: Reply::Write(output), index: id.index });
        }
    }
}
