//! The state machine: it applies entries and returns responses.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::garbage::Garbage;
use crate::snapshot::Snapshot;
use crate::state::State;
use crate::table::{Applying, Responses};
use crate::tables::leases::MAX_LEASES_IN_ENTRY;
use crate::tables::znodes::{Outcome, Tree};
use crate::watch::Changes;
use crate::{
    Alarm, ApiVersion, Applied, AppliedSummary, Command, Cursor, Execution, Lease, Limits,
    OperationCounts, Quotas, Rejection, Revision, StateHash, Users, ValueError, ValueView, Values,
    Work, check,
};

/// The key-value state machine: the replicated state, and the methods that apply log entries to it.
///
/// ```
/// use bytes::Bytes;
/// use tenure_store::{Command, PutRequest, RangeRequest, Store};
///
/// let key = Bytes::from_static(b"colour");
/// let mut store = Store::new();
/// let value = Bytes::from_static(b"red");
/// let put = PutRequest { key: key.clone(), value, ..PutRequest::default() };
/// let applied = store.apply(1, &Command::put(put));
/// assert_eq!(applied.revision, 2);
///
/// let snapshot = store.snapshot();
/// let response = snapshot.range(&RangeRequest { key, ..RangeRequest::default() }).unwrap();
/// assert_eq!(response.kvs[0].value.read().unwrap(), "red");
/// ```
#[derive(Clone, Debug)]
pub struct Store {
    state: State,
    /// The cluster time at which the next entry is applied, in microseconds: the timestamp that the
    /// leader gave that entry. Each entry carries its own time, so this is not part of the state.
    time_us: u64,
    /// The memory that the last entry released, until the caller takes it.
    garbage: Option<Garbage>,
    /// The outcome of the last command, if it was a command on znodes.
    outcome: Option<Outcome>,
    /// The way in which the last command has got its result, if it is an exactly-once write.
    execution: Option<Execution>,
    /// The encoded result of the last command, if that has a new idempotency key.
    kept: Option<Bytes>,
    /// The operations executed since the last call of [`Self::take_operations`].
    operations: OperationCounts,
    /// The work that the last command has taken.
    work: Work,
}

impl Default for Store {
    fn default() -> Self {
        Self::new()
    }
}

impl Store {
    /// Creates an empty store, at revision 1, with no entry applied.
    pub fn new() -> Self {
        Self::from_state(State::default())
    }

    pub(crate) fn from_state(state: State) -> Self {
        Self {
            state,
            time_us: 0,
            garbage: None,
            outcome: None,
            execution: None,
            kept: None,
            operations: OperationCounts::default(),
            work: Work::default(),
        }
    }

    /// Sets the cluster time of the next entry, in microseconds: the timestamp that the leader gave
    /// it.
    pub fn set_time(&mut self, time_us: u64) {
        self.time_us = time_us;
    }

    /// The cluster time that was last set, in microseconds.
    pub fn time_us(&self) -> u64 {
        self.time_us
    }

    /// Sets the term of the next entry. Must be called for the first entry of each term, after
    /// [`Self::set_time`].
    pub fn set_term(&mut self, term: u64) {
        if self.state.tables.cluster.awaits_revision_jump {
            self.jump_revision(term);
        }
        self.state.tables.tree.on_term(term, self.time_us);
    }

    /// Makes the revision and the zxid jump after a restore or a forced new cluster, so that
    /// clients notice that writes may have been lost.
    ///
    /// `term` was taken from the wall clock, and is above every revision that the lost cluster, or
    /// an earlier restore, can have reached. The revision jumps to `term`, and the zxid to a
    /// multiple of it. The history is compacted, so that watches end instead of missing events. All
    /// leases get their full TTL, since a renewal may be among the lost writes. ZooKeeper sessions
    /// cannot be resumed, and keep their ephemeral znodes for one more timeout.
    pub fn jump_revision(&mut self, term: u64) {
        /// The minimum revision after a restore or a forced new cluster. The revision then jumps to
        /// a number taken from the wall clock, which would be too low if the clock had not been
        /// set. etcd's documentation recommends a revision bump of this size for a restore.
        const MIN_JUMP: u64 = 1_000_000_000;
        /// The ratio of the new zxid to the new revision when both jump after a restore. The new
        /// zxid must also exceed any zxid imported from ZooKeeper, which is large because it has
        /// its epoch in the upper 32 bits.
        const ZXIDS_PER_REVISION: i64 = 1 << 12;
        const MAX_NUMBER: i64 = 1 << 61;
        // A number that is ahead of the clock, after a manual bump, must still jump to a different
        // value in each restore.
        let jump = |number: i64, clock: i64| {
            if number < clock { clock } else { (number + clock).min(MAX_NUMBER).max(number + 1) }
        };
        let tables = &mut self.state.tables;
        let clock = term.clamp(MIN_JUMP, 1 << 48) as i64;
        tables.cluster.awaits_revision_jump = false;
        tables.keys.skip_to(jump(tables.keys.revision(), clock));
        tables.tree.skip_to(jump(tables.tree.zxid(), clock * ZXIDS_PER_REVISION));
        tables.leases.restart(self.time_us);
        tables.tree.fence_sessions();
    }

    /// Keeps leases from expiring within [`GRACE_US`](crate::GRACE_US), unless they have had such a
    /// grace period since their last renewal. From [`GRACE_LEVEL`](crate::GRACE_LEVEL), it must be
    /// called for the first entry of each term, after [`Self::set_term`].
    pub fn begin_lease_grace(&mut self) {
        self.state.tables.leases.begin_term(self.time_us);
    }

    /// Fences all existing leases, so that they can no longer be renewed: see
    /// [`Lease::fenced`](crate::Lease::fenced).
    pub fn fence_leases(&mut self) {
        self.state.tables.leases.fence();
    }

    /// Applies the command of the entry at `index`, which must be the applied index plus one.
    ///
    /// The result depends only on the state and the entry, so that members that apply the same
    /// entries stay equal. A rejected command changes only the applied index (and its session, if
    /// it is an exactly-once write); so does a command that should not be in the log at all (see
    /// [`check()`](crate::check())).
    ///
    /// This method never reads from a disk, and panics if it would have to. If values are in files,
    /// [heavy](Self::is_heavy) commands need [`Self::try_apply`].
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

    /// Applies a command that may have to read values from files, and so may wait for a disk.
    /// `is_awaited` says that a client waits for the response, which is then built as by
    /// [`Self::apply_lazily`]; otherwise the response is incomplete.
    ///
    /// # Errors
    ///
    /// Fails if a value cannot be read. The entry is then not applied and nothing changes, because
    /// a member that can read the value would get a different result.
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
        self.values_mut().forbid_reads = true;
        let applied = self.execute(index, command, responses);
        self.values_mut().forbid_reads = false;
        applied
    }

    fn execute(&mut self, index: u64, command: &Command, responses: Responses) -> Applied {
        self.state.advance_applied_index(index);
        let mut applying = Applying::new(responses, self.time_us);
        let before_bytes = self.size_bytes();
        let checked = check(command, &Limits::NONE);
        let result = checked.and_then(|()| self.state.tables.execute(command, &mut applying));
        (self.garbage, self.outcome) = (applying.garbage, applying.outcome);
        (self.execution, self.kept) = (applying.execution, applying.kept);
        self.operations += applying.operations;
        let added_bytes = self.size_bytes().saturating_sub(before_bytes);
        self.work = Work { added_bytes, ..applying.work };
        let revision = applying.done_at.unwrap_or(self.state.keys().revision());
        Applied { result, revision, changes: applying.changes }
    }

    /// Skips the entry at `index`, which has no command: a new leader's no-op entry, or a
    /// configuration that removes no member.
    pub fn apply_nothing(&mut self, index: u64) {
        self.state.advance_applied_index(index);
    }

    /// Applies the configuration entry at `index`, which removes the members `removed`: clears
    /// their alarms and memory budgets.
    pub fn apply_removal(&mut self, index: u64, removed: &[u64]) {
        self.state.advance_applied_index(index);
        for &id in removed {
            self.state.tables.cluster.remove(id);
        }
    }

    pub(crate) fn into_state(self) -> State {
        self.state
    }

    /// Returns a fork: another store with the same state, which changes independently. Forking only
    /// increments a few reference counts.
    #[must_use]
    pub fn fork(&self) -> Store {
        Self {
            state: self.state.clone(),
            time_us: self.time_us,
            garbage: None,
            outcome: None,
            execution: None,
            kept: None,
            operations: OperationCounts::default(),
            work: Work::default(),
        }
    }

    /// Discards the whole state. The caller can drop the garbage in the background.
    pub fn into_garbage(self) -> Garbage {
        Garbage::new(vec![Box::new(self.state)])
    }

    /// Whether the command is heavy: applying it may read from a disk, or take more work than
    /// changing `keys` small keys. Work in proportion to the command's own size does not count.
    pub fn is_heavy(&self, command: &Command, keys: usize) -> bool {
        self.state.tables.is_heavy(command, keys, false)
    }

    /// Takes the memory that the last entry released, if it is large: a compaction can release
    /// hundreds of megabytes. The caller can drop it in the background; otherwise it is freed with
    /// the next command.
    pub fn take_garbage(&mut self) -> Option<Garbage> {
        self.garbage.take()
    }

    /// Takes the outcome of the last command, if it was a command on znodes.
    pub fn take_outcome(&mut self) -> Option<Outcome> {
        self.outcome.take()
    }

    /// The way in which the last command has got its result, if it is an exactly-once write and
    /// the result is final.
    pub fn last_execution(&self) -> Option<Execution> {
        self.execution
    }

    /// Takes the encoded result of the last command, if that was a [`Command::Keyed`] with a final
    /// result. The bytes are the same on all members.
    pub fn take_kept_response(&mut self) -> Option<Bytes> {
        self.kept.take()
    }

    /// Returns the result for the retry of a [`Command::Keyed`], from the bytes that were
    /// [`kept`](Self::take_kept_response). The caller's permissions are checked again.
    pub fn repeat(&self, command: &Command, kept: &Bytes) -> (Applied, Option<Execution>) {
        let mut applying = Applying::new(Responses::All, self.time_us);
        let result = self.state.tables.repeat_keyed(command, kept, &mut applying);
        let revision = applying.done_at.unwrap_or(self.revision());
        (Applied { result, revision, changes: 0 }, applying.execution)
    }

    /// Returns the counts of the operations executed since the last call, and resets them.
    pub fn take_operations(&mut self) -> OperationCounts {
        std::mem::take(&mut self.operations)
    }

    /// The work that the last command has taken. It depends on which values this member has in
    /// files.
    pub fn last_work(&self) -> Work {
        self.work
    }

    /// Panics with a message if an invariant is violated; for tests and simulations. Recomputes all
    /// running totals, such as hashes and sizes, so it takes time in proportion to the state.
    pub fn check_invariants(&self) {
        self.state.check_invariants();
    }

    /// Returns an immutable view of the current state, for reads. Taking it only increments a few
    /// reference counts.
    pub fn snapshot(&self) -> Snapshot {
        Snapshot::new(self.state.clone(), self.time_us)
    }

    /// The time at which the next lease expires unless it is renewed, in microseconds of cluster
    /// time (the clock of the log entries' timestamps).
    pub fn next_lease_end_us(&self) -> Option<u64> {
        let leases = self.state.leases();
        leases.by_end().next().map(|lease| leases.expiry_us(lease))
    }

    /// Returns the ids of the leases that have expired at the cluster time `now_us`, earliest
    /// first, and at most [`MAX_LEASES_IN_ENTRY`]. The list ends with the lease at which it has
    /// 16,384 keys, so that other entries are applied between the expiries of large leases.
    pub fn expired_leases(&self, now_us: u64) -> Vec<i64> {
        let mut keys_left: usize = 16 << 10;
        let mut expired = Vec::new();
        for lease in self.state.leases().by_end().take(MAX_LEASES_IN_ENTRY) {
            if self.state.leases().expiry_us(lease) > now_us || keys_left == 0 {
                break;
            }
            keys_left -= self.leased_keys(lease.id).take(keys_left).count();
            expired.push(lease.id);
        }
        expired
    }

    /// Returns the seconds for which a lease lasts after the cluster time `now_us`, if the leader
    /// appends a renewal then, even if that is never committed. Returns 0 if the lease cannot be
    /// renewed, and `None` if less than a second is certain.
    pub fn lease_promise_s(&self, id: i64, now_us: u64) -> Option<i64> {
        self.state.leases().promise_s(id, now_us)
    }

    /// The lease with this id, if it exists.
    pub fn lease(&self, id: i64) -> Option<&Lease> {
        self.state.leases().get(id)
    }

    /// The keys that are attached to a lease, in order.
    pub fn leased_keys(&self, id: i64) -> impl Iterator<Item = &Bytes> {
        self.state.keys().leased_keys(id)
    }

    /// The number of leases.
    pub fn lease_count(&self) -> usize {
        self.state.leases().len()
    }

    /// Returns a view of the history of changes, for watches. Taking it only increments a few
    /// reference counts. Unlike a snapshot, it does not make later writes copy nodes of the key
    /// index.
    pub fn changes(&self) -> Changes {
        self.state.keys().changes()
    }

    /// Discards the tombstones up to `revision` that the store has kept after their compaction,
    /// only so that incremental checkpoints can contain them. Call it once no future incremental
    /// checkpoint will begin before that revision. This does not affect the state hash.
    pub fn forget_compacted_tombstones(&mut self, revision: i64) {
        self.state.tables.keys.compacted_tombstones_mut().forget_through(revision);
    }

    /// Discards the deletions of keys and znodes up to `through` that the store remembers only for
    /// incremental checkpoints. Call it once no future checkpoint part will begin before that
    /// position.
    pub fn forget_deletions(&mut self, through: Cursor) {
        self.forget_compacted_tombstones(through.revision);
        self.state.tables.tree.forget_deletions(through.zxid);
    }

    /// The current position in the history of the whole state: the latest revision and zxid.
    pub fn cursor(&self) -> Cursor {
        Cursor { revision: self.revision(), zxid: self.tree().zxid() }
    }

    /// The tree of znodes.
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

    /// A hash of the state, which is equal on all members with the same applied index. It is
    /// maintained incrementally, so the call takes constant time.
    pub fn state_hash(&self) -> StateHash {
        self.state.hash()
    }

    /// The part of the state hash that covers the keys, their history and the revisions.
    pub fn keys_hash(&self) -> u64 {
        self.state.keys().hash()
    }

    /// The quota: the size of the state beyond which puts are rejected, in bytes; `None` if
    /// unlimited.
    pub fn quota_bytes(&self) -> Option<u64> {
        self.state.cluster().quota_bytes()
    }

    /// The active alarms.
    pub fn alarms(&self) -> impl ExactSizeIterator<Item = Alarm> + '_ {
        self.state.cluster().alarms().iter()
    }

    /// The target version of a downgrade in progress.
    pub fn downgrade(&self) -> Option<ApiVersion> {
        self.state.cluster().downgrade()
    }

    /// The quotas of prefixes, and the write rates of users.
    pub fn quotas(&self) -> &Quotas {
        &self.state.tables.quotas
    }

    /// The users and roles.
    pub fn users(&self) -> &Users {
        self.state.users()
    }

    /// The number of keys at the latest revision.
    pub fn key_count(&self) -> usize {
        self.state.keys().key_count()
    }

    /// The storage of the values that are kept apart from their keys: in value files, or in memory
    /// until a checkpoint writes them to a file.
    pub fn values(&self) -> &Values {
        &self.state.keys().values
    }

    /// Mutable access to the storage of values, to move values between memory and files. Each value
    /// must stay in memory or in a file as long as [`Self::puts`] returns it.
    pub fn values_mut(&mut self) -> &mut Values {
        &mut self.state.tables.keys.values
    }

    /// Returns the revision and the value of every put that can still be read, in no particular
    /// order.
    pub fn puts(&self) -> impl Iterator<Item = (Revision, ValueView<'_>)> {
        let keys = self.state.keys();
        let records = keys.records_below_compaction(0).chain(keys.changes_from(0));
        records
            .filter(|record| !record.is_tombstone())
            .map(|record| (record.revision(), record.value()))
    }

    /// The approximate size of the data that must be in memory, in bytes: the state without the
    /// values that [may be in files](crate::is_movable), plus room for a tombstone of each key. The
    /// same on all members.
    pub fn index_bytes(&self) -> u64 {
        self.state.tables.index_bytes()
    }

    /// The limit on the data that must be in memory ([`Self::index_bytes`]), beyond which puts are
    /// rejected; `None` if no member has a memory budget.
    pub fn index_limit_bytes(&self) -> Option<u64> {
        self.state.cluster().index_limit_bytes()
    }

    /// The memory budgets in bytes, by member id.
    pub fn memory_budgets(&self) -> &BTreeMap<u64, u64> {
        self.state.cluster().budgets()
    }

    /// The approximate size of the data that this member has in memory, in bytes.
    pub fn resident_bytes(&self) -> u64 {
        self.size_bytes() - self.state.keys().stored_value_bytes() + self.values().unsaved_bytes()
    }

    /// The approximate size of the state, including the history, in bytes; the same on all members.
    pub fn size_bytes(&self) -> u64 {
        self.state.size_bytes()
    }

    /// The approximate size of a full (not incremental) checkpoint without the values in files, in
    /// bytes; an overestimate rather than an underestimate.
    pub fn checkpoint_bytes(&self) -> u64 {
        self.state.checkpoint_bytes()
    }

    /// The approximate size of the current key-value pairs, in bytes: the size of the keys if all
    /// history were compacted.
    pub fn live_bytes(&self) -> u64 {
        self.state.keys().live_bytes()
    }
}
