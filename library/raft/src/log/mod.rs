//! The core's view of the log: the index and term of each entry, and how much of the log is
//! durable, committed and applied.
//!
//! ```text
//!   start │ first ……… applied ……… commit ……… persisted ……… submitted ……… last
//!         │ compacted below        (persisted and commit may be in either order)
//! ```
//!
//! Old entries are not kept in memory. Beyond a size limit they are evicted once they are applied
//! and durable, and an effect reads them back when a slow follower needs them. The *terms* of the
//! whole log stay in memory, run-length encoded. A log has few terms, and the consistency check and
//! the search for a common entry then never need the disk.
//!
//! The configuration is part of the log's state: appended with its entry, rolled back with it,
//! carried by the snapshot (paper §6: "a server always uses the latest configuration in its log").

use std::collections::VecDeque;

use crate::{ClusterTime, Configuration, Entry, EntryId, Index, LogSlice, Payload, Snapshot, Term};

/// A run of consecutive entries that have the same term, beginning at index `first`.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct TermRun {
    first: Index,
    term: Term,
}

/// The result of merging the entries of an AppendEntries request into the log.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Splice {
    /// The leader's entries were rejected: the log lacks the entry that precedes them, or their
    /// timestamps are earlier than those in the log.
    Missing,
    /// The leader's entries were merged: the log now matches the leader's up to the last of them.
    Done {
        /// The first index whose entry was replaced by the leader's, if any.
        truncated: Option<Index>,
        /// Whether a configuration entry was appended or truncated.
        reconfigured: bool,
    },
}

/// The in-memory state of one server's log: the terms of all entries, the most recent entries, and
/// the persisted, commit and applied indexes.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct RaftLog {
    /// The last compacted entry, which precedes the first entry of the log.
    start: EntryId,
    terms: Vec<TermRun>,
    last_index: Index,
    /// The newest entries, contiguous up to `last_index`.
    recent: VecDeque<Entry>,
    recent_bytes: usize,
    /// The highest index that has been passed to the caller for writing.
    submitted_index: Index,
    /// The highest index that is durable on this server.
    pub(crate) persisted_index: Index,
    pub(crate) commit_index: Index,
    /// The highest index that has been passed to the caller for applying.
    pub(crate) applying_index: Index,
    pub(crate) last_applied: Index,
    /// The timestamp of the entry at `last_applied`.
    applied_time: ClusterTime,
    /// The metadata of the newest snapshot that the caller holds.
    pub(crate) snapshot: Snapshot,
    /// The configurations appended after the snapshot, each with the index of its entry, in log
    /// order.
    configurations: Vec<(Index, Configuration)>,
}

impl RaftLog {
    /// Rebuilds the log after a restart, with `snapshot` applied.
    ///
    /// The durable log begins after the entry `start`, and ends with `entries`. The caller need not
    /// load the oldest entries if the snapshot covers them. `unread` then gives their terms, as the
    /// id of the first entry of each term.
    ///
    /// # Panics
    /// If the arguments are inconsistent, which means that the caller's recovery has a bug.
    pub(crate) fn restore(
        snapshot: Snapshot,
        start: EntryId,
        unread: &[EntryId],
        entries: Vec<Entry>,
    ) -> RaftLog {
        let snapshot_index = snapshot.last_included.index;
        assert!(start.index <= snapshot_index, "the log must reach back to the snapshot");
        let mut log = RaftLog {
            start,
            terms: Vec::new(),
            last_index: start.index,
            recent: VecDeque::new(),
            recent_bytes: 0,
            submitted_index: start.index,
            persisted_index: start.index,
            commit_index: snapshot_index,
            applying_index: snapshot_index,
            last_applied: snapshot_index,
            applied_time: snapshot.time,
            snapshot,
            configurations: Vec::new(),
        };
        if let Some(first) = unread.first() {
            assert_eq!(first.index, start.index.next(), "the log has no hole behind its start");
            log.terms = unread
                .iter()
                .map(|&EntryId { term, index }| TermRun { first: index, term })
                .collect();
            log.last_index =
                entries.first().map_or(snapshot_index, |entry| entry.id.index.previous());
            let last_unread = unread.last().map_or(start.index, |last| last.index);
            assert!(last_unread <= log.last_index, "what is not read comes before what is");
            assert!(log.last_index <= snapshot_index, "all that is to be applied has been read");
        }
        for entry in entries {
            log.append(entry);
        }
        assert!(
            log.matches(log.snapshot.last_included),
            "the log must contain the snapshot's last entry"
        );
        log.submitted_index = log.last_index;
        log.persisted_index = log.last_index;
        log
    }

    /// The index of the first entry that has not been compacted.
    pub fn first_index(&self) -> Index {
        self.start.index.next()
    }

    /// The id of the entry before [`RaftLog::first_index`]: the last compacted entry, or
    /// [`EntryId::ZERO`].
    pub fn start(&self) -> EntryId {
        self.start
    }

    /// The index of the last entry, or of [`RaftLog::start`] if the log is empty.
    pub fn last_index(&self) -> Index {
        self.last_index
    }

    /// The id of the last entry, or [`RaftLog::start`] if the log is empty.
    pub fn last(&self) -> EntryId {
        EntryId {
            term: self.terms.last().map_or(self.start.term, |run| run.term),
            index: self.last_index,
        }
    }

    /// The last index that is durable on this server.
    pub fn persisted_index(&self) -> Index {
        self.persisted_index
    }

    /// The last index that is known to be committed.
    pub fn commit_index(&self) -> Index {
        self.commit_index
    }

    /// The last index that the state machine has applied.
    pub fn last_applied(&self) -> Index {
        self.last_applied
    }

    /// The timestamp of the last applied entry.
    pub fn applied_time(&self) -> ClusterTime {
        self.applied_time
    }

    /// The metadata of the newest snapshot that the caller has taken, installed or restored.
    pub fn snapshot(&self) -> &Snapshot {
        &self.snapshot
    }

    /// The total size of the entries held in memory, in bytes.
    pub fn recent_bytes(&self) -> usize {
        self.recent_bytes
    }

    /// The term of the entry at `index`, or `None` if the index is before [`RaftLog::start`] or
    /// after the last entry.
    pub fn term_at(&self, index: Index) -> Option<Term> {
        if index == self.start.index {
            return Some(self.start.term);
        }
        if index < self.start.index || index > self.last_index {
            return None;
        }
        if let Some(run) = self.terms.last().filter(|run| run.first <= index) {
            return Some(run.term);
        }
        let following = self.terms.partition_point(|run| run.first <= index);
        Some(self.terms[following - 1].term)
    }

    /// The id of the entry at `index`, or `None` if the index is before [`RaftLog::start`] or after
    /// the last entry.
    pub(crate) fn find(&self, index: Index) -> Option<EntryId> {
        self.term_at(index).map(|term| EntryId { term, index })
    }

    /// The id of the entry at `index`. Panics if the index is outside the log.
    pub(crate) fn id_at(&self, index: Index) -> EntryId {
        self.find(index).expect("an index between the log's start and its end")
    }

    /// Whether the log has an entry with the index and term of `id`. If so, all earlier entries
    /// also match any other log that contains `id` (the Log Matching Property, paper §5.3).
    pub fn matches(&self, id: EntryId) -> bool {
        self.term_at(id.index) == Some(id.term)
    }

    /// Returns the last entry at which this log could match another log that ends with `id`: the
    /// last one whose index and term are both at most those of `id`. Returns `None` if that entry
    /// would be before the start of this log.
    pub(crate) fn last_not_after(&self, id: EntryId) -> Option<EntryId> {
        let index = id.index.min(self.last_index);
        if index < self.start.index {
            return None;
        }
        if self.term_at(index).is_some_and(|term| term <= id.term) {
            return Some(self.id_at(index));
        }
        // Skip all runs with a later term than `id`, without looking at their entries.
        let later = self.terms.partition_point(|run| run.term <= id.term);
        let before = self.terms.get(later).map_or(self.start.index, |run| run.first.previous());
        (before > self.start.index || self.start.term <= id.term).then(|| self.id_at(before))
    }

    /// The active configuration: the newest in the log, committed or not.
    pub fn configuration(&self) -> &Configuration {
        self.configurations
            .last()
            .map_or(&self.snapshot.configuration, |(_, configuration)| configuration)
    }

    /// The index of the entry with the active configuration; for a configuration from a snapshot,
    /// the snapshot's last entry.
    pub fn configuration_index(&self) -> Index {
        self.configurations.last().map_or(self.snapshot.last_included.index, |(at, _)| *at)
    }

    /// The configuration that was active at `index`, which must not be before the snapshot's last
    /// entry.
    pub fn configuration_at(&self, index: Index) -> &Configuration {
        let following = self.configurations.partition_point(|(at, _)| *at <= index);
        match following.checked_sub(1) {
            Some(position) => &self.configurations[position].1,
            None => &self.snapshot.configuration,
        }
    }

    /// Iterates over the newest configuration that is known to be committed, and all later ones.
    pub(crate) fn configurations_since_commit(&self) -> impl Iterator<Item = &Configuration> {
        let following = self.configurations.partition_point(|(at, _)| *at <= self.commit_index);
        let later = self.configurations[following..].iter().map(|(_, configuration)| configuration);
        std::iter::once(self.configuration_at(self.commit_index)).chain(later)
    }

    /// Appends an entry, which must directly follow the last one.
    pub(crate) fn append(&mut self, entry: Entry) {
        assert_eq!(entry.id.index, self.last_index.next(), "entries are appended without a hole");
        assert!(entry.id.term >= self.last().term, "terms in a log never decrease");
        // Recovery may append entries that the snapshot covers, whose timestamps are earlier than
        // the snapshot's.
        let is_covered = entry.id.index <= self.snapshot.last_included.index;
        assert!(is_covered || entry.time >= self.last_time(), "times in a log never decrease");
        if self.terms.last().is_none_or(|run| run.term < entry.id.term) {
            self.terms.push(TermRun { first: entry.id.index, term: entry.id.term });
        }
        if let Payload::Configuration(configuration) = &entry.payload
            && entry.id.index > self.snapshot.last_included.index
        {
            self.configurations.push((entry.id.index, Configuration::clone(configuration)));
        }
        self.last_index = entry.id.index;
        self.recent_bytes += entry.size_bytes();
        self.recent.push_back(entry);
    }

    /// The timestamp of the last entry.
    ///
    /// This needs no disk access: an entry that is not in memory has been applied, and applied
    /// entries are never truncated.
    pub fn last_time(&self) -> ClusterTime {
        self.recent.back().map_or(self.applied_time, |entry| entry.time.max(self.applied_time))
    }

    /// The timestamp of the entry at `index`, which must not have been applied; `None` if the log
    /// ends before it.
    pub(crate) fn time_at(&self, index: Index) -> Option<ClusterTime> {
        self.recent_from(index).next().map(|entry| entry.time)
    }

    /// The timestamp of the entry that precedes `index`. The entry at `index` must not have been
    /// applied.
    fn time_before(&self, index: Index) -> ClusterTime {
        let before = self.recent_from(index.previous()).next();
        let known =
            before.filter(|entry| entry.id.index < index && entry.id.index > self.last_applied);
        known.map_or(self.applied_time, |entry| entry.time)
    }

    /// Merges a leader's slice into the log, truncating the log at the first conflicting entry.
    ///
    /// Matching entries are kept, and so are the entries after them: a stale or duplicated message
    /// must not delete what a later message appended (paper figure 2, AppendEntries 3: only a
    /// *conflicting* entry causes truncation).
    pub(crate) fn splice(&mut self, slice: LogSlice) -> Splice {
        if !self.matches(slice.prev()) {
            return Splice::Missing;
        }
        let mut truncated = None;
        let mut reconfigured = false;
        for entry in slice.into_entries() {
            if self.matches(entry.id) {
                continue;
            }
            if entry.time < self.time_before(entry.id.index) {
                // No leader can have sent this slice: a leader's clock continues from the
                // timestamps in its log.
                return Splice::Missing;
            }
            if entry.id.index <= self.last_index {
                truncated = Some(entry.id.index);
                reconfigured |= self.configuration_index() >= entry.id.index;
                self.truncate_from(entry.id.index);
            }
            reconfigured |= matches!(entry.payload, Payload::Configuration(_));
            self.append(entry);
        }
        Splice::Done { truncated, reconfigured }
    }

    fn truncate_from(&mut self, first: Index) {
        assert!(first > self.commit_index, "a committed entry is never deleted (paper §5.4.3)");
        let last = first.previous();
        while let Some(entry) = self.recent.pop_back_if(|entry| entry.id.index >= first) {
            self.recent_bytes -= entry.size_bytes();
        }
        self.terms.retain(|run| run.first < first);
        self.configurations.retain(|(at, _)| *at < first);
        self.last_index = last;
        self.submitted_index = self.submitted_index.min(last);
        self.persisted_index = self.persisted_index.min(last);
    }

    /// Returns the entries that have not yet been passed to the caller for writing, and marks them
    /// as submitted.
    pub(crate) fn take_unwritten(&mut self) -> Vec<Entry> {
        let entries = self.copy_recent(self.submitted_index.next(), self.last_index, usize::MAX);
        self.submitted_index = self.last_index;
        entries
    }

    /// Whether [`RaftLog::take_unwritten`] would return any entries.
    pub(crate) fn has_unwritten(&self) -> bool {
        self.submitted_index < self.last_index
    }

    /// Returns the next committed and durable entries to apply, and marks them as passed to the
    /// caller. The batch is limited to `max_bytes`, except that its first entry may be larger.
    ///
    /// Waiting for local durability is a design choice: the state machine never depends on entries
    /// that this server could still lose.
    pub(crate) fn take_unapplied(&mut self, max_bytes: usize) -> Vec<Entry> {
        let end = self.commit_index.min(self.persisted_index);
        if self.applying_index >= end {
            return Vec::new();
        }
        let entries = self.copy_recent(self.applying_index.next(), end, max_bytes);
        if let Some(entry) = entries.last() {
            self.applying_index = entry.id.index;
        }
        entries
    }

    /// Returns the entries from index `first` on, up to `max_bytes` (the first entry may be
    /// larger). Returns `None` if the entry at `first` has been evicted from memory.
    pub(crate) fn recent_slice(&self, first: Index, max_bytes: usize) -> Option<Vec<Entry>> {
        (!self.has_dropped(first)).then(|| self.copy_recent(first, self.last_index, max_bytes))
    }

    /// Whether the entry at `index` has been evicted from memory.
    pub(crate) fn has_dropped(&self, index: Index) -> bool {
        index.0 + self.recent.len() as u64 <= self.last_index.0
    }

    /// Clones the entries from `first` to `last`, up to `max_bytes` (the first entry may be
    /// larger). The entries must be in memory.
    fn copy_recent(&self, first: Index, last: Index, max_bytes: usize) -> Vec<Entry> {
        /// The maximum number of entries for which the result is preallocated. The requested range
        /// may be far longer than what fits into `max_bytes`.
        const USUAL_BATCH: usize = 64;
        let position =
            |index: Index| self.recent.len() - (self.last_index.next().0 - index.0) as usize;
        if first > last {
            return Vec::new();
        }
        let positions = position(first)..position(last) + 1;
        let mut entries = Vec::with_capacity(positions.len().min(USUAL_BATCH));
        let mut bytes = 0;
        for entry in positions.map(|at| &self.recent[at]) {
            bytes += entry.size_bytes();
            if bytes > max_bytes && !entries.is_empty() {
                break;
            }
            entries.push(entry.clone());
        }
        entries
    }

    /// The total size in bytes of the in-memory entries from `first` to `last`, inclusive.
    pub(crate) fn bytes_between(&self, first: Index, last: Index) -> usize {
        self.recent_from(first)
            .take_while(|entry| entry.id.index <= last)
            .map(Entry::size_bytes)
            .sum()
    }

    /// Iterates over the entries that have not been applied, committed or not.
    pub fn unapplied(&self) -> impl Iterator<Item = &Entry> {
        self.recent_from(self.last_applied.next())
    }

    fn recent_from(&self, first: Index) -> impl Iterator<Item = &Entry> {
        let skip = match self.recent.front() {
            Some(entry) => first.0.saturating_sub(entry.id.index.0) as usize,
            None => 0,
        };
        self.recent.range(skip.min(self.recent.len())..)
    }

    /// Advances the commit index to `index`, and returns the id of the entry there.
    pub(crate) fn commit_to(&mut self, index: Index) -> EntryId {
        assert!(index >= self.commit_index, "the commit index never decreases (paper figure 2)");
        assert!(index <= self.last_index, "only entries that exist are committed");
        self.commit_index = index;
        self.id_at(index)
    }

    /// Evicts entries from memory, oldest first, until at most `max_bytes` remain. Only applied and
    /// durable entries up to index `last` are evicted.
    pub(crate) fn shrink(&mut self, last: Index, max_bytes: usize) {
        let droppable = last.min(self.last_applied).min(self.persisted_index);
        while self.recent_bytes > max_bytes
            && let Some(entry) = self.recent.pop_front_if(|entry| entry.id.index <= droppable)
        {
            self.recent_bytes -= entry.size_bytes();
        }
    }

    /// Records that the entries up to `index` have been applied.
    pub(crate) fn applied(&mut self, index: Index) {
        assert!(index <= self.applying_index, "only what was given out is applied");
        assert!(index >= self.last_applied, "the state machine never goes back");
        if index > self.last_applied {
            let entry = self.recent_from(index).next().expect("what is not applied is in memory");
            self.applied_time = entry.time;
            self.last_applied = index;
        }
    }

    /// Returns the metadata for a snapshot taken at the last applied entry.
    pub fn applied_snapshot(&self) -> Snapshot {
        Snapshot {
            last_included: self.id_at(self.last_applied),
            time: self.applied_time,
            configuration: self.configuration_at(self.last_applied).clone(),
        }
    }

    /// Records a snapshot of the state at an applied index.
    pub(crate) fn record_snapshot(&mut self, snapshot: Snapshot) {
        let last_included = snapshot.last_included.index;
        assert!(last_included <= self.last_applied, "a snapshot holds applied entries");
        assert!(last_included >= self.snapshot.last_included.index, "snapshots move forward");
        assert!(self.matches(snapshot.last_included), "a snapshot ends with an entry of the log");
        self.configurations.retain(|(at, _)| *at > last_included);
        self.snapshot = snapshot;
    }

    /// Discards the entries up to `through`, which the snapshot covers.
    pub(crate) fn compact(&mut self, through: Index) {
        assert!(
            through <= self.snapshot.last_included.index,
            "only what a snapshot holds is compacted"
        );
        if through <= self.start.index {
            return;
        }
        let start = self.id_at(through);
        while let Some(entry) = self.recent.pop_front_if(|entry| entry.id.index <= through) {
            self.recent_bytes -= entry.size_bytes();
        }
        let following = self.terms.partition_point(|run| run.first <= through);
        self.terms.drain(..following - 1);
        self.terms[0].first = through.next();
        if through == self.last_index
            || self.terms.get(1).is_some_and(|run| run.first == through.next())
        {
            self.terms.remove(0);
        }
        self.start = start;
    }

    /// Installs a snapshot whose last entry is committed and durable in this log. The entries that
    /// it covers count as applied and are compacted; later entries are kept.
    pub(crate) fn skip_to(&mut self, snapshot: Snapshot) {
        let last = snapshot.last_included.index;
        assert!(
            last <= self.commit_index.min(self.persisted_index),
            "only what could be applied is skipped"
        );
        self.applying_index = last;
        self.applied(last);
        self.record_snapshot(snapshot);
        self.compact(last);
    }

    /// Replaces the whole log with a snapshot, which must be ahead of the commit index.
    pub(crate) fn reset_to(&mut self, snapshot: Snapshot) {
        let start = snapshot.last_included;
        assert!(
            start.index > self.commit_index,
            "an installed snapshot is ahead of what is committed here"
        );
        *self = RaftLog::restore(snapshot, start, &[], Vec::new());
    }
}

#[cfg(test)]
mod tests;
