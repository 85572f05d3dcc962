//! The table of the keys: present keys, deleted keys, history, and what a compaction leaves of it.
//!
//! Of every key's changes up to the compact revision C only the newest is kept; those after C are
//! all kept. So a record is in one or two of four places:
//!
//! ```text
//!            main < C                 C ≤ main ≤ revision
//!   bases ───────────────┐  history ──────────────────────────────┐
//!   a key's newest       │  every change                          │
//!   before C, if it has  │                                        │
//!   changed after C      │                                        │
//!   ─────────────────────┴────────────────────────────────────────┘
//!   live: each present key's newest record, wherever it lies
//!   dead: each deleted key's tombstone, if it lies at or above C
//! ```
//!
//! A tombstone at C itself stays, so that a watch that starts at C sees the delete (etcd#18089,
//! etcd#19179). All four collections are persistent: a clone of the table only increments a few
//! reference counts.

use std::iter;
use std::mem;
use std::ops::RangeInclusive;

use bytes::Bytes;
use imbl::OrdSet;

use crate::Revision;
use crate::hash::Hasher;
use crate::tables::keys::bases::{Base, Bases};
use crate::tables::keys::checkpoint::compacted_tombstones::CompactedTombstones;
use crate::tables::keys::history::{History, Run};
use crate::tables::keys::interval::Interval;
use crate::tables::keys::record::Record;
use crate::tables::keys::totals::Totals;
use crate::tables::keys::tree::generations::EarlierGenerations;
use crate::tables::keys::tree::{self, Tree};
use crate::tables::keys::values::Values;
use crate::watch::Changes;

/// The revision of an empty store, as in etcd.
const FIRST_REVISION: i64 = 1;

/// The compact revision before any compaction: below 0, so that even a compaction at 0 is possible,
/// as in etcd.
const NEVER_COMPACTED: i64 = -1;

const KEYS_DOMAIN: u64 = 6;

/// The minimum number of keys for which a delete may rebuild the B+ trees of present and of deleted
/// keys, instead of updating them key by key.
const MIN_BULK_DELETE_KEYS: usize = 1024;

/// All keys and their history.
#[derive(Debug, Clone)]
pub(crate) struct Keys {
    /// The newest MVCC record of each present key, a put.
    pub(super) live: Tree,
    /// The newest MVCC record of each deleted key, a tombstone; none below the compact revision.
    pub(super) dead: Tree,
    /// The other tombstones from the compact revision on. Derived from `history`.
    pub(super) earlier: EarlierGenerations,
    /// For each key that has changed after the compact revision, its newest put before that
    /// revision. Reads at the compact revision still need these puts.
    pub(super) bases: Bases,
    /// The MVCC history: all changes from the compact revision on. Compaction drops whole blocks of
    /// changes, so up to one block of older ones may remain, which are no longer part of the state.
    pub(super) history: History,
    /// The deletes that compactions have dropped, remembered because the next incremental
    /// checkpoint must contain them. Local to this member, and not covered by the state hash.
    pub(super) compacted_tombstones: CompactedTombstones,
    /// The present keys that are attached to a lease, by lease. Derived from `live`.
    pub(super) leased: OrdSet<(i64, Bytes)>,
    pub(super) revision: i64,
    pub(super) compact_revision: i64,
    pub(super) totals: Totals,
    /// The hash of the tombstones at the compact revision, which is subtracted from the state hash.
    /// etcd before 3.5.16 drops these tombstones, so a member that imported etcd's database may
    /// lack tombstones that a member that followed etcd's log has.
    pub(super) oldest_tombstones_hash: u64,
    pub(crate) values: Values,
}

impl Default for Keys {
    fn default() -> Self {
        Self::new()
    }
}

impl Keys {
    /// Creates an empty table.
    pub(crate) fn new() -> Self {
        Self::restoring(FIRST_REVISION, NEVER_COMPACTED)
    }

    /// Creates an empty table with the given revisions, to be filled with the records of a
    /// checkpoint.
    pub(super) fn restoring(revision: i64, compact_revision: i64) -> Self {
        Self {
            live: Tree::default(),
            leased: OrdSet::new(),
            dead: Tree::default(),
            earlier: EarlierGenerations::default(),
            bases: Bases::default(),
            history: History::default(),
            compacted_tombstones: CompactedTombstones::complete_above(compact_revision - 1),
            revision,
            compact_revision,
            totals: Totals::default(),
            oldest_tombstones_hash: 0,
            values: Values::default(),
        }
    }

    pub(crate) fn revision(&self) -> i64 {
        self.revision
    }

    pub(crate) fn compact_revision(&self) -> i64 {
        self.compact_revision
    }

    /// Increments the latest revision, after a command has written its changes at `revision() + 1`.
    pub(crate) fn advance_revision(&mut self) {
        self.revision += 1;
    }

    pub(crate) fn key_count(&self) -> usize {
        self.live.len()
    }

    /// The number of MVCC records, including superseded puts and tombstones.
    pub(crate) fn record_count(&self) -> u64 {
        self.live.len() as u64 + self.totals.superseded_records
    }

    /// The memory that the tombstones would take if all keys were deleted, in bytes.
    pub(crate) fn future_tombstone_bytes(&self) -> u64 {
        const TOMBSTONE_BYTES: u64 = 80;
        self.totals.live_key_bytes + TOMBSTONE_BYTES * self.live.len() as u64
    }

    pub(crate) fn size_bytes(&self) -> u64 {
        self.totals.live_bytes + self.totals.superseded_bytes
    }

    /// The size of the values that are long enough to be moved to files, and so do not count as
    /// data that must be in memory, in bytes.
    pub(crate) fn movable_value_bytes(&self) -> u64 {
        self.totals.values.movable
    }

    /// The size of the values that this member stores apart from their keys, in files or waiting to
    /// be written to one, in bytes.
    pub(crate) fn stored_value_bytes(&self) -> u64 {
        self.totals.values.stored
    }

    pub(crate) fn live_bytes(&self) -> u64 {
        self.totals.live_bytes
    }

    pub(crate) fn hash(&self) -> u64 {
        let sums = self.totals;
        Hasher::new(KEYS_DOMAIN)
            .word(sums.live_hash)
            .word(sums.bases_hash)
            .word(sums.history_hash.wrapping_sub(self.oldest_tombstones_hash))
            .word(self.revision as u64)
            .word(self.compact_revision as u64)
            .finish()
    }
}

/// The pending changes of one large delete, which are added to the table all at once: its
/// tombstones, and the deleted puts from before the compact revision, which old reads still need.
/// `None` for a small delete, which updates the table key by key.
pub(super) struct Tombstones(Option<(Vec<Record>, Vec<Base>)>);

/// The newest MVCC record of each key, present or deleted.
pub(super) struct NewestRecords {
    live: Tree,
    dead: Tree,
}

impl NewestRecords {
    /// Returns the newest MVCC records of the present and the deleted keys together, in key order.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Record> {
        merge_by_key(self.live.iter(), self.dead.iter())
    }
}

/// Merges two iterators over MVCC records, which ascend by key and have no key in common.
pub(super) fn merge_by_key<'a>(
    left: impl Iterator<Item = &'a Record>,
    right: impl Iterator<Item = &'a Record>,
) -> impl Iterator<Item = &'a Record> {
    let mut left = left.peekable();
    let mut right = right.peekable();
    iter::from_fn(move || match (left.peek(), right.peek()) {
        (Some(one), Some(other)) if other.key() < one.key() => right.next(),
        (Some(_), _) => left.next(),
        (None, _) => right.next(),
    })
}

/// Methods that read the table.
impl Keys {
    pub(crate) fn latest(&self, key: &[u8]) -> Option<&Record> {
        self.live.get(key)
    }

    /// Returns the current MVCC records of the keys in `interval`, in key order. The iterator knows
    /// its length without a scan.
    pub(crate) fn iter_latest(&self, interval: &Interval<'_>) -> tree::Range<'_> {
        self.live.range(interval)
    }

    /// Returns the current MVCC records of the keys that begin with `prefix`, in key order.
    pub(crate) fn with_prefix<'a>(&'a self, prefix: &'a [u8]) -> impl Iterator<Item = &'a Record> {
        self.iter_latest(&Interval::From(prefix)).take_while(|it| it.key().starts_with(prefix))
    }

    /// Like [`Self::iter_latest`], but returns a cursor that does not borrow the table.
    pub(crate) fn walk_latest(&self, interval: &Interval<'_>) -> tree::Walk {
        self.live.walk(interval)
    }

    /// Returns the current MVCC records of the keys in `interval` whose create revision is in
    /// `created`, sorted by create revision.
    pub(crate) fn iter_by_creation(
        &self,
        interval: &Interval<'_>,
        order: tree::Order,
        created: RangeInclusive<i64>,
    ) -> tree::ByCreation<'_> {
        self.live.by_creation(interval, order, created)
    }

    /// Returns the MVCC record at `revision`, from the history or from the superseded puts that
    /// compaction has retained (`bases`). Returns `None` if it is in neither, for example after a
    /// compaction.
    pub(crate) fn find(&self, revision: Revision) -> Option<&Record> {
        if revision.main >= self.compact_revision {
            self.history.get(revision)
        } else {
            self.bases.get(&revision)
        }
    }

    /// The history of changes, for watches.
    pub(crate) fn changes(&self) -> Changes {
        Changes::new(
            self.history.clone(),
            self.bases.clone(),
            self.values.clone(),
            self.revision,
            self.compact_revision,
        )
    }

    /// Returns every change from the revision `main` on, in order; or from the compact revision on,
    /// if that is later.
    pub(crate) fn changes_from(&self, main: i64) -> impl Iterator<Item = &Record> {
        self.history.iter_from(main.max(self.compact_revision))
    }

    /// Returns the next batch of the MVCC history, which is stored in blocks: the first change at
    /// or after `start`, and the rest of its block. `start` must not be below the compact revision.
    pub(crate) fn run_from(&self, start: Revision) -> Option<Run> {
        self.history.run_from(start)
    }

    /// Returns the puts after the revision `since` that compaction has retained from before the
    /// compact revision, in no particular order. These are each key's newest put below the compact
    /// revision, unless the key changed again at that revision itself.
    ///
    /// Scans every present key, unless no revision lies between `since` and the compact revision.
    pub(crate) fn records_below_compaction(&self, since: i64) -> impl Iterator<Item = &Record> {
        let between = since + 1..self.compact_revision;
        let both = (!between.is_empty()).then(|| self.bases.values().chain(self.live.iter()));
        both.into_iter().flatten().filter(move |record| between.contains(&record.revision().main))
    }

    /// Drops the copy-on-write trees of present and of deleted keys from this copy of the table, if
    /// the MVCC history alone suffices for an incremental checkpoint of the changes after `since`.
    /// While a copy shares the trees, each write copies nodes, so a long checkpoint would double
    /// their memory.
    pub(crate) fn keep_for_part(&mut self, since: i64) {
        if since >= self.compact_revision {
            self.take_newest();
            self.earlier = EarlierGenerations::default();
        }
    }

    pub(crate) fn compacted_tombstones(&self) -> &CompactedTombstones {
        &self.compacted_tombstones
    }

    pub(crate) fn compacted_tombstones_mut(&mut self) -> &mut CompactedTombstones {
        &mut self.compacted_tombstones
    }
}

/// Methods that change the table. Changes get the revision after the current one;
/// [`Keys::advance_revision`] then makes that revision the latest.
impl Keys {
    pub(crate) fn append(&mut self, record: Record) {
        self.place(&record);
        self.remember(record);
    }

    /// Makes `record` the newest version of its key in the key index, without adding it to the
    /// revision-ordered history.
    pub(super) fn place(&mut self, record: &Record) {
        if record.is_tombstone() {
            let old = self.live.remove(record.key());
            return self.place_tombstone(old.as_ref(), record);
        }
        self.totals.add_live(record);
        let old = self.live.insert(record.clone());
        self.check_follows(record, old.as_ref());
        self.attach(record);
        if let Some(old) = old.or_else(|| self.dead.remove(record.key())) {
            self.supersede(&old);
        }
    }

    /// Does the bookkeeping for `record`, a new version of a key that supersedes `before`: updates
    /// the size and hash totals, the superseded puts retained in `bases`, and the index of leased
    /// keys. Used during a bulk load, which builds the trees of keys separately.
    pub(super) fn account_for(&mut self, record: &Record, before: Option<&Record>) {
        if let Some(before) = before {
            self.supersede(before);
        }
        if record.is_tombstone() {
            self.totals.add_superseded(record);
        } else {
            self.totals.add_live(record);
            self.attach(record);
        }
    }

    /// Takes the trees of present and of deleted keys out of the table, and leaves them empty until
    /// [`Self::set_newest`].
    pub(super) fn take_newest(&mut self) -> NewestRecords {
        NewestRecords { live: mem::take(&mut self.live), dead: mem::take(&mut self.dead) }
    }

    /// Builds the B+ trees of present and of deleted keys from the newest version of each key. Both
    /// lists must be in key order.
    pub(super) fn set_newest(&mut self, live: Vec<Record>, dead: Vec<Record>) {
        (self.live, self.dead) = (Tree::from_sorted(live), Tree::from_sorted(dead));
    }

    /// Removes the `doomed` records, given in key order, from the tree of present keys; the caller
    /// must then append their tombstones. Returns the old tree if it was replaced, so that it can
    /// be freed later.
    pub(crate) fn take_out(&mut self, doomed: &[Record]) -> Option<Tree> {
        let left = self.live.len() - doomed.len();
        if doomed.len() < MIN_BULK_DELETE_KEYS || doomed.len() < left {
            for record in doomed {
                self.live.remove(record.key());
            }
            return None;
        }
        // More keys are deleted than stay: building a new map of the remaining ones is less work.
        let mut doomed = doomed.iter().peekable();
        let stays =
            self.live.iter().filter(|live| doomed.next_if(|next| next.is_same(live)).is_none());
        let stays = Tree::from_sorted(stays.cloned().collect());
        assert_eq!(stays.len(), left, "what is deleted is present, and in the order of the keys");
        Some(mem::replace(&mut self.live, stays))
    }

    /// Begins a batch for the tombstones of `count` keys that [`Self::take_out`] has removed from
    /// the tree of present keys. The tombstones must be appended in key order.
    pub(super) fn begin_tombstones(&self, count: usize) -> Tombstones {
        let is_bulk = count >= MIN_BULK_DELETE_KEYS && count >= self.dead.len() / 4;
        Tombstones(is_bulk.then(|| (Vec::with_capacity(count), Vec::new())))
    }

    pub(super) fn append_tombstone(
        &mut self,
        old: &Record,
        tombstone: Record,
        batch: &mut Tombstones,
    ) {
        if let Some((dead, bases)) = &mut batch.0 {
            self.check_follows(&tombstone, Some(old));
            self.totals.add_superseded(&tombstone);
            dead.push(tombstone.clone());
            bases.extend(self.retire(old));
        } else {
            self.place_tombstone(Some(old), &tombstone);
        }
        self.remember(tombstone);
    }

    /// Adds a batch of tombstones to the table. Returns the old tree of deleted keys if it was
    /// replaced, so that it can be freed later.
    pub(super) fn end_tombstones(&mut self, batch: Tombstones) -> Option<Tree> {
        let (mut dead, bases) = batch.0?;
        self.bases.insert_all(bases);
        if self.dead.len() > 0 {
            dead = merge_by_key(self.dead.iter(), dead.iter()).cloned().collect();
        }
        Some(mem::replace(&mut self.dead, Tree::from_sorted(dead)))
    }

    fn place_tombstone(&mut self, old: Option<&Record>, tombstone: &Record) {
        self.check_follows(tombstone, old);
        self.totals.add_superseded(tombstone);
        let replaced = self.dead.insert(tombstone.clone());
        if let Some(old) = old.or(replaced.as_ref()) {
            self.supersede(old);
        }
    }

    /// Panics unless `record` is a valid successor of `old`, the current put of its key, as the
    /// reader of a checkpoint requires. Up to the compact revision there is no check, since the
    /// predecessor may have been dropped.
    fn check_follows(&self, record: &Record, old: Option<&Record>) {
        let is_so = record.revision().main <= self.compact_revision
            || record.change().follows(record.revision(), old);
        assert!(is_so, "a record follows from the one before it: {record:?} after {old:?}");
    }

    /// Adds a change of a key to the MVCC history, unless it is below the compact revision.
    pub(super) fn remember(&mut self, record: Record) {
        if record.revision().main >= self.compact_revision {
            self.totals.history_hash = self.totals.history_hash.wrapping_add(record.hash());
            self.history.push(record);
        }
    }

    /// Adds the key of a new put to the index of keys by lease, if the put has a lease.
    /// [`Self::detach`] removes the entry of the key's previous put, before or after this call.
    fn attach(&mut self, record: &Record) {
        if let Some(lease) = record.lease() {
            self.leased.insert((lease, Bytes::copy_from_slice(record.key())));
        }
    }

    /// Removes the key of the superseded put `old` from the index of keys by lease, unless the key
    /// is still attached to the same lease.
    pub(super) fn detach(&mut self, old: &Record) {
        let Some(lease) = old.lease() else { return };
        let newest = self.live.get(old.key()).and_then(Record::lease);
        // The new pair may be attached to the same lease.
        if newest != Some(lease) {
            self.leased.remove(&(lease, Bytes::copy_from_slice(old.key())));
        }
    }

    /// The keys that are attached to a lease, in order.
    pub(crate) fn leased_keys(&self, lease: i64) -> impl Iterator<Item = &Bytes> {
        let of_lease = self.leased.range((lease, Bytes::new())..);
        of_lease.take_while(move |(of, _)| *of == lease).map(|(_, key)| key)
    }

    /// Whether any key is attached to a lease.
    pub(crate) fn has_leased_keys(&self) -> bool {
        !self.leased.is_empty()
    }

    /// The number of keys that are attached to any lease.
    pub(crate) fn leased_key_count(&self) -> usize {
        self.leased.len()
    }

    /// Returns the first key attached to `lease` that is not below `from`.
    pub(crate) fn leased_key_from(&self, lease: i64, from: &[u8]) -> Option<&Bytes> {
        let (of, key) = self.leased.range((lease, Bytes::copy_from_slice(from))..).next()?;
        (*of == lease).then_some(key)
    }

    fn supersede(&mut self, old: &Record) {
        if old.is_tombstone() {
            self.earlier.insert(old);
        } else if let Some(base) = self.retire(old) {
            self.bases.insert(base);
        }
    }

    /// Updates the size and hash totals and the index of leased keys for the put `old`, which has
    /// been superseded. If the put is from before the compact revision, reads at that revision
    /// still need it, so it is returned for the caller to keep in `bases`.
    fn retire(&mut self, old: &Record) -> Option<Base> {
        self.detach(old);
        self.totals.remove_live(old);
        self.totals.add_superseded(old);
        let revision =
            Some(old.revision()).filter(|revision| revision.main < self.compact_revision)?;
        self.totals.bases_hash = self.totals.bases_hash.wrapping_add(old.hash());
        Some((revision, old.clone()))
    }

    /// The newest MVCC record of a key, present or deleted.
    pub(crate) fn newest(&self, key: &[u8]) -> Option<&Record> {
        self.live.get(key).or_else(|| self.dead.get(key))
    }
}
