//! The files of the log: creating, recycling and retiring segments.
//!
//! A live segment is named `segment-` plus its sequence number. A spare, which is a file kept for a
//! later segment, is named `spare-` or `reserved-` plus an arbitrary number. A file gets its header
//! while it is still a spare, and is renamed once that header is durable. A segment with an invalid
//! header is therefore corrupt, never incomplete.
//!
//! Segments start small and grow up to the full size. From the start, the log reserves disk space
//! for two full-size segments: on a full disk it continues in those two, and reuses them in turn.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::io;

use crate::error::WalError;
use crate::format::{BadHeader, FORMAT_VERSION, SEGMENT_HEADER_BYTES, SegmentHeader};
use crate::types::Options;
use tenure_disk::{Disk, DiskFile, ForkedDisk, is_full, lacks_space, read_exact_at, reserve};

const SEGMENT_PREFIX: &str = "segment-";
const SPARE_PREFIX: &str = "spare-";
const RESERVED_PREFIX: &str = "reserved-";
/// The granularity of segment lengths: every length is a multiple of this size.
const BLOCK_BYTES: u64 = 4096;

/// The number of maximum-size segments for which disk space is reserved while the log still uses
/// smaller ones, so that it can continue on a full disk. One is not enough: the newest segment
/// cannot be removed or reused, so a compaction would free nothing.
const RESERVED_SEGMENTS: u64 = 2;

/// The largest number that is accepted in a file name, so that incrementing it cannot overflow.
const MAX_NUMBER: u64 = u64::MAX >> 1;

/// A file that holds a part of the log.
pub(crate) struct Segment<F> {
    pub(crate) file: F,
    pub(crate) len_bytes: u64,
}

/// A spare: a file that is kept to become a future segment, identified by the number in its name.
/// Spares are used in sort order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Spare {
    /// A file that reserves the disk space for a segment of the maximum size. It stays unused as
    /// long as the log uses smaller segments.
    Reserved(u64),
    /// An old segment that is kept for reuse, or a file that was created for the next segment.
    Plain(u64),
}

impl Spare {
    fn parse(name: &str) -> Option<Spare> {
        let reserved = || parse_name(name, RESERVED_PREFIX).map(Spare::Reserved);
        parse_name(name, SPARE_PREFIX).map(Spare::Plain).or_else(reserved)
    }

    fn name(self) -> String {
        match self {
            Spare::Reserved(number) => format!("{RESERVED_PREFIX}{number:016x}"),
            Spare::Plain(number) => format!("{SPARE_PREFIX}{number:016x}"),
        }
    }

    fn is_reserved(self) -> bool {
        matches!(self, Spare::Reserved(_))
    }
}

/// All files of the log: the segments in use, and the spares (files kept for future segments).
pub(crate) struct Segments<D: Disk> {
    disk: D,
    live: BTreeMap<u64, Segment<D::File>>,
    spares: BTreeSet<Spare>,
    /// The size of the next segment. It never shrinks, so that the files of old segments can be
    /// reused.
    next_bytes: u64,
    /// The maximum segment size, at which segments stop growing.
    full_bytes: u64,
    max_spares: usize,
    /// The number of placeholder files (`Spare::Reserved`) that are known to hold the disk space
    /// for one maximum-size segment each. Only meaningful while segments are below that size.
    reserved: u64,
    /// Whether `prepare` has nothing to do: the file for the next segment is preallocated, or there
    /// was no space for it. Cached, because `prepare` runs whenever the disk is idle, and should
    /// not make system calls each time.
    is_prepared: bool,
    /// Whether the last attempt to allocate or reserve a file for a future segment ran out of disk
    /// space or file descriptors.
    lacks_space: bool,
}

impl<D: ForkedDisk> Segments<D> {
    /// Returns a copy whose files are open on `disk`, which is a copy of this log's disk.
    pub(crate) fn fork_onto(&self, disk: D) -> Self {
        let forked = |segment: &Segment<D::File>| Segment {
            file: disk.counterpart(&segment.file),
            len_bytes: segment.len_bytes,
        };
        let live =
            self.live.iter().map(|(&sequence, segment)| (sequence, forked(segment))).collect();
        Self { disk, live, spares: self.spares.clone(), ..*self }
    }
}

impl<D: Disk> Segments<D> {
    /// Opens the existing segments, and lists the files that are kept for future segments. Files
    /// with other names are ignored.
    pub(crate) fn open(disk: D, options: &Options) -> Result<Self, WalError> {
        let full_bytes = options.segment_bytes.max(2 * BLOCK_BYTES).next_multiple_of(BLOCK_BYTES);
        let mut segments = Self {
            disk,
            live: BTreeMap::new(),
            spares: BTreeSet::new(),
            next_bytes: 2 * BLOCK_BYTES,
            full_bytes,
            max_spares: options.max_spares,
            reserved: 0,
            is_prepared: false,
            lacks_space: false,
        };
        for name in segments.disk.list().map_err(|source| segments.io("list", "", source))? {
            if let Some(sequence) = parse_name(&name, SEGMENT_PREFIX) {
                let segment = segments
                    .open_segment(&name)
                    .map_err(|source| segments.io("open", &name, source))?;
                segments.live.insert(sequence, segment);
            } else if let Some(spare) = Spare::parse(&name) {
                segments.spares.insert(spare);
            }
        }
        let newest_bytes = segments.live.values().next_back().map_or(0, |newest| newest.len_bytes);
        segments.grow_to(newest_bytes.max(options.first_segment_bytes));
        Ok(segments)
    }

    /// Whether there is a segment on this disk.
    pub(crate) fn any(disk: &D) -> Result<bool, WalError> {
        let names = disk.list().map_err(|source| WalError::Io {
            op: "list",
            path: disk.path_of("."),
            source,
        })?;
        Ok(names.iter().any(|name| parse_name(name, SEGMENT_PREFIX).is_some()))
    }

    /// Frees disk space by removing the files kept for future segments: all ordinary ones, and one
    /// of those that reserve space in case the disk fills up. Returns whether any file was removed.
    pub(crate) fn remove_spares(disk: &D) -> Result<bool, WalError> {
        let io = |op, name: &str, source| WalError::Io { op, path: disk.path_of(name), source };
        let names = disk.list().map_err(|source| io("list", "", source))?;
        let spares = names.iter().filter_map(|name| Spare::parse(name));
        let (reserved, plain): (Vec<_>, Vec<_>) = spares.partition(|spare| spare.is_reserved());
        let names: Vec<String> =
            plain.iter().chain(reserved.last()).map(|spare| spare.name()).collect();
        for name in &names {
            disk.remove(name).map_err(|source| io("remove", name, source))?;
        }
        Ok(!names.is_empty())
    }

    pub(crate) fn remove_all(disk: &D) -> Result<(), WalError> {
        let io = |op, name: &str, source| WalError::Io { op, path: disk.path_of(name), source };
        for name in disk.list().map_err(|source| io("list", "", source))? {
            if [SEGMENT_PREFIX, SPARE_PREFIX, RESERVED_PREFIX]
                .iter()
                .any(|prefix| name.starts_with(prefix))
            {
                disk.remove(&name).map_err(|source| io("remove", &name, source))?;
            }
        }
        disk.sync_directory().map_err(|source| io("sync", "", source))
    }

    fn open_segment(&self, name: &str) -> io::Result<Segment<D::File>> {
        let file = self.disk.open(name)?;
        let len_bytes = file.len_bytes()?;
        Ok(Segment { file, len_bytes })
    }

    pub(crate) fn sequences(&self) -> impl Iterator<Item = u64> {
        self.live.keys().copied()
    }

    pub(crate) fn oldest(&self) -> Option<u64> {
        self.live.keys().next().copied()
    }

    pub(crate) fn newest(&self) -> Option<u64> {
        self.live.keys().next_back().copied()
    }

    /// Returns the live segment with this sequence number. Panics if there is none.
    pub(crate) fn segment(&self, sequence: u64) -> &Segment<D::File> {
        &self.live[&sequence]
    }

    /// Returns the live segment with this sequence number, for writing. Panics if there is none.
    pub(crate) fn segment_mut(&mut self, sequence: u64) -> &mut Segment<D::File> {
        self.live.get_mut(&sequence).expect("only live segments are written to")
    }

    /// The number of live segments.
    pub(crate) fn count(&self) -> usize {
        self.live.len()
    }

    /// The total size of the segments and of the files kept for future segments. Each of the latter
    /// counts with the size that it has when fully allocated.
    pub(crate) fn size_bytes(&self) -> u64 {
        let live: u64 = self.live.values().map(|segment| segment.len_bytes).sum();
        let spare_bytes =
            |spare: &Spare| if spare.is_reserved() { self.full_bytes } else { self.next_bytes };
        live + self.spares.iter().map(spare_bytes).sum::<u64>()
    }

    /// Doubles the size of later segments, up to the configured maximum.
    pub(crate) fn grow(&mut self) {
        self.grow_to(2 * self.next_bytes);
    }

    fn grow_to(&mut self, bytes: u64) {
        self.next_bytes =
            bytes.clamp(self.next_bytes, self.full_bytes).next_multiple_of(BLOCK_BYTES);
        self.is_prepared = false;
    }

    fn is_growing(&self) -> bool {
        self.next_bytes < self.full_bytes
    }

    /// The unused files that can become the next segment, in order of preference. Files that
    /// reserve the space for a maximum-size segment qualify only once segments have grown to that
    /// size.
    fn usable_spares(&self) -> impl Iterator<Item = Spare> {
        self.spares.iter().copied().filter(|spare| !spare.is_reserved() || !self.is_growing())
    }

    /// Reads and verifies the header of a live segment. Returns the header and its checksum.
    pub(crate) fn header(&self, sequence: u64) -> Result<(SegmentHeader, u32), WalError> {
        let segment = self.segment(sequence);
        if segment.len_bytes < SEGMENT_HEADER_BYTES as u64 {
            return Err(self.corrupt(sequence, 0, "the file is too short for a segment header"));
        }
        let mut block = [0; SEGMENT_HEADER_BYTES];
        read_exact_at(&segment.file, 0, &mut block)
            .map_err(|source| self.segment_io("read", sequence, source))?;
        match SegmentHeader::parse(&block) {
            Ok((header, _)) if header.sequence != sequence => Err(self.corrupt(
                sequence,
                0,
                format!("it holds the header of segment {}", header.sequence),
            )),
            Ok((header, _)) if header.len_bytes != segment.len_bytes => {
                let why = format!(
                    "the file has {} bytes, expected {}",
                    segment.len_bytes, header.len_bytes
                );
                Err(self.corrupt(sequence, segment.len_bytes.min(header.len_bytes), why))
            }
            Ok(header) => Ok(header),
            Err(BadHeader::Damaged(why)) => Err(self.corrupt(sequence, 0, why)),
            Err(BadHeader::Version(found)) => {
                let segment = self.disk.path_of(&segment_name(sequence));
                Err(WalError::UnsupportedVersion { segment, found, supported: FORMAT_VERSION })
            }
        }
    }

    /// Starts a new segment with room for `needed_bytes` of records, in a preallocated file if
    /// there is one, and writes `header` to it with `len_bytes` filled in. Returns the header's
    /// checksum. The segment and its name are durable when this returns.
    pub(crate) fn begin(
        &mut self,
        header: SegmentHeader,
        needed_bytes: u64,
    ) -> Result<u32, WalError> {
        let needed_bytes =
            (SEGMENT_HEADER_BYTES as u64 + needed_bytes).next_multiple_of(BLOCK_BYTES);
        let (spare, file) = self.next_spare(needed_bytes, u64::MAX)?;
        self.is_prepared = false;
        let old_name = spare.name();
        let name = segment_name(header.sequence);
        let len_bytes = file.len_bytes().map_err(|source| self.io("open", &old_name, source))?;
        let mut segment = Segment { file, len_bytes };
        let (block, checksum) = SegmentHeader { len_bytes: segment.len_bytes, ..header }.encode();
        segment.file.write_at(0, &block).map_err(|source| self.io("write", &old_name, source))?;
        segment.file.sync().map_err(|source| self.io("sync", &old_name, source))?;
        self.disk
            .rename(&old_name, &name)
            .map_err(|source| self.io("rename", &old_name, source))?;
        self.sync_directory()?;
        self.spares.remove(&spare);
        self.live.insert(header.sequence, segment);
        self.grow_to(len_bytes);
        Ok(checksum)
    }

    /// Preallocates up to `max_bytes` more of the file for the next segment. Returns whether there
    /// is nothing left to do: the file is fully allocated, or there is no space for it.
    pub(crate) fn prepare(&mut self, max_bytes: u64) -> Result<bool, WalError> {
        if self.is_prepared {
            return Ok(true);
        }
        let (spare, file) = match self.next_spare(0, max_bytes) {
            Ok(found) => found,
            // Not an error: the current segment still has room, and space may be freed before the
            // next one is needed. Retrying before anything has changed would fill the disk again
            // and again.
            Err(WalError::NoSpace { .. }) => {
                self.is_prepared = true;
                return Ok(true);
            }
            Err(error) => return Err(error),
        };
        let len_bytes =
            file.len_bytes().map_err(|source| self.io("open", &spare.name(), source))?;
        self.is_prepared = len_bytes >= self.next_bytes;
        Ok(self.is_prepared)
    }

    /// Whether the last attempt to allocate or reserve space for another segment failed for lack of
    /// disk space or file descriptors.
    pub(crate) fn lacks_space(&self) -> bool {
        self.lacks_space
    }

    /// Lets `prepare` retry preallocating the next segment after it ran out of disk space, which
    /// may have been freed since.
    pub(crate) fn try_again(&mut self) {
        if self.lacks_space {
            self.is_prepared = false;
        }
    }

    /// Frees disk space by removing the files that are kept for future segments. The files that
    /// reserve space in case the disk fills up stay, and so does the longest other file, which
    /// becomes the next segment.
    pub(crate) fn release_spares(&mut self) -> Result<(), WalError> {
        let mut ranked = Vec::new();
        for &spare in self.spares.iter().filter(|spare| !spare.is_reserved()) {
            let name = spare.name();
            let opened =
                self.open_segment(&name).map_err(|source| self.io("open", &name, source))?;
            // Keep the longest: a retired segment is ready, while another spare may be only partly
            // allocated.
            ranked.push((Reverse(opened.len_bytes), spare));
        }
        ranked.sort_unstable();
        for (_, spare) in ranked.into_iter().skip(1) {
            let name = spare.name();
            self.spares.remove(&spare);
            self.disk.remove(&name).map_err(|source| self.io("remove", &name, source))?;
        }
        Ok(())
    }

    /// Returns the file that will become the next segment, after preallocating up to
    /// `max_growth_bytes` more of it. Its target size is at least `needed_bytes`. While segments
    /// are still small, first tries to reserve space for `RESERVED_SEGMENTS` maximum-size segments,
    /// in case the disk fills up.
    fn next_spare(
        &mut self,
        needed_bytes: u64,
        max_growth_bytes: u64,
    ) -> Result<(Spare, D::File), WalError> {
        if self.is_growing() {
            while self.reserved < RESERVED_SEGMENTS
                && self.reserve(Spare::Reserved(self.reserved + 1))?
            {
                self.reserved += 1;
            }
            match self.ensure_spare(needed_bytes.max(self.next_bytes), max_growth_bytes) {
                // The disk is full: continue in the reserved space, like a log whose segments have
                // their full size.
                Err(WalError::NoSpace { source, .. }) if self.reserved > 0 && is_full(&source) => {
                    self.grow_to(self.full_bytes);
                }
                result => {
                    self.lacks_space |= self.reserved < RESERVED_SEGMENTS;
                    return result;
                }
            }
        }
        self.ensure_spare(needed_bytes.max(self.next_bytes), max_growth_bytes)
    }

    /// Durably reserves the disk space for a segment of the maximum size in the file `spare`.
    /// Returns whether there was enough space.
    fn reserve(&mut self, spare: Spare) -> Result<bool, WalError> {
        let name = spare.name();
        let reserved = self.open_spare(spare, &name).and_then(|mut file| {
            reserve(&mut file, self.full_bytes).map_err(failed("reserve space for"))?;
            // Without the syncs, other programs may get the space after a power failure.
            file.sync().map_err(failed("sync"))?;
            self.disk.sync_directory().map_err(failed("sync the directory of"))
        });
        match reserved {
            Ok(()) => Ok(true),
            Err((_, source)) if lacks_space(&source) => {
                self.abandon_spare(spare, &source);
                Ok(false)
            }
            Err((op, source)) => Err(self.io(op, &name, source)),
        }
    }

    /// Opens or creates the file that will become the next segment, and extends it towards
    /// `len_bytes` by at most `max_growth_bytes`. Fails with `NoSpace` if disk space or file
    /// descriptors run out.
    fn ensure_spare(
        &mut self,
        len_bytes: u64,
        max_growth_bytes: u64,
    ) -> Result<(Spare, D::File), WalError> {
        let spare = self.usable_spares().next().unwrap_or(Spare::Plain(1));
        let name = spare.name();
        let source = match self.lengthen_spare(spare, &name, len_bytes, max_growth_bytes) {
            Ok(file) => {
                self.lacks_space = false;
                return Ok((spare, file));
            }
            Err((_, source)) if lacks_space(&source) => source,
            Err((op, source)) => return Err(self.io(op, &name, source)),
        };
        self.abandon_spare(spare, &source);
        self.is_prepared = false;
        self.lacks_space = true;
        Err(WalError::NoSpace { path: self.disk.path_of(&name), needed_bytes: len_bytes, source })
    }

    /// Removes a file for a future segment whose allocation failed on a full disk, to free the part
    /// that was allocated.
    ///
    /// If the removal fails too, the short file stays, and is extended when it is needed. If
    /// `cause` is only a lack of file descriptors, the file is still usable and is kept.
    fn abandon_spare(&mut self, spare: Spare, cause: &io::Error) {
        if is_full(cause) && self.disk.remove(&spare.name()).is_ok() {
            self.spares.remove(&spare);
        }
    }

    /// Opens a file that is kept for a future segment, or creates it.
    fn open_spare(&mut self, spare: Spare, name: &str) -> Result<D::File, Failed> {
        if self.spares.contains(&spare) {
            return self.disk.open(name).map_err(failed("open"));
        }
        let file = self.disk.create(name).map_err(failed("create"))?;
        self.spares.insert(spare);
        Ok(file)
    }

    fn lengthen_spare(
        &mut self,
        spare: Spare,
        name: &str,
        len_bytes: u64,
        max_growth_bytes: u64,
    ) -> Result<D::File, Failed> {
        let mut file = self.open_spare(spare, name)?;
        let old_bytes = file.len_bytes().map_err(failed("open"))?;
        if old_bytes < len_bytes {
            // Reserve the whole length before writing the first part. If there is too little space,
            // this fails at once, without taking space from other writers (such as a checkpoint in
            // progress).
            file.reserve(len_bytes).map_err(failed("reserve space for"))?;
            let filled_bytes = len_bytes.min(old_bytes.saturating_add(max_growth_bytes));
            file.allocate(filled_bytes).map_err(failed("allocate"))?;
            // This sync is not needed for safety, because `begin` syncs too. It leaves little for
            // that later sync to write.
            file.sync().map_err(failed("sync"))?;
        }
        Ok(file)
    }

    /// Takes the oldest segment out of the log. Keeps its file for reuse if it has the current
    /// segment size and there are fewer than `max_spares` reusable files, and deletes it otherwise.
    pub(crate) fn retire_oldest(&mut self) -> Result<(), WalError> {
        let (sequence, segment) = self.live.pop_first().expect("only a live segment is retired");
        assert!(!self.live.is_empty(), "the newest segment stays");
        (self.is_prepared, self.lacks_space) = (false, false);
        let name = segment_name(sequence);
        if segment.len_bytes == self.next_bytes && self.usable_spares().count() < self.max_spares {
            let spare = match self.spares.last() {
                Some(Spare::Plain(newest)) => Spare::Plain(newest + 1),
                Some(Spare::Reserved(_)) | None => Spare::Plain(1),
            };
            self.disk
                .rename(&name, &spare.name())
                .map_err(|source| self.io("rename", &name, source))?;
            self.spares.insert(spare);
        } else {
            self.disk.remove(&name).map_err(|source| self.io("remove", &name, source))?;
        }
        // Sync after each segment: segments must disappear oldest first, or a crash could leave a
        // gap.
        self.sync_directory()
    }

    pub(crate) fn sync_directory(&self) -> Result<(), WalError> {
        self.disk.sync_directory().map_err(|source| self.io("sync directory", "", source))
    }

    pub(crate) fn corrupt(&self, sequence: u64, offset: u64, why: impl Into<String>) -> WalError {
        WalError::Corrupt {
            segment: self.disk.path_of(&segment_name(sequence)),
            offset,
            why: why.into(),
        }
    }

    pub(crate) fn segment_io(
        &self,
        op: &'static str,
        sequence: u64,
        source: io::Error,
    ) -> WalError {
        self.io(op, &segment_name(sequence), source)
    }

    pub(crate) fn segment_path(&self, sequence: u64) -> std::path::PathBuf {
        self.disk.path_of(&segment_name(sequence))
    }

    fn io(&self, op: &'static str, name: &str, source: io::Error) -> WalError {
        WalError::Io { op, path: self.disk.path_of(name), source }
    }
}

/// The name of a failed operation on a file for a future segment, and its error.
type Failed = (&'static str, io::Error);

fn failed(op: &'static str) -> impl FnOnce(io::Error) -> Failed {
    move |source| (op, source)
}

fn segment_name(sequence: u64) -> String {
    format!("{SEGMENT_PREFIX}{sequence:016x}")
}

fn parse_name(name: &str, prefix: &str) -> Option<u64> {
    let digits = name.strip_prefix(prefix)?;
    let number = u64::from_str_radix(digits, 16).ok()?;
    // Only the exact spelling that we write: no other characters, case or length.
    (number <= MAX_NUMBER && format!("{number:016x}") == digits).then_some(number)
}
