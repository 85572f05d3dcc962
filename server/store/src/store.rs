//! The state machine: it applies entries and returns answers.

use std::collections::BTreeMap;

use crate::garbage::Garbage;
use crate::snapshot::Snapshot;
use crate::state::State;
use crate::table::{Applying, Responses};
use crate::tables::leases::MAX_LEASES_IN_ENTRY;
use crate::tables::znodes::{Outcome, Tree};
use crate::watch::Changes;
use crate::{
    Alarm, ApiVersion, Applied, AppliedSummary, Command, Cursor, Limits, OperationCounts,
    Rejection, Revision, StateHash, Users, ValueError, ValueView, Values, check,
};

/// The replicated state, changed by one entry after another.
///
/// ```
/// use bytes::Bytes;
/// use tenure_store::{Command, PutRequest, RangeRequest, Store};
///
/// let key = Bytes::from_static(b"colour");
/// let mut store = Store::new();
/// let put = PutRequest { key: key.clone(), value: Bytes::from_static(b"red"), ..PutRequest::default() };
/// let applied = store.apply(1, &Command::put(put));
/// assert_eq!(applied.revision, 2);
///
/// let snapshot = store.snapshot();
/// let answer = snapshot.range(&RangeRequest { key, ..RangeRequest::default() }).unwrap();
/// assert_eq!(answer.kvs[0].value.read().unwrap(), "red");
/// ```
#[derive(Clone, Debug)]
pub struct Store {
    state: State,
    /// The time of the following entries, by the cluster's clock, in microseconds. Each entry has
    /// its own, so this is not part of the state.
    time_us: u64,
    /// Memory to be freed after the last entry.
    garbage: Option<Garbage>,
    /// What the last command has done to the znodes.
    outcome: Option<Outcome>,
    /// What was executed since the caller last asked.
    operations: OperationCounts,
}

impl Default for Store {
    fn default() -> Self {
        Self::new()
    }
}

impl Store {
    /// The empty store, at revision 1, with no entry applied.
    pub fn new() -> Self {
        Self::from_state(State::default())
    }

    pub(crate) fn from_state(state: State) -> Self {
        Self {
            state,
            time_us: 0,
            garbage: None,
            outcome: None,
            operations: OperationCounts::default(),
        }
    }

    /// Sets the time of the next entry, by the cluster's clock, in microseconds.
    pub fn set_time(&mut self, time_us: u64) {
        self.time_us = time_us;
    }

    /// Sets the term of the next entry, after its time. It must be called for the first entry of
    /// each term.
    pub fn set_term(&mut self, term: u64) {
        if self.state.tables.cluster.awaits_timeline {
            self.begin_timeline(term);
        }
        self.state.tables.tree.on_term(term, self.time_us);
    }

    /// Continues after writes may have been lost, by a restore or a forced new cluster, so that
    /// clients notice it.
    ///
    /// `term` was taken from the wall clock, and is above every revision that the lost cluster, or
    /// an earlier restore, can have reached. It becomes the revision, and zxids rise in proportion.
    /// The history is compacted, so that watches end instead of missing events. All leases get
    /// their full TTL, since a renewal may be among the lost writes. ZooKeeper sessions cannot be
    /// resumed, and keep their ephemeral znodes for one more timeout.
    pub fn begin_timeline(&mut self, term: u64) {
        /// The least jump, if the clock has not been set. It is the one that etcd's documentation
        /// recommends.
        const MIN_JUMP: u64 = 1_000_000_000;
        /// An import from ZooKeeper has its epoch in the high half of a zxid, which has to stay
        /// below too.
        const ZXIDS_PER_REVISION: i64 = 1 << 12;
        const MAX_NUMBER: i64 = 1 << 61;
        // A number that is ahead of the clock, after a manual bump, still gets another one from
        // each restore.
        let jump = |number: i64, clock: i64| {
            if number < clock { clock } else { (number + clock).min(MAX_NUMBER).max(number + 1) }
        };
        let tables = &mut self.state.tables;
        let clock = term.clamp(MIN_JUMP, 1 << 48) as i64;
        tables.cluster.awaits_timeline = false;
        tables.keys.skip_to(jump(tables.keys.revision(), clock));
        tables.tree.skip_to(jump(tables.tree.zxid(), clock * ZXIDS_PER_REVISION));
        tables.leases.restart(self.time_us);
        tables.tree.fence_sessions();
    }

    /// Lets no existing lease be renewed again: see [`Lease::fenced`](crate::Lease::fenced).
    pub fn fence_leases(&mut self) {
        self.state.tables.leases.fence();
    }

    /// Applies the command of the entry at `index`, which must be the one after the last.
    ///
    /// A function of the state and the command alone, so that members that apply the same entries
    /// stay equal (behaviour M1). A rejected command changes only the applied index; so does a
    /// command that should not be in the log at all (see [`check()`](crate::check())).
    ///
    /// It never reads from a disk. If values are in files, [heavy](Self::is_heavy) commands need
    /// [`Self::try_apply`].
    pub fn apply(&mut self, index: u64, command: &Command) -> Applied {
        self.run(index, command, Responses::All)
    }

    /// Like [`Self::apply`], but large reads of a transaction are deferred
    /// ([`crate::ResponseOp::Deferred`]): a large response must not delay the following entries.
    pub fn apply_lazily(&mut self, index: u64, command: &Command) -> Applied {
        self.run(index, command, Responses::Small)
    }

    /// Like [`Self::apply`], but without creating a response. Almost all entries are applied this
    /// way: by the members that did not take the request, and at a restart. The resulting state is
    /// the same.
    pub fn apply_without_response(&mut self, index: u64, command: &Command) -> AppliedSummary {
        let Applied { result, revision, changes } = self.run(index, command, Responses::None);
        AppliedSummary { result: result.map(drop), revision, changes }
    }

    /// Like [`Self::apply_lazily`] if the response `is_awaited`; otherwise it is incomplete. It may
    /// wait for a disk. If a value cannot be read, nothing has changed: another member would have
    /// had another result.
    pub fn try_apply(
        &mut self,
        index: u64,
        command: &Command,
        is_awaited: bool,
    ) -> Result<Applied, ValueError> {
        let before = self.state.clone();
        let operations = self.operations;
        let applied = self.execute(
            index,
            command,
            if is_awaited { Responses::Small } else { Responses::None },
        );
        let Err(Rejection::Unreadable(error)) = applied.result else { return Ok(applied) };
        (self.state, self.operations) = (before, operations);
        Err(error)
    }

    fn run(&mut self, index: u64, command: &Command, responses: Responses) -> Applied {
        self.values_mut().forbids_reads = true;
        let applied = self.execute(index, command, responses);
        self.values_mut().forbids_reads = false;
        applied
    }

    fn execute(&mut self, index: u64, command: &Command, responses: Responses) -> Applied {
        self.state.advance_applied_index(index);
        let mut applying = Applying::new(responses, self.time_us);
        let checked = check(command, &Limits::NONE);
        let result = checked.and_then(|()| self.state.tables.execute(command, &mut applying));
        (self.garbage, self.outcome) = (applying.garbage, applying.outcome);
        self.operations += applying.operations;
        let revision = applying.done_at.unwrap_or(self.state.keys().revision());
        Applied { result, revision, changes: applying.changes }
    }

    /// Skips the entry at `index`, which has no command: a new leader's no-op entry, or a
    /// configuration that removes no member.
    pub fn apply_nothing(&mut self, index: u64) {
        self.state.advance_applied_index(index);
    }

    /// Applies the configuration in the entry at `index`, which removes the members `removed`:
    /// their alarms end.
    pub fn apply_removal(&mut self, index: u64, removed: &[u64]) {
        self.state.advance_applied_index(index);
        for &id in removed {
            self.state.tables.cluster.remove(id);
        }
    }

    pub(crate) fn into_state(self) -> State {
        self.state
    }

    /// A fork: another store with the same state, which changes independently. It only costs a few
    /// counters.
    #[must_use]
    pub fn fork(&self) -> Store {
        Self {
            state: self.state.clone(),
            time_us: self.time_us,
            garbage: None,
            outcome: None,
            operations: OperationCounts::default(),
        }
    }

    /// Discards the whole state. The caller can drop the garbage in the background.
    pub fn into_garbage(self) -> Garbage {
        Garbage::new(vec![Box::new(self.state)])
    }

    /// Whether applying the command may take more work than `keys` small keys do, besides that for
    /// its own bytes, or may read from a disk.
    pub fn is_heavy(&self, command: &Command, keys: usize) -> bool {
        self.state.tables.is_heavy(command, keys, false)
    }

    /// Memory to be freed after the last entry, if it is much: a compaction leaves some hundred
    /// megabytes. The caller can drop it in the background; otherwise it is freed with the next
    /// entry.
    pub fn take_garbage(&mut self) -> Option<Garbage> {
        self.garbage.take()
    }

    /// What the last command has done, if it was one on znodes.
    pub fn take_outcome(&mut self) -> Option<Outcome> {
        self.outcome.take()
    }

    /// The operations that were executed since the last call.
    pub fn take_operations(&mut self) -> OperationCounts {
        std::mem::take(&mut self.operations)
    }

    /// Panics with a message if an invariant is violated; for tests and simulations. Computes every
    /// sum from scratch, so it takes time in proportion to the state.
    pub fn check_invariants(&self) {
        self.state.check_invariants();
    }

    /// The current state, for readers. It only costs a few counters, and later changes do not
    /// affect it.
    pub fn snapshot(&self) -> Snapshot {
        Snapshot::new(self.state.clone(), self.time_us)
    }

    /// When the next lease expires if it is not renewed, by the cluster's clock, in microseconds.
    pub fn next_lease_end_us(&self) -> Option<u64> {
        self.state.leases().by_end().next().map(|lease| lease.end_us)
    }

    /// The expired leases, the earliest first, at most as many as one entry can end.
    pub fn leases_over(&self, now_us: u64) -> Vec<i64> {
        let over = self.state.leases().by_end().take_while(|lease| lease.end_us <= now_us);
        over.take(MAX_LEASES_IN_ENTRY).map(|lease| lease.id).collect()
    }

    /// How many leases there are.
    pub fn lease_count(&self) -> usize {
        self.state.leases().len()
    }

    /// The history of changes, for watches. It only costs a few counters. Unlike a snapshot it does
    /// not make later writes more expensive.
    pub fn changes(&self) -> Changes {
        self.state.keys().changes()
    }

    /// Discards the compacted tombstones up to `revision`: no further part of a checkpoint will
    /// begin before it. Does not change the state that members compare.
    pub fn forget_compacted_tombstones(&mut self, revision: i64) {
        self.state.tables.keys.compacted_tombstones_mut().forget_through(revision);
    }

    /// Discards the tombstones of keys and znodes that no further part of a checkpoint needs.
    pub fn forget_deletions(&mut self, through: Cursor) {
        self.forget_compacted_tombstones(through.revision);
        self.state.tables.tree.forget_deletions(through.zxid);
    }

    /// The position in the history of the whole state.
    pub fn cursor(&self) -> Cursor {
        Cursor { revision: self.revision(), zxid: self.tree().zxid() }
    }

    /// The znodes.
    pub fn tree(&self) -> &Tree {
        &self.state.tables.tree
    }

    /// The index of the last entry applied; 0 before the first.
    pub fn applied_index(&self) -> u64 {
        self.state.applied_index()
    }

    /// The latest revision; 1 in an empty store.
    pub fn revision(&self) -> i64 {
        self.state.keys().revision()
    }

    /// The oldest revision that can be read; -1 before the first compaction.
    pub fn compact_revision(&self) -> i64 {
        self.state.keys().compact_revision()
    }

    /// A hash that is equal on all members with the same applied index. It costs a few
    /// instructions.
    pub fn state_hash(&self) -> StateHash {
        self.state.hash()
    }

    /// The part of that hash that covers the keys, their history and the revisions.
    pub fn keys_hash(&self) -> u64 {
        self.state.keys().hash()
    }

    /// The size beyond which puts are refused, in bytes; none without a limit.
    pub fn quota_bytes(&self) -> Option<u64> {
        self.state.cluster().quota_bytes()
    }

    /// The alarms in force.
    pub fn alarms(&self) -> impl ExactSizeIterator<Item = Alarm> + '_ {
        self.state.cluster().alarms().iter()
    }

    /// The target version of a downgrade in progress.
    pub fn downgrade(&self) -> Option<ApiVersion> {
        self.state.cluster().downgrade()
    }

    /// The users and roles.
    pub fn users(&self) -> &Users {
        self.state.users()
    }

    /// How many keys there are.
    pub fn key_count(&self) -> usize {
        self.state.keys().key_count()
    }

    /// The storage of the values that records hold by reference.
    pub fn values(&self) -> &Values {
        &self.state.keys().values
    }

    /// The locations of values, to move them. Each must stay in memory or in a file as long as
    /// [`Self::puts`] has it.
    pub fn values_mut(&mut self) -> &mut Values {
        &mut self.state.tables.keys.values
    }

    /// The revision and the value of every put that can still be read, in no order.
    pub fn puts(&self) -> impl Iterator<Item = (Revision, ValueView<'_>)> {
        let keys = self.state.keys();
        let records = keys.records_below_compaction(0).chain(keys.changes_from(0));
        records
            .filter(|record| !record.is_tombstone())
            .map(|record| (record.revision(), record.value()))
    }

    /// The size without the values that [may be in files](crate::is_movable): about what has to be
    /// in memory, with room for a tombstone of each key. The same on all members.
    pub fn index_bytes(&self) -> u64 {
        self.state.tables.index_bytes()
    }

    /// The size of the index beyond which puts are refused; none if no member has a memory budget.
    pub fn index_limit_bytes(&self) -> Option<u64> {
        self.state.cluster().index_limit_bytes()
    }

    /// The memory budgets in bytes, by member id.
    pub fn memory_budgets(&self) -> &BTreeMap<u64, u64> {
        self.state.cluster().budgets()
    }

    /// The approximate size of what this member has in memory.
    pub fn resident_bytes(&self) -> u64 {
        self.size_bytes() - self.state.keys().stored_value_bytes() + self.values().unsaved_bytes()
    }

    /// The approximate size of the present pairs and the history; the same on all members.
    pub fn size_bytes(&self) -> u64 {
        self.state.size_bytes()
    }

    /// The approximate size of a checkpoint of one part without the values in files, in bytes; an
    /// overestimate rather than an underestimate.
    pub fn checkpoint_bytes(&self) -> u64 {
        self.state.checkpoint_bytes()
    }

    /// The approximate size of the present pairs alone: what would be left if all history were
    /// compacted.
    pub fn live_bytes(&self) -> u64 {
        self.state.keys().live_bytes()
    }
}
