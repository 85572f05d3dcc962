//! The log of one member: its operations, and the order of their effects on the disk.

use std::io;

use bytes::Bytes;

use crate::error::WalError;
use crate::format::{
    BATCH_HEADER_BYTES, BatchBuffer, BatchHeader, BatchKind, MAX_BATCH_BYTES, SEGMENT_HEADER_BYTES,
    Seed, SegmentHeader, batch_length,
};
use crate::index::{Location, LogIndex};
use crate::recovery::{Found, recover};
use crate::replay::{check_entry_terms, check_succession};
use crate::segments::Segments;
use crate::types::{HardState, Options, Position, Record, Recovered, Run};
use tenure_disk::{Disk, DiskFile, ForkedDisk, read_exact_at};

/// How much is rewritten at a time when the log is opened.
const REWRITE_CHUNK_BYTES: u64 = 1 << 20;

/// Segments grow if one fills up faster than this: beginning a segment costs several syncs.
const MIN_SEGMENT_LIFETIME_US: u64 = 60_000_000;
/// Segments also grow if the log has more than these: each one takes a file descriptor.
const MAX_SMALL_SEGMENTS: usize = 8;

/// A durable log of entries, and of the hard state.
///
/// Appended data becomes durable with the next [`sync`](Self::sync), and not before. A batch is
/// recovered completely or not at all. After a crash the remaining batches are the oldest ones,
/// without gaps. After a failed write or sync every call returns [`WalError::Poisoned`].
pub struct Wal<D: Disk> {
    segments: Segments<D>,
    index: LogIndex,
    hard_state: Option<HardState>,
    salt: u64,
    seed: Seed,
    /// Grows each time the log is opened, so that records left by an earlier one are not taken for
    /// new ones.
    epoch: u64,
    tail: Tail,
    buffer: BatchBuffer,
    poisoned: bool,
    appended_bytes: u64,
    synced_bytes: u64,
}

/// The end of the newest segment's records.
#[derive(Clone)]
struct Tail {
    segment: u64,
    /// Where the next record goes.
    offset: u64,
    /// Everything in this segment below here is synced.
    synced_offset: u64,
    /// The synced offset in the last record.
    named_offset: u64,
    /// The synced offset in the last synced record: any damage before it will be noticed.
    vouched_offset: u64,
    /// The checksum of the last record, or of the segment header.
    chain: u32,
    /// The time of an entry at the beginning of this segment, if one was written since the log was
    /// opened.
    began_at: Option<u64>,
}

impl<D: ForkedDisk> Wal<D> {
    /// A copy of the open log, on a copy of its disk.
    #[must_use]
    pub fn fork_onto(&self, disk: D) -> Self {
        let Self { hard_state, salt, seed, epoch, poisoned, appended_bytes, synced_bytes, .. } =
            *self;
        Self {
            segments: self.segments.fork_onto(disk),
            index: self.index.clone(),
            hard_state,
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
    /// Whether there is a log on this disk. Spares alone do not count: a log always has a segment.
    pub fn exists(disk: &D) -> Result<bool, WalError> {
        Segments::any(disk)
    }

    /// Removes the spares of a log that is not open, including the space for one full-size segment.
    /// Returns whether there were any.
    pub fn remove_spares(disk: &D) -> Result<bool, WalError> {
        Segments::remove_spares(disk)
    }

    /// Removes a log that is not open, and its spares. Other files stay.
    pub fn remove(disk: &D) -> Result<(), WalError> {
        Segments::remove_all(disk)
    }

    /// Opens the log on this disk, or creates one if there is none. Everything that is returned is
    /// durable.
    pub fn open(disk: D, options: Options) -> Result<(Self, Recovered), WalError> {
        Self::open_behind(disk, options, 0)
    }

    /// Like [`Self::open`], but only the entries after `index` are returned and kept in memory; the
    /// others are only checked.
    pub fn open_behind(
        disk: D,
        options: Options,
        index: u64,
    ) -> Result<(Self, Recovered), WalError> {
        let mut segments = Segments::open(disk, &options)?;
        if segments.newest().is_none() {
            segments.begin(first_segment(options.salt), 0)?;
        }
        let Found { mut replay, salt, end_offset, torn_tail } = recover(&segments, index)?;
        let newest = segments.newest().expect("a segment was found or begun");
        let recovered = Recovered {
            hard_state: replay.hard_state,
            start: replay.index.start(),
            entries: replay.take_entries(),
            torn_tail,
        };
        let tail = Tail {
            segment: newest,
            offset: end_offset,
            synced_offset: replay.synced_offset.max(SEGMENT_HEADER_BYTES as u64),
            named_offset: replay.synced_offset,
            vouched_offset: 0,
            chain: replay.chain,
            began_at: None,
        };
        let mut wal = Self {
            segments,
            hard_state: replay.hard_state,
            salt,
            seed: Seed::new(salt),
            epoch: replay.epoch(),
            index: replay.index,
            tail,
            buffer: BatchBuffer::default(),
            poisoned: false,
            appended_bytes: 0,
            synced_bytes: 0,
        };
        wal.make_recovered_durable()?;
        Ok((wal, recovered))
    }

    /// After a crash of the process alone, the page cache still shows data that the next power
    /// failure would lose. After a failed sync even another sync would not help, because the system
    /// considers those pages clean. So everything that no record proves to be synced is written
    /// again and synced before it is used. Then a record is added that proves all of it to be
    /// synced. It begins a new epoch, in which no old record after the end can ever be read again.
    fn make_recovered_durable(&mut self) -> Result<(), WalError> {
        self.segments.sync_directory()?;
        self.rewrite_tail()
            .map_err(|source| self.segments.segment_io("rewrite", self.tail.segment, source))?;
        self.sync_tail()?;
        let last = self.index.last();
        self.write_record(BatchKind::Open, last, self.hard_state, &[])?;
        self.sync_tail()?;
        self.retire_unneeded()
    }

    fn rewrite_tail(&mut self) -> io::Result<()> {
        let end = self.tail.offset;
        let file = &mut self.segments.segment_mut(self.tail.segment).file;
        let mut offset = self.tail.synced_offset;
        let mut chunk = Vec::new();
        while offset < end {
            chunk.resize((end - offset).min(REWRITE_CHUNK_BYTES) as usize, 0);
            read_exact_at(file, offset, &mut chunk)?;
            file.write_at(offset, &chunk)?;
            offset += chunk.len() as u64;
        }
        Ok(())
    }

    /// Writes one batch: optionally a new hard state, and entries, which replace all entries from
    /// their first index on. Durable only after the next [`sync`](Self::sync).
    ///
    /// Panics, because of a bug in the caller, if the entries leave a gap, overwrite compacted
    /// ones, have a later term than the hard state or decreasing terms, or if the hard state goes
    /// back.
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
    pub fn sync(&mut self) -> Result<(), WalError> {
        self.guarded(Self::sync_tail)
    }

    fn sync_tail(&mut self) -> Result<(), WalError> {
        if self.tail.synced_offset < self.tail.offset {
            let synced = self.segments.segment_mut(self.tail.segment).file.sync();
            synced.map_err(|source| self.segments.segment_io("sync", self.tail.segment, source))?;
            self.tail.synced_offset = self.tail.offset;
            self.tail.vouched_offset = self.tail.named_offset;
            self.synced_bytes = self.appended_bytes;
        }
        Ok(())
    }

    /// The entries from `first_index` to `last_index`, inclusive, as many as fit into `max_bytes`
    /// of data, but at least one. They are read from the disk and checked again.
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

    /// Removes the entries up to `through`, which must be an entry of the log, and reuses the
    /// segments that are no longer needed.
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

    /// Removes all entries and continues after `start`, the last entry of a snapshot. The hard
    /// state stays. Durable when this returns.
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

    /// Preallocates up to `max_bytes` of the next segment, and returns whether everything possible
    /// is done. To be called when the disk is idle: otherwise the append that begins a segment does
    /// the work. A full disk is not an error here: there may be space again at that append.
    pub fn prepare(&mut self, max_bytes: u64) -> Result<bool, WalError> {
        self.guarded(|wal| wal.segments.prepare(max_bytes))
    }

    /// Whether there was no space for another full-size segment at the last attempt: when the
    /// current one is full, appends may be refused with [`WalError::NoSpace`].
    pub fn lacks_space(&self) -> bool {
        self.segments.lacks_space()
    }

    /// Makes [`prepare`](Self::prepare) retry after it ran out of space.
    pub fn try_again(&mut self) {
        self.segments.try_again();
    }

    /// Frees space that the log needs neither for its next segment nor as its reserve.
    pub fn release_spares(&mut self) -> Result<(), WalError> {
        self.guarded(|wal| wal.segments.release_spares())
    }

    /// Closes the log cleanly: syncs, and adds an empty record that proves all others to be synced,
    /// so that any later damage to them will be noticed when the log is opened.
    pub fn close(mut self) -> Result<(), WalError> {
        self.sync()?;
        let last = self.index.last();
        let hard_state = self.hard_state;
        match self.guarded(|wal| wal.write_record(BatchKind::Append, last, hard_state, &[])) {
            Ok(()) => self.sync(),
            // Everything is durable; the record would only prove it.
            Err(WalError::NoSpace { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// The last entry, or the start if there is none.
    pub fn last(&self) -> Position {
        self.index.last()
    }

    /// The index of the first entry, or of the next one if there is none.
    pub fn first_index(&self) -> u64 {
        self.index.start().index + 1
    }

    /// The entry before the first one.
    pub fn start(&self) -> Position {
        self.index.start()
    }

    /// The term of an entry of the log, or of the one before the first.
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

    /// The size of the log on the disk, including spares.
    pub fn size_bytes(&self) -> u64 {
        self.segments.size_bytes()
    }

    /// How many bytes of records were written since the log was opened.
    pub fn appended_bytes(&self) -> u64 {
        self.appended_bytes
    }

    /// How many of [`appended_bytes`](Self::appended_bytes) are durable.
    pub fn synced_bytes(&self) -> u64 {
        self.synced_bytes
    }

    /// The size of the part of the newest segment, from its beginning, that a durable record proves
    /// to be synced: if any of it is lost, that will be noticed when the log is opened.
    pub fn vouched_bytes(&self) -> u64 {
        self.tail.vouched_offset
    }

    /// Writes one record at the tail, and then updates the index accordingly. The log changes only
    /// by this function.
    fn write_record(
        &mut self,
        kind: BatchKind,
        position: Position,
        hard_state: Option<HardState>,
        entries: &[Record],
    ) -> Result<(), WalError> {
        if let Some(old) = self.hard_state {
            check_succession(old, hard_state)
                .unwrap_or_else(|rule| panic!("broken rule of the hard state: {rule}"));
        }
        check_entry_terms(hard_state, position, entries)
            .unwrap_or_else(|rule| panic!("broken rule of terms: {rule}"));
        // Leave space for the record that says that the segment is full; and for a compaction, so
        // that a log without space for another segment can still free some.
        let reserved_headers = match kind {
            BatchKind::Compact | BatchKind::Reset => 1,
            BatchKind::Open | BatchKind::Append | BatchKind::Full => 2,
        };
        let length = batch_length(entries) + reserved_headers * BATCH_HEADER_BYTES as u64;
        let now = entries.last().map(|entry| entry.time);
        let segment_bytes = self.segments.segment(self.tail.segment).len_bytes;
        if self.tail.offset + length > segment_bytes {
            let lifetime_us =
                self.tail.began_at.zip(now).map(|(began_at, now)| now.saturating_sub(began_at));
            self.begin_segment(length)?;
            if lifetime_us.is_some_and(|us| us < MIN_SEGMENT_LIFETIME_US)
                || self.segments.count() > MAX_SMALL_SEGMENTS
            {
                self.segments.grow();
            }
            self.tail.began_at = now;
        } else if self.tail.offset < segment_bytes / 2 {
            self.tail.began_at = self.tail.began_at.or(now);
        }
        let epoch = self.epoch + u64::from(kind == BatchKind::Open);
        let (location, checksum) =
            self.write_at_tail(kind, epoch, position, hard_state, entries)?;
        self.epoch = epoch;
        self.hard_state = hard_state;
        self.tail.chain = checksum;
        self.tail.named_offset = self.tail.synced_offset;
        self.tail.offset += u64::from(location.length);
        self.appended_bytes += u64::from(location.length);
        match kind {
            BatchKind::Open => {}
            BatchKind::Full => unreachable!("written by begin_segment alone"),
            BatchKind::Append => self.index.append(position, entries, location),
            BatchKind::Compact => self.index.compact(position),
            BatchKind::Reset => self.index.reset(position),
        }
        Ok(())
    }

    fn write_at_tail(
        &mut self,
        kind: BatchKind,
        epoch: u64,
        position: Position,
        hard_state: Option<HardState>,
        entries: &[Record],
    ) -> Result<(Location, u32), WalError> {
        let Tail { segment, offset, synced_offset, chain, .. } = self.tail;
        let header = BatchHeader {
            kind,
            chain,
            segment,
            offset,
            epoch,
            synced_offset,
            hard_state,
            position,
            // The buffer fills in these three.
            entry_count: 0,
            length: 0,
            body_checksum: 0,
        };
        let (bytes, checksum) = self.buffer.encode(header, entries, self.seed);
        let written = self.segments.segment_mut(segment).file.append_at(offset, bytes);
        let length = bytes.len() as u32;
        written.map_err(|source| self.segments.segment_io("write", segment, source))?;
        Ok((Location { segment, offset, length }, checksum))
    }

    /// Continues in a new segment. The old one is synced first: the existence of the new one proves
    /// that all of the old one was synced.
    fn begin_segment(&mut self, needed_bytes: u64) -> Result<(), WalError> {
        self.sync_tail()?;
        let header = SegmentHeader {
            salt: self.salt,
            sequence: self.tail.segment + 1,
            len_bytes: 0,
            epoch: self.epoch,
            previous_end: self.tail.offset,
            chain: self.tail.chain,
            last: self.index.last(),
            hard_state: self.hard_state,
        };
        let checksum = self.segments.begin(header, needed_bytes)?;
        // If the new segment is ever deleted by mistake, this record shows that it existed. It need
        // not be synced: after a power failure the new segment is still there.
        self.write_at_tail(BatchKind::Full, self.epoch, header.last, self.hard_state, &[])?;
        let offset = SEGMENT_HEADER_BYTES as u64;
        self.tail = Tail {
            segment: header.sequence,
            offset,
            synced_offset: offset,
            named_offset: 0,
            vouched_offset: 0,
            chain: checksum,
            began_at: None,
        };
        Ok(())
    }

    /// Retires the segments before the first one that holds an entry of the log.
    fn retire_unneeded(&mut self) -> Result<(), WalError> {
        let first_needed = self.index.oldest_segment().unwrap_or(self.tail.segment);
        while self.segments.oldest().is_some_and(|oldest| oldest < first_needed) {
            // The record that makes a segment unneeded (a compaction, or overwritten entries) must
            // be durable before the segment is removed.
            self.sync_tail()?;
            self.segments.retire_oldest()?;
        }
        Ok(())
    }

    /// Runs a change, and prevents all later ones if it leaves the disk in an unknown state. A
    /// failed sync is not repeated: the next one would report success without having written the
    /// lost data.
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

fn first_segment(salt: u64) -> SegmentHeader {
    SegmentHeader {
        salt,
        sequence: 1,
        len_bytes: 0,
        epoch: 0,
        previous_end: 0,
        chain: 0,
        last: Position::default(),
        hard_state: None,
    }
}
