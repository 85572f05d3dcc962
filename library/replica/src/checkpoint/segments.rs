//! The files of a checkpoint, and how many of them the next checkpoint keeps.
//!
//! A segment is a file with one or more parts of a checkpoint; a checkpoint is a list of them. The
//! next checkpoint keeps the first few segments of the last one and adds one new segment, which
//! holds all changes since the last segment that is kept. It is written from memory: no old file is
//! read.
//!
//! If the new segment replaces many old ones, more data is written again. If it replaces few, there
//! are more files, and more of their data is dead. So it replaces its predecessor while that is no
//! larger than what is written anyway, like a log-structured merge tree with tiers (O'Neil et al.,
//! "The Log-Structured Merge-Tree", 1996; Bentley and Saxe's logarithmic method of 1980). There are
//! about as many files as the number of checkpoints has binary digits, and no record is written
//! more often than that. Large files wait until there are several of their size. When more data is
//! dead than alive, everything is written again.

use tenure_raft::EntryId;

use crate::checkpoint::files::{FileName, Listed};
use crate::machine::{Capabilities, StateMachine};

/// The maximum number of files of a checkpoint. It is reached only if small files could not be
/// merged because the deletes between them are forgotten.
pub(crate) const MAX_SEGMENTS: usize = 32;
/// Files of this size are merged [`FAN_OUT`] at a time instead of two: that writes about half as
/// much in all…
const LARGE_BYTES: u64 = 1 << 20;
const FAN_OUT: u64 = 8;
/// …unless there are this many files already.
const MANY_SEGMENTS: usize = 22;

/// A file with parts of a checkpoint.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Segment {
    /// The last entry of the checkpoint that it was written for. It gives the file its name.
    pub(crate) last_included: EntryId,
    /// The [`Incremental::cursor`](crate::capability::Incremental::cursor) at that entry.
    pub(crate) cursor: u128,
    pub(crate) len_bytes: u64,
    pub(crate) crc: u32,
}

impl Segment {
    pub(crate) fn listed(&self) -> Listed {
        Listed {
            name: FileName::Segment(self.last_included),
            len_bytes: self.len_bytes,
            crc: self.crc,
        }
    }
}

/// How many of a checkpoint's `segments` the next checkpoint, of `state`, keeps. Zero: it is
/// written completely. `max_dead_bytes` may be dead whatever the size of the state.
pub(crate) fn kept_segments<M: StateMachine>(
    segments: &[Segment],
    state: &M,
    max_dead_bytes: u64,
) -> usize {
    let Some(last) = segments.last() else { return 0 };
    let Capabilities { can_save_changes, changes_bytes, snapshot_bytes, .. } = M::CAPABILITIES;
    if segments.len() == MAX_SEGMENTS || !can_save_changes(state, last.cursor) {
        return 0;
    }
    let mut written_bytes = changes_bytes(state, last.cursor);
    let mut kept = segments.len();
    let mut later_bytes = written_bytes;
    // The first segment holds the complete older state: it is replaced only when everything is
    // written again.
    for at in
        (1..segments.len()).rev().take_while(|&at| can_save_changes(state, segments[at - 1].cursor))
    {
        let len_bytes = segments[at].len_bytes;
        let is_eager = len_bytes < LARGE_BYTES || at >= MANY_SEGMENTS;
        if len_bytes * if is_eager { 1 } else { FAN_OUT - 1 } <= later_bytes {
            (kept, written_bytes) = (at, later_bytes + len_bytes);
        } else if len_bytes < LARGE_BYTES {
            break;
        }
        later_bytes += len_bytes;
    }
    let kept_bytes: u64 = segments[..kept].iter().map(|segment| segment.len_bytes).sum();
    let live_bytes =
        Some(snapshot_bytes(state)).filter(|&bytes| bytes > 0).unwrap_or(segments[0].len_bytes);
    let max_bytes = (2 * live_bytes).saturating_add(max_dead_bytes);
    if kept_bytes + written_bytes > max_bytes { 0 } else { kept }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_machine::Text;

    #[test]
    fn there_are_never_more_files_than_the_limit() {
        let segment = Segment { last_included: EntryId::ZERO, cursor: 0, len_bytes: 100, crc: 0 };
        let kept = |count| kept_segments(&vec![segment.clone(); count], &Text::default(), u64::MAX);
        assert_eq!([kept(MAX_SEGMENTS), kept(MAX_SEGMENTS - 1)], [0, MAX_SEGMENTS - 1]);
    }
}
