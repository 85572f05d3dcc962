//! Applies committed entries to the state, and answers the clients that wait for them.

use tenure_raft::{Entry, Payload, Time};
use tenure_store::{Applied, Store};

use super::{Halt, Replica};
use crate::apply::{ApplyDone, ApplyJob, Executable, Outcome, removed_between};
use crate::job::Job;
use crate::request::Written;

impl Replica {
    /// Executes entries in place until one would take long. The worker gets that one and all entries behind it.
    pub(super) fn apply(&mut self, entries: Vec<Entry>) {
        assert!(!self.is_applying, "one batch at a time is given out to be applied");
        let mut last_applied = None;
        let mut left = entries.into_iter();
        while let Some(entry) = left.next() {
            let Some(executable) = self.parse(&entry) else { break };
            if executable.is_heavy(&self.store, self.options.max_inline_keys) {
                let behind = left.map_while(|entry| self.parse(&entry));
                let entries: Vec<Executable> = std::iter::once(executable).chain(behind).collect();
                self.is_applying = true;
                let store = Box::new(self.store.fork());
                let compare_entries = self.options.compare_entries;
                self.jobs.push_back(Job::Apply(ApplyJob { store, entries, compare_entries }));
                break;
            }
            last_applied = Some(entry.id.index);
            let outcome = executable.execute(&mut self.store, self.options.compare_entries);
            self.jobs.extend(self.store.take_garbage().map(Job::Discard));
            self.on_executed(outcome);
        }
        if let Some(index) = last_applied {
            self.node.on_applied(self.now, index);
        }
    }

    /// Parses an entry. None if this member cannot execute it: then it stops, and applies nothing further.
    fn parse(&mut self, entry: &Entry) -> Option<Executable> {
        if self.halt.is_some() {
            return None;
        }
        let removed = || match &entry.payload {
            Payload::Configuration(configuration) => {
                let before = self.node.log().configuration_at(entry.id.index.previous());
                removed_between(before, configuration)
            }
            Payload::Empty | Payload::Command(_) => Vec::new(),
        };
        let is_awaited = |proposal| self.writes.awaits(proposal);
        let parsed = Executable::parse(entry, removed, is_awaited, self.options.feature_level);
        parsed.map_err(|not_understood| self.halt = Some(Halt::NotUnderstood(not_understood))).ok()
    }

    /// The worker has executed its entries.
    pub fn on_apply_done(&mut self, now: Time, done: ApplyDone) {
        self.observe(now);
        assert!(self.is_applying, "the worker executes what it was given");
        self.is_applying = false;
        let ApplyDone { store, outcomes, garbage } = done;
        self.replace_store(*store);
        self.store.forget_compacted_tombstones(self.buried_through);
        self.jobs.extend(garbage.into_iter().map(Job::Discard));
        let last = outcomes.last().map(|outcome| outcome.id.index);
        for outcome in outcomes {
            self.on_executed(outcome);
        }
        self.node.on_applied(self.now, last.expect("a job has entries"));
    }

    /// Replaces the state; the old one is freed in the background.
    pub(super) fn replace_store(&mut self, store: Store) {
        let before = std::mem::replace(&mut self.store, store);
        self.jobs.push_back(Job::Discard(before.into_garbage()));
        self.check_table_of_cluster();
    }

    /// From now on no part of a checkpoint will begin at a revision before `revision`.
    pub(super) fn forget_compacted_tombstones(&mut self, revision: i64) {
        self.buried_through = revision;
        self.store.forget_compacted_tombstones(revision);
    }

    fn on_executed(&mut self, outcome: Outcome) {
        let Outcome {
            id,
            size_bytes,
            added_bytes,
            operations,
            state_hash,
            proposal,
            applied,
            changes_roster,
            compacted,
        } = outcome;
        self.operations += operations;
        self.start.on_applied(id);
        if let Some(hash) = state_hash {
            self.note_state(id.index.0, hash);
        }
        self.checkpoint.on_applied(size_bytes.max(added_bytes));
        self.log_size.add(id.index.0, size_bytes as u64);
        if changes_roster {
            self.membership_version += 1;
            self.check_table_of_cluster();
        }
        if let Some((before, revision)) = compacted {
            let is_recovered = self.start.is_recovered(id.index);
            self.jobs.push_back(Job::Compacted { before, revision, is_recovered });
        }
        let request = self.writes.on_applied(self.now, id.term, proposal);
        // A client that has given up gets no answer.
        if let (Some(request), Some(applied)) = (request, applied) {
            let raft_term = self.node.current_term().0;
            let Applied { result, revision, changes: _ } = applied;
            self.end_write(request, Ok(Written { result, revision, raft_term }));
        }
    }
}
