//! Recovery: reads the valid records of the log, and distinguishes a torn tail from corruption.
//!
//! The records of a segment are read in order, and each must contain the checksum of the previous
//! record. If this chain ends at an invalid record in the newest segment, that record was either
//! never written completely or was corrupted later. It counts as corrupt if a later record header
//! proves that it had been synced. This module changes nothing on the disk.

use std::io;

use bytes::Bytes;

use crate::error::WalError;
use crate::format::{ALIGNMENT_BYTES, BATCH_HEADER_BYTES, BatchHeader, SEGMENT_HEADER_BYTES, Seed};
use crate::reader::SegmentReader;
use crate::replay::{Rejected, Replay, check_entry_terms};
use crate::segments::Segments;
use crate::types::TornTail;
use tenure_disk::{Disk, DiskFile};

/// The result of recovery: the replayed log, and where its records end.
pub(crate) struct Found {
    pub(crate) replay: Replay,
    pub(crate) salt: u64,
    /// The offset at which the valid records of the newest segment end.
    pub(crate) end_offset: u64,
    pub(crate) torn_tail: Option<TornTail>,
}

/// Reads and verifies all segments, of which there must be at least one. Keeps only the entries
/// after index `keep_after` in memory.
pub(crate) fn recover<D: Disk>(segments: &Segments<D>, keep_after: u64) -> Result<Found, WalError> {
    let oldest = segments.oldest().expect("there is a segment");
    let newest = segments.newest().expect("there is a segment");
    check_none_missing(segments)?;
    let (mut header, checksum) = segments.header(oldest)?;
    // Later headers are compared with the state replayed before them. The first header has no
    // predecessor, so it is checked on its own.
    check_entry_terms(header.hard_state, header.last, &[])
        .map_err(|why| segments.corrupt(oldest, 0, why))?;
    let salt = header.salt;
    let seed = Seed::new(header.salt);
    let mut replay = Replay::new(&header, checksum, keep_after);
    for sequence in oldest..newest {
        let segment = segments.segment(sequence);
        let mut reader = SegmentReader::new(&segment.file, segment.len_bytes);
        let (next, checksum) = segments.header(sequence + 1)?;
        let end = Some(next.previous_end);
        let end_offset = replay_segment(segments, &mut reader, sequence, seed, &mut replay, end)?;
        if next != replay.header_of_next(&header, end_offset, next.len_bytes) {
            let why = "its header does not continue the segment before it";
            return Err(segments.corrupt(sequence + 1, 0, why));
        }
        header = next;
        replay.enter_segment(checksum);
    }
    let segment = segments.segment(newest);
    let mut reader = SegmentReader::new(&segment.file, segment.len_bytes);
    let end_offset = replay_segment(segments, &mut reader, newest, seed, &mut replay, None)?;
    let torn_tail = classify_end(segments, &mut reader, newest, seed, replay.epoch(), end_offset)?;
    Ok(Found { replay, salt, end_offset, torn_tail })
}

fn check_none_missing<D: Disk>(segments: &Segments<D>) -> Result<(), WalError> {
    let mut sequences = segments.sequences();
    let mut previous = sequences.next();
    for sequence in sequences {
        let expected = previous.map(|previous| previous + 1);
        if Some(sequence) != expected {
            return Err(segments.corrupt(expected.unwrap_or_default(), 0, "the file is missing"));
        }
        previous = Some(sequence);
    }
    Ok(())
}

/// Replays the records of one segment, and returns the offset at which they end.
///
/// `end` is the expected result, taken from the next segment's header; a mismatch is corruption.
/// For the newest segment `end` is `None`, and the replay stops at the first invalid record.
fn replay_segment<D: Disk>(
    segments: &Segments<D>,
    reader: &mut SegmentReader<'_, D::File>,
    sequence: u64,
    seed: Seed,
    replay: &mut Replay,
    end: Option<u64>,
) -> Result<u64, WalError> {
    let mut offset = SEGMENT_HEADER_BYTES as u64;
    while end.is_none_or(|end| offset < end) {
        let record = read_record(reader, sequence, offset, seed)
            .map_err(|source| segments.segment_io("read", sequence, source))?;
        let Some((header, checksum, body)) = record else { break };
        match replay.apply(&header, checksum, body, seed) {
            Ok(()) => offset = header.end(),
            Err(Rejected::NotNext) => break,
            Err(Rejected::Impossible(why)) => return Err(segments.corrupt(sequence, offset, why)),
        }
    }
    match end {
        Some(end) if end != offset => {
            let why = format!(
                "the next segment's header shows that this one was synced up to byte {end}"
            );
            Err(segments.corrupt(sequence, offset, why))
        }
        Some(_) | None => Ok(offset),
    }
}

/// Reads the record at `offset`, and returns its header, the header's checksum and the unverified
/// body. Returns `None` if the header is invalid or the record extends beyond the file.
fn read_record<F: DiskFile>(
    reader: &mut SegmentReader<'_, F>,
    sequence: u64,
    offset: u64,
    seed: Seed,
) -> io::Result<Option<(BatchHeader, u32, Bytes)>> {
    let Some(bytes) = reader.bytes(offset, BATCH_HEADER_BYTES)? else { return Ok(None) };
    let Some((header, checksum)) = BatchHeader::parse(bytes, seed, sequence, offset) else {
        return Ok(None);
    };
    let body_offset = offset + BATCH_HEADER_BYTES as u64;
    let body = reader.bytes(body_offset, header.length as usize - BATCH_HEADER_BYTES)?;
    Ok(body.map(|body| (header, checksum, Bytes::copy_from_slice(body))))
}

/// Examines the bytes after the last valid record of the newest segment. Returns the torn tail,
/// `None` for a clean end, or an error if a later record proves that synced data is corrupt.
fn classify_end<D: Disk>(
    segments: &Segments<D>,
    reader: &mut SegmentReader<'_, D::File>,
    sequence: u64,
    seed: Seed,
    epoch: u64,
    end_offset: u64,
) -> Result<Option<TornTail>, WalError> {
    let traces = Traces::find(reader, sequence, seed, epoch, end_offset)
        .map_err(|source| segments.segment_io("read", sequence, source))?;
    match traces.witness {
        Some(witness) if witness.synced_offset > end_offset => {
            let why = format!(
                "a record at byte {} says that everything below byte {} had been synced",
                witness.offset, witness.synced_offset
            );
            Err(segments.corrupt(sequence, end_offset, why))
        }
        Some(_) | None => Ok((traces.end > end_offset).then(|| TornTail {
            segment: segments.segment_path(sequence),
            offset: end_offset,
            bytes_cut: traces.end - end_offset,
        })),
    }
}

/// The record headers that were found after the last valid record of a segment.
struct Traces {
    /// Of the intact record headers found beyond the last valid record, the one with the highest
    /// `synced_offset`. Invalid data before that offset had been synced, so it is corruption and
    /// not a torn write.
    witness: Option<BatchHeader>,
    /// The offset at which the incompletely written data ends: the end of the last record found,
    /// complete or not. Stale records, from before the log was last opened, do not count.
    end: u64,
}

impl Traces {
    /// Scans every aligned offset from `from` to the end of the segment for record headers.
    ///
    /// A header is accepted if its checksum is valid and it names this segment and offset. The
    /// record may have a torn body, may not continue the previous record, and may date from before
    /// the log was last opened. The header's `synced_offset` still proves how much had been synced,
    /// because synced bytes are never changed.
    fn find<F: DiskFile>(
        reader: &mut SegmentReader<'_, F>,
        sequence: u64,
        seed: Seed,
        epoch: u64,
        from: u64,
    ) -> io::Result<Self> {
        let mut traces = Self { witness: None, end: from };
        let mut offset = from;
        while let Some(bytes) = reader.bytes(offset, BATCH_HEADER_BYTES)? {
            if let Some((header, _)) = BatchHeader::parse(bytes, seed, sequence, offset) {
                traces.add(header, epoch);
            } else if BatchHeader::is_trace(bytes, sequence, offset, epoch) {
                traces.end = traces.end.max(offset + BATCH_HEADER_BYTES as u64);
            }
            offset += ALIGNMENT_BYTES as u64;
        }
        traces.end = traces.end.min(reader.len_bytes());
        Ok(traces)
    }

    fn add(&mut self, header: BatchHeader, epoch: u64) {
        if header.epoch >= epoch {
            self.end = self.end.max(header.end());
        }
        if self.witness.is_none_or(|witness| header.synced_offset > witness.synced_offset) {
            self.witness = Some(header);
        }
    }
}
