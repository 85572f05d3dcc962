//! The state at one moment, for reads concurrent with the apply loop.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;

use crate::state::State;
use crate::table::{Applying, Responses};
use crate::tables::keys::checkpoint::items::records;
use crate::tables::keys::read::range;
use crate::tables::keys::record::Record;
use crate::tables::keys::state::Keys;
use crate::tables::keys::txn::execute::{Comparisons, Plan};
use crate::tables::keys::write::{Writer, copied_bytes};
use crate::tables::keys::{command, hash_kv};
use crate::tables::znodes::Tree;
use crate::watch::Changes;
use crate::watch::EventRef;
use crate::{
    Access, Alarm, ApiVersion, Budget, Caller, Command, Cursor, Event, EventKind, HashKv, Lease,
    Limits, LostValue, Quotas, RangeRequest, RangeResponse, Rejection, Revision, Selection,
    StateHash, StoredValue, TxnRequest, TxnResponse, Users, Value, Values, check,
};

/// An immutable view of the store's state at one applied index.
///
/// A snapshot is cheap to take and to clone, and may be sent to another thread. Later changes of
/// the store do not affect it, so it keeps the memory of its state alive.
#[derive(Debug, Clone)]
pub struct Snapshot {
    state: Arc<State>,
    time_us: u64,
}

impl Snapshot {
    pub(crate) fn new(state: State, time_us: u64) -> Self {
        Self { state: Arc::new(state), time_us }
    }

    /// The cluster time of the last applied entry (the timestamp that the leader gave it), in
    /// microseconds; 0 if no entry was applied since the state was loaded.
    pub fn time_us(&self) -> u64 {
        self.time_us
    }

    pub(crate) fn state(&self) -> &State {
        &self.state
    }

    /// Drops the data that is not needed to write an incremental checkpoint of the changes after
    /// the revision `since`. The result may be unusable for reads.
    pub(crate) fn for_part(self, since: i64) -> Self {
        let mut state = Arc::unwrap_or_clone(self.state);
        state.tables.keys.keep_for_part(since);
        Self::new(state, self.time_us)
    }

    pub(crate) fn keys(&self) -> &Keys {
        self.state.keys()
    }

    /// Reads a range. The request must have passed [`crate::check_range`]. Values in files are
    /// returned by reference, so the read does not wait for a disk unless it sorts by value.
    ///
    /// # Errors
    ///
    /// Fails if the requested revision is compacted or in the future, or if a value to sort by
    /// cannot be read.
    pub fn range(&self, request: &RangeRequest) -> Result<RangeResponse, Rejection> {
        range::range(self.keys(), self.keys().revision(), request)
    }

    /// Reads a range as [`Snapshot::range`] does, but builds the response's key-value pairs only on
    /// demand.
    ///
    /// # Errors
    ///
    /// The same as for [`Self::range`].
    pub fn select(&self, request: &RangeRequest) -> Result<Selection, Rejection> {
        let selection = self.select_within(request, Budget::UNLIMITED)?;
        Ok(selection.expect("without a limit nothing is given up"))
    }

    /// Like [`Self::select`], but returns `None` if the read might scan more keys or collect more
    /// bytes than `budget` allows.
    ///
    /// # Errors
    ///
    /// The same as for [`Self::range`].
    pub fn select_within(
        &self,
        request: &RangeRequest,
        budget: Budget,
    ) -> Result<Option<Selection>, Rejection> {
        range::select_locally(self.keys(), request, budget)
    }

    /// Executes a read-only transaction, which must have passed [`crate::check_txn`].
    ///
    /// # Errors
    ///
    /// Fails if a read's revision is compacted or in the future, or if a value that is compared or
    /// sorted by cannot be read.
    pub fn read_txn(&self, request: &TxnRequest) -> Result<TxnResponse, Rejection> {
        assert!(request.is_read_only(), "a transaction that writes goes through the log");
        let mut unlimited = Comparisons::new(usize::MAX);
        let plan = Plan::new(self.keys(), self.state.leases(), request, &mut unlimited)?;
        let mut scratch = self.keys().clone();
        Ok(plan.execute(&mut Writer::new(&mut scratch, Responses::All))?)
    }

    /// Like [`Self::read_txn`], with large reads deferred as in [`crate::Store::apply_lazily`].
    /// Returns `None` if the transaction's comparisons examine more than `max_compared_keys` keys.
    ///
    /// # Errors
    ///
    /// The same as for [`Self::read_txn`].
    pub fn read_txn_lazily(
        &self,
        request: &TxnRequest,
        max_compared_keys: usize,
    ) -> Result<Option<TxnResponse>, Rejection> {
        assert!(request.is_read_only(), "a transaction that writes goes through the log");
        let mut comparisons = Comparisons::new(max_compared_keys);
        let plan = match Plan::new(self.keys(), self.state.leases(), request, &mut comparisons) {
            Ok(plan) => plan,
            Err(Rejection::TooManyOps) => return Ok(None),
            Err(rejection) => return Err(rejection),
        };
        let mut scratch = self.keys().clone();
        Ok(Some(plan.execute(&mut Writer::new(&mut scratch, Responses::Small))?))
    }

    /// Whether [`Snapshot::read_txn_lazily`] may wait for a disk, because the transaction compares
    /// or sorts by values. The check examines about `keys` keys at most, and assumes the worst for
    /// a larger transaction.
    pub fn reads_from_disk(&self, request: &TxnRequest, keys: usize) -> bool {
        command::reads_from_disk(self.keys(), request, keys)
    }

    /// Whether applying the command to this state may read from a disk, or take more work than
    /// changing `keys` small keys: see [`Store::is_heavy`](crate::Store::is_heavy).
    pub fn is_heavy(&self, command: &Command, keys: usize) -> bool {
        self.state.tables.is_heavy(command, keys, false)
    }

    /// Returns the bytes of the values that the command's puts with `ignore_value` may copy.
    pub fn copied_bytes(&self, command: &Command) -> u64 {
        let mut bytes = 0;
        command.for_each_put(&mut |put| bytes += copied_bytes(self.keys(), put));
        bytes
    }

    /// Returns the on-disk values that applying the command may read. Both branches of a
    /// transaction count, since other commands may be applied first. Does no I/O, but may take as
    /// long as the comparisons of a transaction.
    pub fn needed_values(&self, command: &Command) -> Vec<StoredValue> {
        self.state.tables.needed_values(command)
    }

    /// Applies the command to a copy of this state, and returns the first value that it cannot
    /// read, if any.
    ///
    /// This finds the values that [`Self::needed_values`] misses: a value that a transaction's own
    /// writes bring into a range, or one beyond that method's limit on examined keys.
    pub fn unreadable_value(&self, command: &Command) -> Option<StoredValue> {
        let mut state = State::clone(&self.state);
        let result = check(command, &Limits::NONE).and_then(|()| {
            state.tables.execute(command, &mut Applying::new(Responses::None, self.time_us))
        });
        let Err(Rejection::Unreadable(error)) = result else { return None };
        if let Value::Stored(stored) = self.values().get(error.value) { Some(stored) } else { None }
    }

    /// Describes the puts at `revisions`, oldest first. The caller has found their values to be
    /// lost: no member can read them. Revisions that this state no longer has are skipped. Takes
    /// time proportional to the state.
    pub fn lost_values(&self, revisions: &BTreeSet<Revision>) -> Vec<LostValue> {
        self.keys().lost_values(revisions)
    }

    /// Returns a copy of this state without its [lost values](Self::lost_values), which no member
    /// can read, for a backup. Keys whose current value is lost are deleted in a new revision, and
    /// the history is compacted as far as needed.
    #[must_use]
    pub fn without_values(&self, lost: &[LostValue]) -> Snapshot {
        let mut state = State::clone(&self.state);
        state.tables.keys.drop_values(lost);
        let usage = state.tables.quotas.recount(state.keys());
        state.tables.quotas.set_usage(usage);
        Snapshot::new(state, self.time_us)
    }

    /// The storage of the values that are kept apart from their keys: in value files, or in memory
    /// until a checkpoint writes them to a file.
    pub fn values(&self) -> &Values {
        &self.keys().values
    }

    /// Returns the response that etcd's HashKV would give for the same MVCC history; see
    /// [`HashKv`]. A `revision` of 0 is the latest. Takes time proportional to the state.
    ///
    /// # Errors
    ///
    /// Fails if `revision` is compacted or in the future.
    pub fn hash_kv(&self, revision: i64) -> Result<HashKv, Rejection> {
        hash_kv::hash_kv(self.keys(), revision)
    }

    /// Returns the hash that etcd computes when it compacts this state at `revision`. etcd caches
    /// that hash for some time, and returns it for requests at exactly that revision. Takes time
    /// proportional to the state.
    ///
    /// # Panics
    ///
    /// Panics if this state cannot be compacted at `revision`.
    pub fn hash_kv_at_compaction(&self, revision: i64) -> HashKv {
        assert!(
            (self.keys().compact_revision() + 1..=self.keys().revision()).contains(&revision),
            "this state can be compacted at the revision"
        );
        hash_kv::at_compaction(self.keys(), revision)
    }

    /// Returns every change from `revision` on, oldest first. The changes of one revision are in
    /// the order of their operations.
    ///
    /// # Errors
    ///
    /// Returns [`Rejection::Compacted`] if `revision` is below the compact revision.
    pub fn changes(&self, revision: i64) -> Result<impl Iterator<Item = Event>, Rejection> {
        if revision < self.keys().compact_revision() {
            return Err(Rejection::Compacted);
        }
        Ok(self.keys().changes_from(revision).map(|record| event(record, self.values())))
    }

    /// The history of changes, for watches: see [`Store::changes`](crate::Store::changes).
    pub fn history(&self) -> Changes {
        self.keys().changes()
    }

    /// Returns all versions of keys that clients can read, with their revisions, oldest first: the
    /// puts that compaction has retained from before the compact revision, then all changes from
    /// that revision on.
    pub fn records(&self) -> impl Iterator<Item = (Revision, Event)> + use<> {
        let values = self.values().clone();
        records(self.keys().clone()).map(move |record| (record.revision(), event(&record, &values)))
    }

    /// Like [`Self::records`], but borrows each record, and does not look for its value.
    pub fn visit_records<B>(
        &self,
        mut visit: impl FnMut(Revision, EventRef<'_>) -> ControlFlow<B>,
    ) -> ControlFlow<B> {
        records(self.keys().clone())
            .try_for_each(|record| visit(record.revision(), EventRef::new(&record, None)))
    }

    /// Returns each current key with `prefix`, and the length of its value.
    pub fn live_sizes<'a>(&'a self, prefix: &'a [u8]) -> impl Iterator<Item = (&'a [u8], usize)> {
        self.keys().with_prefix(prefix).map(|record| (record.key(), record.value().len()))
    }

    /// Returns the key and the length of the value of each version that a compaction would remove:
    /// the puts that were superseded since the last compaction, and the tombstones.
    pub fn history_sizes(&self) -> impl Iterator<Item = (&[u8], usize)> {
        self.history_sizes_after(self.compact_revision())
    }

    /// Returns the part of [`Self::history_sizes`] that the changes after `revision` have added.
    /// `revision` must not be below the compact revision.
    pub fn history_sizes_after(&self, revision: i64) -> impl Iterator<Item = (&[u8], usize)> {
        self.keys().changes_from(revision + 1).flat_map(|record| {
            let key = record.key();
            let old_bytes = record.previous().map_or(0, |old| old.data_bytes() as usize);
            let sizes = [old_bytes.checked_sub(key.len()), record.is_tombstone().then_some(0)];
            sizes.into_iter().flatten().map(move |bytes| (key, bytes))
        })
    }

    /// Returns the create revision, the key and the lease of each leased key with `prefix`.
    pub fn leased_with_prefix<'a>(
        &'a self,
        prefix: &'a [u8],
    ) -> impl Iterator<Item = (i64, &'a [u8], i64)> {
        let records = self.keys().with_prefix(prefix);
        records.filter_map(|it| Some((it.create_revision(), it.key(), it.lease()?)))
    }

    /// Returns the revision of the first MVCC record (a version of a key) that no longer matches
    /// its hash, which indicates memory corruption. Takes time proportional to the state.
    pub fn damaged_record(&self) -> Option<i64> {
        let damaged = records(self.keys().clone()).find(|record| !record.is_intact());
        damaged.map(|record| record.revision().main)
    }

    /// The index of the last entry applied.
    pub fn applied_index(&self) -> u64 {
        self.state.applied_index()
    }

    /// The latest revision.
    pub fn revision(&self) -> i64 {
        self.keys().revision()
    }

    /// The oldest revision that can be read; -1 before the first compaction.
    pub fn compact_revision(&self) -> i64 {
        self.keys().compact_revision()
    }

    /// A hash that is equal on all members with the same applied index.
    pub fn state_hash(&self) -> StateHash {
        self.state.hash()
    }

    /// The lease with this id, if it exists.
    pub fn lease(&self, id: i64) -> Option<&Lease> {
        self.state.leases().get(id)
    }

    /// The cluster time at which `lease` expires unless it is renewed, in microseconds.
    pub fn lease_expiry_us(&self, lease: &Lease) -> u64 {
        self.state.leases().expiry_us(lease)
    }

    /// The leases, in the order of their expiry.
    pub fn leases(&self) -> impl Iterator<Item = &Lease> {
        self.state.leases().by_end()
    }

    /// The keys that are attached to a lease, in order.
    pub fn leased_keys(&self, id: i64) -> impl Iterator<Item = &Bytes> {
        self.state.keys().leased_keys(id)
    }

    /// The active alarms.
    pub fn alarms(&self) -> impl ExactSizeIterator<Item = Alarm> + '_ {
        self.state.cluster().alarms().iter()
    }

    /// The target version of a downgrade in progress.
    pub fn downgrade(&self) -> Option<ApiVersion> {
        self.state.cluster().downgrade()
    }

    /// The tree of znodes.
    pub fn tree(&self) -> &Tree {
        &self.state.tables.tree
    }

    /// The quotas of prefixes, and the write rates of users.
    pub fn quotas(&self) -> &Quotas {
        &self.state.tables.quotas
    }

    /// The users and roles.
    pub fn users(&self) -> &Users {
        self.state.users()
    }

    /// Checks that `caller` is authorized for `access`. `caller` is `None` if the request names no
    /// user. Commands need no such call: they are authorized when they are applied.
    ///
    /// # Errors
    ///
    /// Returns [`Rejection::User`] if authentication is enabled and the caller is missing, invalid
    /// or lacks a permission.
    pub fn permit(&self, caller: Option<&Caller>, access: Access<'_>) -> Result<(), Rejection> {
        self.state.tables.permit(caller, access)
    }

    /// Checks that the command would be authorized if it were applied to this state.
    ///
    /// # Errors
    ///
    /// The same as for [`Self::permit`].
    pub fn permit_command(&self, command: &Command) -> Result<(), Rejection> {
        let (caller, command) = command.split_caller();
        self.state.tables.permit_command(caller, command)
    }

    /// The bytes by which the state may grow within the storage quota, and by which its in-memory
    /// index may grow within the memory budget. Each is `None` without such a limit.
    pub fn free_bytes(&self) -> [Option<u64>; 2] {
        let tables = &self.state.tables;
        [
            tables.cluster.quota_bytes().map(|max| max.saturating_sub(tables.size_bytes())),
            tables.cluster.index_limit_bytes().map(|max| max.saturating_sub(tables.index_bytes())),
        ]
    }

    /// The number of keys at the latest revision.
    pub fn key_count(&self) -> usize {
        self.keys().key_count()
    }

    /// The approximate size of the state, including the history, in bytes.
    pub fn size_bytes(&self) -> u64 {
        self.state.size_bytes()
    }

    /// The approximate size of the current key-value pairs without their history, in bytes.
    pub fn live_bytes(&self) -> u64 {
        self.keys().live_bytes()
    }

    /// Whether [`checkpoint::Writer::part`](crate::checkpoint::Writer::part) can write an
    /// incremental checkpoint of the changes after `since`. This requires that the store still
    /// remembers all deletes after `since`, including the compacted deletes.
    pub fn can_build_on(&self, since: impl Into<Cursor>) -> bool {
        let since = since.into().revision;
        (1..=self.revision()).contains(&since)
            && self.keys().compacted_tombstones().reaches_back_to(since, self.compact_revision())
    }

    /// The approximate size of an incremental checkpoint of the changes after `since`, in bytes.
    /// Takes time in proportion to that size, unless a compaction has passed `since`.
    pub fn part_bytes(&self, since: impl Into<Cursor>) -> u64 {
        self.state.part_bytes(since.into())
    }

    /// The approximate size of a full (not incremental) checkpoint, in bytes; an overestimate
    /// rather than an underestimate.
    pub fn checkpoint_bytes(&self) -> u64 {
        self.state.checkpoint_bytes()
    }
}

fn event(record: &Record, values: &Values) -> Event {
    let kind = if record.is_tombstone() { EventKind::Delete } else { EventKind::Put };
    Event { kind, kv: record.changed_pair(values) }
}
