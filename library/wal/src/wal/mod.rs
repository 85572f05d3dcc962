//! The log of one member: its operations, and the order of their effects on the disk.

mod open;
mod write;

use bytes::Bytes;

use crate::error::WalError;
use crate::format::{
    BATCH_HEADER_BYTES, BatchBuffer, BatchHeader, BatchKind, MAX_BATCH_BYTES, Seed, batch_length,
};
use crate::index::{Location, LogIndex};
use crate::segments::Segments;
use crate::types::{HardState, Position, Record, Run};
use tenure_disk::{Disk, DiskFile, ForkedDisk, read_exact_at};

/// A durable log of entries, and of the hard state.
///
/// Appended data is guaranteed to be durable only after the next [`sync`](Self::sync). A batch is
/// recovered completely or not at all, and the batches that survive a crash are a prefix of those
/// that were written. After a failed write or sync, every later read or change returns
/// [`WalError::Poisoned`].
pub struct Wal<D: Disk> {
    segments: Segments<D>,
    index: LogIndex,
    hard_state: Option<HardState>,
    commit_index: u64,
    salt: u64,
    seed: Seed,
    /// A counter that is incremented each time the log is opened. Every record contains it, so that
    /// stale records from before a restart are not mistaken for new records.
    epoch: u64,
    tail: Tail,
    buffer: BatchBuffer,
    poisoned: bool,
    appended_bytes: u64,
    synced_bytes: u64,
}

/// The write position in the newest segment, and how much of that segment is synced.
#[derive(Clone)]
struct Tail {
    segment: u64,
    /// The offset at which the next record is written.
    offset: u64,
    /// The offset up to which this segment is synced.
    synced_offset: u64,
    /// The offset up to which the segment was synced when the last record was written. That
    /// record's header stores this value.
    recorded_synced_offset: u64,
    /// The offset up to which the segment is provably synced: the header of a durable record stores
    /// this value. Recovery detects any corruption before this offset.
    vouched_offset: u64,
    /// The checksum of the last record, or of the segment header if the segment has no record yet.
    /// The next record stores it, which chains the records together.
    chain: u32,
    /// The time of the first entry that was written to this segment since the log was opened, if
    /// that entry is in the first half of the segment. Used to estimate how fast the segment fills.
    began_at: Option<u64>,
}

impl<D: ForkedDisk> Wal<D> {
    /// Returns a copy of the open log that uses `disk`, which must be a copy of this log's disk.
    #[must_use]
    pub fn fork_onto(&self, disk: D) -> Self {
        let Self { hard_state, salt, seed, epoch, poisoned, appended_bytes, synced_bytes, .. } =
            *self;
        Self {
            segments: self.segments.fork_onto(disk),
            index: self.index.clone(),
            hard_state,
            commit_index: self.commit_index,
            salt,
            seed,
            epoch,
            tail: self.tail.clone(),
            buffer: BatchBuffer::default(),
            poisoned,
            appended_bytes,
            synced_bytes,
        }
    }
}

impl<D: Disk> Wal<D> {
    /// Whether there is a log on this disk, that is, at least one segment. Files that were only
    /// preallocated for future segments do not count.
    ///
    /// # Errors
    ///
    /// Fails if the directory cannot be listed.
    pub fn exists(disk: &D) -> Result<bool, WalError> {
        Segments::any(disk)
    }

    /// Frees disk space while the log is not open: removes the files that it keeps for reuse as
    /// segments, and one of the two files that reserve space for a full disk. Returns whether any
    /// file was removed.
    ///
    /// # Errors
    ///
    /// Fails if a disk operation fails.
    pub fn remove_spares(disk: &D) -> Result<bool, WalError> {
        Segments::remove_spares(disk)
    }

    /// Removes a log that is not open: its segments, and the files that it keeps for future
    /// segments. Other files stay.
    ///
    /// # Errors
    ///
    /// Fails if a disk operation fails.
    pub fn remove(disk: &D) -> Result<(), WalError> {
        Segments::remove_all(disk)
    }

    /// Writes one batch: an optional new hard state, and entries that replace all existing entries
    /// from their first index on. The batch is durable only after the next [`sync`](Self::sync).
    ///
    /// # Errors
    ///
    /// After [`WalError::BatchTooLarge`] or [`WalError::NoSpace`], nothing was written and the log
    /// is still usable. [`WalError::Io`] poisons the log.
    ///
    /// # Panics
    ///
    /// If the entries leave a gap, overwrite compacted entries, have decreasing terms or have a
    /// later term than the hard state, or if the hard state lowers the term or changes the vote
    /// within a term.
    pub fn append(
        &mut self,
        hard_state: Option<HardState>,
        entries: &[Record],
    ) -> Result<(), WalError> {
        self.guarded(|wal| wal.try_append(hard_state, entries))
    }

    fn try_append(
        &mut self,
        hard_state: Option<HardState>,
        entries: &[Record],
    ) -> Result<(), WalError> {
        if hard_state.is_none() && entries.is_empty() {
            return Ok(());
        }
        let bytes = batch_length(entries);
        if bytes > MAX_BATCH_BYTES {
            return Err(WalError::BatchTooLarge { bytes, limit_bytes: MAX_BATCH_BYTES });
        }
        let follows = |pair: &[Record]| pair[1].index == pair[0].index + 1;
        assert!(entries.windows(2).all(follows), "the entries of a batch follow each other");
        let hard_state = hard_state.or(self.hard_state);
        let previous =
            entries.first().map_or(self.index.last(), |first| self.position_before(first.index));
        self.write_record(BatchKind::Append, previous, hard_state, entries)
    }

    /// Raises the commit index to `index`, or to the last entry if that is lower. Nothing is
    /// written: the next record carries the commit index, so storing it needs no sync of its own.
    pub fn advance_commit_index(&mut self, index: u64) {
        self.commit_index = self.commit_index.max(index.min(self.index.last().index));
    }

    /// Appends a record without entries, which carries the commit index of an idle log.
    ///
    /// # Errors
    ///
    /// Fails like [`append`](Self::append).
    pub fn append_empty(&mut self) -> Result<(), WalError> {
        self.guarded(|wal| wal.write_record(BatchKind::Append, wal.last(), wal.hard_state, &[]))
    }

    fn position_before(&self, first_index: u64) -> Position {
        let index = first_index.checked_sub(1).expect("the first entry of a log has index 1");
        assert!(
            index >= self.index.start().index,
            "entries that were compacted are not overwritten"
        );
        let term = self.index.term_at(index).expect("the log has no holes");
        Position { index, term }
    }

    /// Makes everything appended so far durable: with one `fdatasync`, or none if there is nothing
    /// new.
    ///
    /// # Errors
    ///
    /// Fails if a disk operation fails, or an earlier failure has poisoned the log.
    pub fn sync(&mut self) -> Result<(), WalError> {
        self.guarded(Self::sync_tail)
    }

    fn sync_tail(&mut self) -> Result<(), WalError> {
        if self.tail.synced_offset < self.tail.offset {
            let synced = self.segments.segment_mut(self.tail.segment).file.sync();
            synced.map_err(|source| self.segments.segment_io("sync", self.tail.segment, source))?;
            self.tail.synced_offset = self.tail.offset;
            self.tail.vouched_offset = self.tail.recorded_synced_offset;
            self.synced_bytes = self.appended_bytes;
        }
        Ok(())
    }

    /// Reads the entries from `first_index` to `last_index`, inclusive, from the disk, and verifies
    /// their checksums. Returns as many entries as fit into `max_bytes` of data, but at least one.
    ///
    /// # Errors
    ///
    /// [`WalError::NotInLog`] if the range is empty or not completely in the log,
    /// [`WalError::Corrupt`] if a checksum is wrong, and [`WalError::Io`] if the read fails.
    pub fn read(
        &self,
        first_index: u64,
        last_index: u64,
        max_bytes: usize,
    ) -> Result<Vec<Record>, WalError> {
        if self.poisoned {
            return Err(WalError::Poisoned);
        }
        if first_index < self.first_index()
            || last_index > self.last().index
            || first_index > last_index
        {
            return Err(WalError::NotInLog {
                first_index: self.first_index(),
                last_index: self.last().index,
            });
        }
        let mut entries = Vec::new();
        let mut bytes_left = max_bytes;
        for span in self.index.spans_from(first_index) {
            if span.first_index > last_index {
                break;
            }
            let wanted = span.first_index.max(first_index)..=span.last_index.min(last_index);
            for entry in self.read_record(span.location)? {
                if !wanted.contains(&entry.index) {
                    continue;
                }
                if entry.data.len() > bytes_left && !entries.is_empty() {
                    return Ok(entries);
                }
                bytes_left = bytes_left.saturating_sub(entry.data.len());
                entries.push(entry);
            }
        }
        assert!(!entries.is_empty(), "every span lies in the record that it names");
        Ok(entries)
    }

    fn read_record(&self, location: Location) -> Result<Vec<Record>, WalError> {
        let segment = self.segments.segment(location.segment);
        let mut bytes = vec![0; location.length as usize];
        read_exact_at(&segment.file, location.offset, &mut bytes)
            .map_err(|source| self.segments.segment_io("read", location.segment, source))?;
        let header = BatchHeader::parse(&bytes, self.seed, location.segment, location.offset);
        let entries = header.and_then(|(header, _)| {
            header.parse_body(Bytes::from(bytes).slice(BATCH_HEADER_BYTES..), self.seed)
        });
        entries.ok_or_else(|| {
            self.segments.corrupt(
                location.segment,
                location.offset,
                "the record is not the one that was written",
            )
        })
    }

    /// Removes the entries up to and including `through`, and recycles the segments that are no
    /// longer needed. Does nothing if those entries are already compacted.
    ///
    /// # Errors
    ///
    /// Fails if there is no space to record the change, a disk operation fails, or an earlier
    /// failure has poisoned the log.
    ///
    /// # Panics
    ///
    /// If `through` is after the start of the log but is not one of its entries.
    pub fn compact(&mut self, through: Position) -> Result<(), WalError> {
        self.guarded(|wal| wal.try_compact(through))
    }

    fn try_compact(&mut self, through: Position) -> Result<(), WalError> {
        if through.index <= self.index.start().index {
            return Ok(());
        }
        assert_eq!(
            self.index.term_at(through.index),
            Some(through.term),
            "the log is compacted through one of its entries"
        );
        self.write_record(BatchKind::Compact, through, self.hard_state, &[])?;
        self.retire_unneeded()
    }

    /// Removes all entries and continues the log after `start`, the last entry of a snapshot. The
    /// hard state is kept. The reset is durable when this returns.
    ///
    /// # Errors
    ///
    /// Fails if there is no space to record the change, a disk operation fails, or an earlier
    /// failure has poisoned the log.
    pub fn reset(&mut self, start: Position) -> Result<(), WalError> {
        self.guarded(|wal| wal.try_reset(start))
    }

    fn try_reset(&mut self, start: Position) -> Result<(), WalError> {
        assert!(
            start.index >= self.index.start().index,
            "a snapshot does not lead back behind an older one"
        );
        self.write_record(BatchKind::Reset, start, self.hard_state, &[])?;
        self.sync_tail()?;
        self.retire_unneeded()
    }

    /// Preallocates up to `max_bytes` more of the next segment, and returns whether there is
    /// nothing left to do.
    ///
    /// Call this when the disk is idle; otherwise the append that starts a segment does the work. A
    /// full disk is not an error here, because space may be freed before that append.
    ///
    /// # Errors
    ///
    /// Fails if a disk operation fails, or an earlier failure has poisoned the log.
    pub fn prepare(&mut self, max_bytes: u64) -> Result<bool, WalError> {
        self.guarded(|wal| wal.segments.prepare(max_bytes))
    }

    /// Whether the last attempt to get disk space for another segment failed. If so, appends may be
    /// rejected with [`WalError::NoSpace`] once the current segment is full.
    pub fn lacks_space(&self) -> bool {
        self.segments.lacks_space()
    }

    /// Makes [`prepare`](Self::prepare) retry preallocating the next segment after it ran out of
    /// disk space.
    pub fn try_again(&mut self) {
        self.segments.try_again();
    }

    /// Frees disk space by removing the files that the log keeps for reuse as segments. The file
    /// for the next segment and the log's space reservations stay.
    ///
    /// # Errors
    ///
    /// Fails if a disk operation fails, or an earlier failure has poisoned the log.
    pub fn release_spares(&mut self) -> Result<(), WalError> {
        self.guarded(|wal| wal.segments.release_spares())
    }

    /// Closes the log cleanly: syncs it, and adds an empty record that proves all earlier records
    /// to be synced. Any later corruption of those records is then detected when the log is opened.
    ///
    /// # Errors
    ///
    /// Fails if a disk operation fails, or an earlier failure has poisoned the log.
    pub fn close(mut self) -> Result<(), WalError> {
        self.sync()?;
        match self.append_empty() {
            Ok(()) => self.sync(),
            // Everything is durable; the record would only prove it.
            Err(WalError::NoSpace { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// The highest index that is [known to be committed](Self::advance_commit_index), or 0.
    pub fn commit_index(&self) -> u64 {
        self.commit_index
    }

    /// The position of the last entry, or [`start`](Self::start) if the log is empty.
    pub fn last(&self) -> Position {
        self.index.last()
    }

    /// The index of the first entry, or of the next entry to be appended if the log is empty.
    pub fn first_index(&self) -> u64 {
        self.index.start().index + 1
    }

    /// The position just before the first entry: that of the last compaction or reset, or (0, 0).
    pub fn start(&self) -> Position {
        self.index.start()
    }

    /// The term of the entry at `index`; `None` if `index` is before [`start`](Self::start) or
    /// after the last entry.
    pub fn term_at(&self, index: u64) -> Option<u64> {
        self.index.term_at(index)
    }

    /// The entries of the log up to `last_index`, as runs of entries that were written together and
    /// have the same term.
    pub fn runs(&self, last_index: u64) -> impl Iterator<Item = Run> + '_ {
        let spans = self.index.spans_from(0).take_while(move |span| span.first_index <= last_index);
        spans.map(move |span| Run {
            first: Position { index: span.first_index, term: span.term },
            last_index: span.last_index.min(last_index),
            bytes: u64::from(span.location.length),
        })
    }

    /// The newest hard state.
    pub fn hard_state(&self) -> Option<HardState> {
        self.hard_state
    }

    /// The size of the log on the disk in bytes, including the files that it keeps for future
    /// segments.
    pub fn size_bytes(&self) -> u64 {
        self.segments.size_bytes()
    }

    /// The number of bytes of records that were written since the log was opened.
    pub fn appended_bytes(&self) -> u64 {
        self.appended_bytes
    }

    /// The part of [`appended_bytes`](Self::appended_bytes) that is durable, in bytes.
    pub fn synced_bytes(&self) -> u64 {
        self.synced_bytes
    }

    /// The number of bytes at the start of the newest segment that are provably synced, because the
    /// header of a durable record says so. Any loss or corruption of these bytes is detected when
    /// the log is opened.
    pub fn vouched_bytes(&self) -> u64 {
        self.tail.vouched_offset
    }

    /// Runs `change`. If an error leaves the disk in an unknown state, poisons the log, so that
    /// later calls fail. A failed sync is never retried: the retry would report success without
    /// having written the lost data.
    fn guarded<T>(
        &mut self,
        change: impl FnOnce(&mut Self) -> Result<T, WalError>,
    ) -> Result<T, WalError> {
        if self.poisoned {
            return Err(WalError::Poisoned);
        }
        let result = change(self);
        self.poisoned = matches!(&result, Err(error) if error.is_final());
        result
    }
}
