//! Opens a log, and makes what was recovered durable.

use std::io;

use tenure_disk::{Disk, DiskFile, read_exact_at};

use super::{Tail, Wal};
use crate::error::WalError;
use crate::format::{BatchBuffer, BatchKind, SEGMENT_HEADER_BYTES, Seed, SegmentHeader};
use crate::recovery::{Found, recover};
use crate::segments::Segments;
use crate::types::{Options, Position, Recovered};

/// When the log is opened, the records at its end that may not be synced are rewritten in chunks of
/// this size.
const REWRITE_CHUNK_BYTES: u64 = 1 << 20;

impl<D: Disk> Wal<D> {
    /// Opens the log on `disk`, or creates an empty log if there is none. Truncates a torn tail.
    /// All recovered data is durable when this returns.
    ///
    /// # Errors
    ///
    /// [`WalError::Corrupt`] or [`WalError::UnsupportedVersion`] if the existing log cannot be
    /// used, [`WalError::NoSpace`] if a segment is needed and cannot be allocated, and
    /// [`WalError::Io`] if the disk fails.
    pub fn open(disk: D, options: Options) -> Result<(Self, Recovered), WalError> {
        Self::open_after(disk, options, 0)
    }

    /// Like [`Self::open`], but returns only the entries after `index`. The earlier entries are
    /// verified without being kept in memory, and remain in the log.
    ///
    /// # Errors
    ///
    /// The same as for [`Self::open`].
    pub fn open_after(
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
            recorded_synced_offset: replay.synced_offset,
            vouched_offset: 0,
            chain: replay.chain,
            began_at: None,
        };
        let mut wal = Self {
            segments,
            commit_index: replay.commit_index,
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

    /// Makes all recovered data durable, and increments the epoch (the number of times that the log
    /// has been opened).
    ///
    /// After a crash of the process alone, the page cache still holds data that the next power
    /// failure would lose. After a failed sync even another sync would not help, because the kernel
    /// considers those pages clean. Everything that no record proves to be synced is therefore
    /// rewritten and synced before it is used. An `Open` record then proves all of it to be synced.
    /// That record has the new epoch, so stale records after the end of the log can never be
    /// replayed.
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
