//! Maintains the value files at each checkpoint: writes the unsaved values, removes files that are
//! no longer needed, and rewrites files that are sparse, small or damaged.
//!
//! Which values are live is decided by the state of that checkpoint, never by a later state: a
//! replay of the log may need a value that a later compaction has dropped.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use imbl::OrdSet;
use tenure_replica::{FileId, SnapshotFiles};
use tenure_store::{
    Cursor, MOVABLE_VALUE_BYTES, Revision, Store, StoredValue, Value, ValueError, ValueFile,
    ValueRef,
};

use super::file::File;
use super::file_set::{FileSet, LostFile, OpenFile};
use super::writer;

/// Sets how often value files are garbage collected: the store is scanned for live values once
/// compactions have dropped 1/`SCAN_FRACTION` of its size.
///
/// This keeps the cost of a scan per dropped record low, and bounds the garbage that has not been
/// detected yet.
const SCAN_FRACTION: u64 = 16;
/// A value file counts as small, and may be merged with others, if the values in it that are still
/// needed take less than 1/`SMALL_FRACTION` of the maximum file size.
const SMALL_FRACTION: u64 = 8;
/// Small value files are merged once there are this many of them.
const MAX_SMALL_FILES: usize = 8;
/// Upper bound when the maximum size of a value file is raised automatically to keep the number of
/// files down. Offsets in a file have only 32 bits.
const MAX_FILE_BYTES: u64 = 2 << 30;

/// Options for storing large values in files. Each member may use different options.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ValueOptions {
    /// Minimum size of a value that is stored in a file. The memory budget assumes that values of
    /// [`MOVABLE_VALUE_BYTES`] or more are in files, so with a higher threshold the store takes
    /// more memory than the budget accounts for.
    pub threshold_bytes: usize,
    /// The size below which the state counts as small. While the keys and their history take less
    /// memory than this, only [large](tenure_store::LARGE_VALUE_BYTES) values are stored in files.
    /// A sixteenth of the members' smallest memory budget applies instead, if that is less.
    pub small_state_bytes: u64,
    /// The total uncompressed size of values at which a value file is full. This is also roughly
    /// the most data that one checkpoint rewrites from old files to new ones.
    pub file_bytes: u64,
    /// Target for the maximum number of value files, each of which takes a file descriptor. If
    /// necessary, files are made larger than `file_bytes` to stay within this number.
    pub max_files: usize,
    /// Whether values are compressed.
    pub compress: bool,
}

impl Default for ValueOptions {
    fn default() -> ValueOptions {
        ValueOptions {
            threshold_bytes: MOVABLE_VALUE_BYTES,
            small_state_bytes: 16 << 20,
            file_bytes: 64 << 20,
            max_files: usize::MAX,
            compress: true,
        }
    }
}

/// Statistics of a member's value files, for status reports and metrics.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ValueStatus {
    /// The number of value files.
    pub files: usize,
    /// The total size of the value files on disk.
    pub file_bytes: u64,
    /// The total size of the values that are in memory and wait for a checkpoint to write them to a
    /// file.
    pub unsaved_bytes: u64,
    /// The number of values that are known to be damaged or missing.
    pub damaged: usize,
    /// The number of values that were repaired since the member started.
    pub repaired: u64,
    /// A counter that increases whenever the location of values may have changed: when a
    /// checkpoint's files are opened, and when a value is repaired.
    pub version: u64,
}

/// The error for a value that this member cannot read. Its message names the value's revision and
/// file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct UnreadableValue(pub ValueError);

impl std::fmt::Display for UnreadableValue {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "cannot read the value of revision {}", self.0.value.revision.main)?;
        self.0.file.map_or(Ok(()), |id| write!(f, " from {}", FileId(id)))?;
        write!(f, ": {}", self.0)
    }
}

impl std::error::Error for UnreadableValue {}

/// The value files of a store, and the state of their garbage collection and repair. Cloning is
/// cheap, because the collections are shared.
#[derive(Clone, Debug, Default)]
pub(crate) struct Storage {
    options: ValueOptions,
    files: Arc<FileSet>,
    /// Cached totals over all value files, such as their size. Recomputing them for each batch of
    /// log entries would be too slow.
    totals: Totals,
    /// The damaged or missing values, which are to be requested from other members.
    pub(super) damaged: OrdSet<ValueRef>,
    /// The backup from which a restored store reads its values until its first checkpoint.
    import: Option<Arc<dyn ValueFile>>,
    /// The total size of the old key versions that compactions have dropped since the member
    /// started.
    dropped_bytes: u64,
    /// The value of `dropped_bytes` when the store was last scanned to find the values that it
    /// still needs; `None` forces a scan.
    scanned_at: Option<u64>,
    /// The id of the newest file at the last scan. The dictionaries of files up to that one may
    /// have samples of dead values, which new files must not keep on disk.
    newest_scanned_file: Option<FileId>,
    repaired: u64,
    /// The number of values that had been repaired (`repaired`) at the time of the last checkpoint.
    saved_repairs: u64,
    /// Whether the checkpoint that is being written omits a file that could not be opened.
    drops_lost_file: bool,
    version: u64,
}

#[derive(Clone, Copy, Debug, Default)]
struct Totals {
    file_bytes: u64,
    plain_bytes: u64,
    largest_file_bytes: u64,
    /// Whether any file is due to be rewritten.
    has_rewrites: bool,
}

impl Storage {
    pub(crate) fn new(options: ValueOptions, import: Option<Arc<dyn ValueFile>>) -> Storage {
        Storage { options, import, ..Storage::default() }
    }

    /// Configures `store` with the size thresholds and the current set of value files.
    pub(crate) fn attach(&self, store: &mut Store) {
        store.values_mut().set_threshold(self.options.threshold_bytes);
        self.update_small_state(store);
        store.values_mut().set_files(self.files.clone());
    }

    /// Sets the size below which `store` counts as small, which depends on its memory budgets.
    pub(crate) fn update_small_state(&self, store: &mut Store) {
        let shares = store.memory_budgets().values().map(|bytes| bytes / 16);
        let bytes = shares.fold(self.options.small_state_bytes, u64::min);
        store.values_mut().set_small_state(bytes);
    }

    /// Handles the loading of `store` from a full or incremental snapshot: forgets which values are
    /// damaged, forces a new scan for the values that the store needs, and attaches the value files
    /// to the store.
    pub(crate) fn on_loaded(&mut self, store: &mut Store) {
        self.scanned_at = None;
        self.damaged.clear();
        self.attach(store);
    }

    pub(crate) fn on_compacted(&mut self, dropped_bytes: u64) {
        self.dropped_bytes += dropped_bytes;
    }

    pub(super) fn on_repaired(&mut self) {
        self.repaired += 1;
        self.version += 1;
    }

    /// Records that a command could not read a value: the value is queued for repair, and its file
    /// for a rewrite.
    pub(crate) fn on_unreadable(&mut self, reference: ValueRef) {
        if self.damaged.insert(reference).is_none()
            && let Some((at, _)) = self.files.find(reference.revision)
        {
            Arc::make_mut(&mut self.files).open[at].is_damaged = true;
            self.totals.has_rewrites = true;
        }
    }

    pub(crate) fn status(&self, store: &Store) -> ValueStatus {
        ValueStatus {
            files: self.files.open.len() + self.files.lost.len(),
            file_bytes: self.totals.file_bytes,
            unsaved_bytes: store.values().unsaved_bytes(),
            damaged: self.damaged.len(),
            repaired: self.repaired,
            version: self.version,
        }
    }

    /// Asserts that each value of `store` is in memory, in a file, or known to be damaged.
    pub(crate) fn check_invariants(&self, store: &Store) {
        assert!(self.saved_repairs <= self.repaired, "only repairs that were made are saved");
        // After a state is loaded, the missing values are unknown until the first scan.
        if self.scanned_at.is_none() || self.import.is_some() {
            return;
        }
        for (revision, value) in store.puts().filter(|(_, value)| value.bytes().is_none()) {
            let reference = value.reference(revision);
            let is_kept =
                store.values().is_unsaved(reference) || self.files.find(revision).is_some();
            assert!(
                is_kept || self.damaged.contains(&reference),
                "the value of {revision:?} is nowhere"
            );
        }
    }

    /// Returns the revisions of the values that need repair.
    pub(crate) fn damaged(&self) -> BTreeSet<Revision> {
        self.damaged.iter().map(|value| value.revision).collect()
    }

    /// Returns the total uncompressed size of values at which a value file is full. This is the
    /// configured `file_bytes`, or more if that is necessary to stay within `max_files`.
    ///
    /// Apart from a few small files, every file holds a fixed fraction of this size or more, so
    /// this size bounds the number of files.
    fn full_file_bytes(&self) -> u64 {
        let large_files = self.options.max_files.saturating_sub(MAX_SMALL_FILES).max(1) as u64;
        let needed_bytes = (self.totals.plain_bytes * SMALL_FRACTION).div_ceil(large_files);
        needed_bytes.min(MAX_FILE_BYTES).max(self.options.file_bytes)
    }

    /// Estimates the disk space that the next checkpoint needs for value files.
    ///
    /// The estimate covers the values that are not in a file yet, and the rewrite of one existing
    /// file. A checkpoint that has no room to rewrite several files rewrites only one, which frees
    /// space for the next.
    pub(crate) fn next_write_bytes(&self, store: &Store) -> u64 {
        let unsaved_bytes = store.values().unsaved_bytes();
        // The additional fifth is for the table entries of the unsaved values.
        self.totals.largest_file_bytes + unsaved_bytes + unsaved_bytes / 5
    }

    pub(crate) fn needs_snapshot(&self, store: &Store) -> bool {
        let has_files = !self.files.open.is_empty() || !self.files.lost.is_empty();
        let is_repaired = self.repaired > self.saved_repairs && self.damaged.is_empty();
        self.totals.has_rewrites
            || is_repaired
            || (has_files || !self.damaged.is_empty()) && self.needs_scan(store)
    }

    fn needs_scan(&self, store: &Store) -> bool {
        let Some(dropped_bytes) = self.scanned_at.map(|at| self.dropped_bytes - at) else {
            return true;
        };
        // A compaction may have dropped a value that no member can repair.
        dropped_bytes > 0
            && (!self.damaged.is_empty() || dropped_bytes >= store.size_bytes() / SCAN_FRACTION)
    }

    /// Implements `StateMachine::save_files`: writes the
    /// values that are not in a file yet, rewrites sparse, small or damaged files, and removes
    /// files whose values are no longer needed.
    pub(crate) fn save(
        &mut self,
        store: &mut Store,
        files: &mut dyn SnapshotFiles,
    ) -> io::Result<()> {
        let listed = files.list();
        let has_repairs = self.repaired > self.saved_repairs;
        // Set this even if there is nothing to write, or the member would take checkpoints
        // endlessly.
        self.saved_repairs = self.repaired;
        // A snapshot may have arrived without its only file, which only a scan reveals.
        let lacks_nothing = self.scanned_at.is_some() && self.damaged.is_empty();
        if lacks_nothing
            && listed.is_empty()
            && store.values().unsaved().next().is_none()
            && self.import.is_none()
        {
            return Ok(());
        }
        let is_scanned = self.needs_scan(store) || has_repairs;
        let missing = if is_scanned { self.scan(store) } else { Vec::new() };
        let set = Arc::make_mut(&mut self.files);
        for it in &mut set.open {
            let is_reported = listed
                .binary_search_by_key(&it.file.id, |info| info.id)
                .is_ok_and(|at| listed[at].is_damaged);
            it.is_damaged |= is_reported;
            it.is_stuck &= !is_scanned && !is_reported;
        }
        if is_scanned && missing.is_empty() && !set.lost.is_empty() {
            self.drops_lost_file = true;
            set.lost.iter().for_each(|lost| files.remove(lost.info.id));
        }
        set.open.iter().filter(|it| !it.is_live()).for_each(|it| files.remove(it.file.id));
        let mut values: Vec<_> =
            store.values().unsaved().map(|(reference, _)| *reference).collect();
        if self.import.is_some() {
            values.extend(missing);
        } else {
            self.damaged.extend(missing);
        }
        let rewritten = match files.failed_attempts() {
            0 => self.next_rewrites(),
            // The last attempt failed, perhaps for lack of space. Rewrite only the file with the
            // least live data, which frees space for the next rewrite.
            1 => self
                .next_rewrites()
                .into_iter()
                .min_by_key(|&at| self.files.open[at].live_bytes)
                .into_iter()
                .collect(),
            _ => Vec::new(),
        };
        for &at in &rewritten {
            // Skip values of which a newer file has a copy.
            let is_current = |value: &ValueRef| {
                self.files.find(value.revision).is_some_and(|(found, _)| found == at)
            };
            values.extend(self.files.open[at].live_values().filter(is_current));
        }
        values.sort_unstable();
        values.dedup();
        let unreadable = self.write(store, &values, &rewritten, files)?;
        let set = Arc::make_mut(&mut self.files);
        let stuck: BTreeSet<_> =
            unreadable.iter().filter_map(|value| Some(set.find(value.revision)?.0)).collect();
        for at in rewritten {
            if stuck.contains(&at) {
                set.open[at].is_damaged = true;
                set.open[at].is_stuck = true;
            } else {
                files.remove(set.open[at].file.id);
            }
        }
        // A value that was unreadable earlier is no longer damaged if it could be read now.
        self.damaged = self
            .damaged
            .iter()
            .filter(|value| values.binary_search(value).is_err())
            .copied()
            .chain(unreadable)
            .collect();
        Ok(())
    }

    /// Whether the checkpoint that is being written may keep segments of the previous one.
    ///
    /// It may not if it omits a file that could not be opened. A segment from another member can
    /// refer to that file for a value that is inline on this member, and so is not missing.
    pub(crate) fn can_keep_segments(&self) -> bool {
        !self.drops_lost_file
    }

    /// Scans the store's records to find the values that it still needs (the live values). All
    /// other values are marked as dead in their files, and are no longer waiting to be written or
    /// repaired.
    ///
    /// Returns the live values that this member has neither in memory nor in an open file.
    fn scan(&mut self, store: &mut Store) -> Vec<ValueRef> {
        let mut unsaved = BTreeSet::new();
        let mut damaged = OrdSet::new();
        let mut missing = Vec::new();
        let set = Arc::make_mut(&mut self.files);
        // A repaired value supersedes the copy in a file, so that file has to be rewritten.
        for (at, _) in store
            .values()
            .unsaved()
            .filter_map(|(value, _)| set.find(value.revision))
            .collect::<Vec<_>>()
        {
            set.open[at].is_damaged = true;
        }
        let unsaved_revisions: BTreeSet<_> =
            store.values().unsaved().map(|(value, _)| value.revision).collect();
        // A value that is inline in its record counts as live too: in a checkpoint segment from
        // another member, the same record may hold a reference instead.
        let needed = store.puts().filter(|&(revision, value)| {
            // Building the reference of an inline value computes its checksum. Do that only if a
            // repair has supplied a copy of the value.
            if !unsaved_revisions.contains(&revision)
                && (value.bytes().is_some() || self.damaged.is_empty())
            {
                return true;
            }
            let reference = value.reference(revision);
            if self.damaged.contains(&reference) {
                damaged.insert(reference);
            }
            !(store.values().is_unsaved(reference) && unsaved.insert(reference))
        });
        set.mark(needed, |revision, value| {
            missing.extend(value.bytes().is_none().then(|| value.reference(revision)));
        });
        store.values_mut().retain_unsaved(|value| unsaved.contains(value));
        self.damaged = damaged;
        self.scanned_at = Some(self.dropped_bytes);
        self.newest_scanned_file = self.files.open.first().map(|it| it.file.id);
        missing
    }

    /// Selects the files that the next checkpoint rewrites, and returns their indexes in
    /// `files.open`.
    fn next_rewrites(&self) -> Vec<usize> {
        let candidates =
            || self.files.open.iter().enumerate().filter(|(_, it)| !it.is_stuck && it.is_live());
        let is_small = |it: &OpenFile| it.live_bytes < self.full_file_bytes() / SMALL_FRACTION;
        let merges = candidates().filter(|(_, it)| is_small(it)).count() >= MAX_SMALL_FILES;
        let is_sparse = |it: &OpenFile| it.live_bytes < it.plain_bytes - it.plain_bytes / 3;
        let mut due: Vec<_> = candidates()
            .filter(|(_, it)| it.is_damaged || is_sparse(it) || merges && is_small(it))
            .collect();
        // Damaged files first, then the oldest, so that adjacent revisions end up in one file.
        due.sort_by_key(|(_, it)| (!it.is_damaged, it.file.id));
        let mut rewritten = Vec::new();
        let mut bytes = 0;
        for (at, it) in due {
            bytes += it.live_bytes;
            if bytes > self.full_file_bytes() && !rewritten.is_empty() {
                break;
            }
            rewritten.push(at);
        }
        rewritten
    }

    /// Writes `values`, which must be in ascending order, to new files. Returns the values that
    /// could not be read. `rewritten` has the indexes of the files that they replace.
    ///
    /// During a restore from a backup, an unreadable value is an error instead.
    fn write(
        &self,
        store: &Store,
        mut values: &[ValueRef],
        rewritten: &[usize],
        files: &mut dyn SnapshotFiles,
    ) -> io::Result<BTreeSet<ValueRef>> {
        let open = &self.files.open;
        let replaced = rewritten.iter().rev().map(|&at| &open[at]);
        let earlier: Vec<&File> = replaced
            .chain(open.first())
            .map(|it| &*it.file)
            .filter(|file| Some(file.id) > self.newest_scanned_file)
            .collect();
        let mut unreadable = BTreeMap::new();
        while !values.is_empty() {
            let mut bytes = 0;
            let fits = |value: &&ValueRef| {
                bytes += u64::from(value.len);
                bytes <= self.full_file_bytes()
            };
            let some;
            (some, values) = values.split_at(values.iter().take_while(fits).count().max(1));
            let mut get = |reference| {
                let value = match store.values().get(reference) {
                    Value::Stored(StoredValue { file: None, .. }) => {
                        Value::Stored(StoredValue { reference, file: self.import.clone() })
                    }
                    value => value,
                };
                value.read().map_err(|error| unreadable.insert(reference, error)).ok()
            };
            let cursor = Cursor::from(some[some.len() - 1].revision.main).into();
            let mut count = 0;
            let id = files.create(cursor, &mut |out| {
                writer::write(out, some, self.options.compress, &earlier, &mut get)
                    .map(|written| count = written)
            })?;
            if count == 0 {
                files.remove(id);
            }
        }
        if self.import.is_some()
            && let Some((_, &error)) = unreadable.first_key_value()
        {
            return Err(io::Error::other(UnreadableValue(ValueError { file: None, ..error })));
        }
        Ok(unreadable.into_keys().collect())
    }

    /// Implements `StateMachine::open_files`: switches to
    /// the value files of a checkpoint, and frees the in-memory copies of the values that the new
    /// files contain.
    pub(crate) fn open(&mut self, store: &mut Store, files: &dyn SnapshotFiles) {
        let known: BTreeMap<_, _> = self.files.open.iter().map(|it| (it.file.id, it)).collect();
        let mut set = FileSet::default();
        let mut new = BTreeSet::new();
        for info in files.list().into_iter().rev() {
            if let Some(&listed) = known.get(&info.id) {
                set.open.push(listed.clone());
                continue;
            }
            let was_lost = self.files.lost.iter().any(|lost| lost.info.id == info.id);
            let opened = files.open(info.id).and_then(|reader| File::open(info, reader));
            if opened.is_ok() == was_lost {
                self.scanned_at = None;
            }
            match opened {
                Ok(file) => {
                    new.extend((!was_lost).then_some(set.open.len()));
                    set.open.push(OpenFile::new(file, info.len_bytes));
                }
                Err(error) => set.lost.push(LostFile::new(info, &error)),
            }
        }
        if !new.is_empty() {
            store.values_mut().retain_unsaved(|value| {
                !set.find(value.revision).is_some_and(|(at, _)| new.contains(&at))
            });
        }
        let file_bytes = set
            .open
            .iter()
            .map(|it| it.len_bytes)
            .chain(set.lost.iter().map(|it| it.info.len_bytes))
            .sum();
        let plain_bytes = set.open.iter().map(|it| it.plain_bytes).sum();
        self.totals.largest_file_bytes = set.open.iter().map(|it| it.len_bytes).max().unwrap_or(0);
        self.files = Arc::new(set);
        self.import = None;
        self.drops_lost_file = false;
        self.version += 1;
        self.totals.file_bytes = file_bytes;
        self.totals.plain_bytes = plain_bytes;
        self.totals.has_rewrites = !self.next_rewrites().is_empty();
        self.attach(store);
    }

    /// Implements `StateMachine::adopt_files`: takes
    /// over the value files of `saved`, the copy of this storage that was used to write a
    /// checkpoint.
    pub(crate) fn adopt(&mut self, saved: &Storage) {
        *self = Storage { dropped_bytes: self.dropped_bytes, ..saved.clone() };
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use tenure_disk::SharedFile;
    use tenure_replica::FileInfo;

    use super::*;

    /// The files of a checkpoint, none of which can be opened.
    #[derive(Default)]
    struct LostFiles(Vec<FileInfo>);

    impl SnapshotFiles for LostFiles {
        fn list(&self) -> Vec<FileInfo> {
            self.0.clone()
        }

        fn open(&self, _: FileId) -> io::Result<Arc<dyn SharedFile>> {
            Err(io::ErrorKind::NotFound.into())
        }

        fn path(&self, _: FileId) -> PathBuf {
            PathBuf::new()
        }

        fn create(
            &mut self,
            _: u128,
            _: &mut dyn FnMut(&mut dyn io::Write) -> io::Result<()>,
        ) -> io::Result<FileId> {
            Err(io::ErrorKind::Unsupported.into())
        }

        fn remove(&mut self, id: FileId) {
            self.0.retain(|info| info.id != id);
        }

        fn failed_attempts(&self) -> u32 {
            0
        }
    }

    #[test]
    fn a_repair_needs_one_checkpoint_even_if_a_snapshot_has_replaced_all_files() {
        let mut storage = Storage::default();
        let mut store = Store::default();
        storage.on_repaired();
        storage.on_loaded(&mut store);
        assert!(storage.needs_snapshot(&store));
        storage.save(&mut store, &mut LostFiles::default()).expect("there is nothing to write");
        assert!(!storage.needs_snapshot(&store));
    }

    #[test]
    fn only_the_checkpoint_that_omits_a_lost_file_writes_the_whole_state() {
        let mut storage = Storage::default();
        let mut store = Store::default();
        let info = FileInfo { id: FileId(1), cursor: 0, len_bytes: 100, is_damaged: false };
        let mut files = LostFiles(vec![info]);
        storage.open(&mut store, &files);
        assert!(storage.can_keep_segments());
        storage.save(&mut store, &mut files).expect("there is nothing to write");
        assert!(files.list().is_empty(), "no value is missing");
        assert!(!storage.can_keep_segments());
        storage.open(&mut store, &files);
        assert!(storage.can_keep_segments());
    }
}
