//! Writes records at the end of the log, and begins and retires segments.

use tenure_disk::{Disk, DiskFile};

use super::{Tail, Wal};
use crate::error::WalError;
use crate::format::{
    BATCH_HEADER_BYTES, BatchHeader, BatchKind, SEGMENT_HEADER_BYTES, SegmentHeader, batch_length,
};
use crate::index::Location;
use crate::replay::{check_entry_terms, check_succession};
use crate::types::{HardState, Position, Record};

/// The minimum time in which a segment should fill up, in microseconds. If one fills faster, later
/// segments are larger, because starting a segment costs several syncs.
const MIN_SEGMENT_LIFETIME_US: u64 = 60_000_000;
/// The number of segments above which the segment size doubles with each new segment, up to its
/// maximum. Larger segments mean fewer open files.
const MAX_SMALL_SEGMENTS: usize = 8;

impl<D: Disk> Wal<D> {
    /// Writes one record at the tail, in a new segment if necessary, and then updates the index.
    /// Every change of the log goes through this function.
    pub(super) fn write_record(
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
        // Leave room for the `Full` record that ends the segment. Other records also leave room for
        // a compaction, so that a log without space for another segment can still free some.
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
        if matches!(kind, BatchKind::Append | BatchKind::Reset) {
            // The commit index must not cover the entries that replace others.
            self.commit_index = self.commit_index.min(position.index);
        }
        let epoch = self.epoch + u64::from(kind == BatchKind::Open);
        let (location, checksum) =
            self.write_at_tail(kind, epoch, position, hard_state, entries)?;
        self.epoch = epoch;
        self.hard_state = hard_state;
        self.tail.chain = checksum;
        self.tail.recorded_synced_offset = self.tail.synced_offset;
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
            commit_index: self.commit_index,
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

    /// Starts a new segment with room for `needed_bytes` of records. The old segment is synced
    /// first, because recovery takes the existence of the new segment as proof of that sync.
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
            recorded_synced_offset: 0,
            vouched_offset: 0,
            chain: checksum,
            began_at: None,
        };
        Ok(())
    }

    /// Removes or recycles the oldest segments, up to the first one that still holds an entry of
    /// the log.
    pub(super) fn retire_unneeded(&mut self) -> Result<(), WalError> {
        let first_needed = self.index.oldest_segment().unwrap_or(self.tail.segment);
        while self.segments.oldest().is_some_and(|oldest| oldest < first_needed) {
            // The record that makes a segment unneeded (a compaction, or overwritten entries) must
            // be durable before the segment is removed.
            self.sync_tail()?;
            self.segments.retire_oldest()?;
        }
        Ok(())
    }
}
