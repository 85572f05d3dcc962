//! The segments of a checkpoint, and the policy that decides how many the next checkpoint reuses.
//!
//! A segment is a file with one or more parts, and a checkpoint is a list of segments. The next
//! checkpoint keeps the first few segments of the previous checkpoint, and adds one new segment
//! with all changes since the last kept segment. The new segment is written from memory: no old
//! file is read.
//!
//! Replacing many old segments rewrites more data. Replacing few leaves more files, and more
//! obsolete data in them. The new segment therefore replaces its predecessor as long as the
//! predecessor is no larger than the data that is written anyway, as in a tiered log-structured
//! merge tree (O'Neil et al., "The Log-Structured Merge-Tree", 1996; Bentley and Saxe's logarithmic
//! method of 1980). After n checkpoints there are about log₂ n files, and no record has been
//! written more than about log₂ n times. Large files are merged only when there are several of
//! similar size. When there is more obsolete data than live data, the whole state is written again.
//!
//! A machine without incremental snapshots is in each segment as a whole. Its segments are kept
//! only if they mostly consist of idempotency keys.

use tenure_raft::{EntryId, Index};

use crate::LibraryLevel;
use crate::checkpoint::files::{FileName, ListedFile};
use crate::state::State;

/// The maximum number of segment files in a checkpoint. Merging normally keeps the number lower.
/// But a merged segment is written from memory, which is impossible once the state machine no
/// longer remembers the deletions in those segments.
pub(crate) const MAX_SEGMENTS: usize = 32;
/// The size from which a checkpoint's segment files are merged [`FAN_OUT`] at a time instead of two
/// at a time, which about halves the total bytes written.
const LARGE_BYTES: u64 = 1 << 20;
const FAN_OUT: u64 = 8;
/// The number of segment files in a checkpoint beyond which large segments are merged as eagerly as
/// small ones: two at a time instead of `FAN_OUT` at a time.
const MANY_SEGMENTS: usize = 22;

/// The manifest's description of a segment: an immutable file of a checkpoint, which contains a
/// whole state, the changes since the previous segment, or several such snapshots.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Segment {
    /// The last entry of the checkpoint that the segment was written for. The file is named after
    /// it.
    pub(crate) last_included: EntryId,
    /// The version of the state at `last_included`, such as a revision: the state machine's
    /// cursor.
    pub(crate) cursor: u128,
    pub(crate) len_bytes: u64,
    pub(crate) crc: u32,
}

impl Segment {
    pub(crate) fn listed(&self) -> ListedFile {
        ListedFile {
            name: FileName::Segment(self.last_included),
            len_bytes: self.len_bytes,
            crc: self.crc,
        }
    }
}

/// Returns how many of the previous checkpoint's `segments` a new checkpoint of `state` keeps. Zero
/// means that the whole state is written. `max_dead_bytes` of obsolete data are tolerated
/// regardless of the size of the state.
pub(crate) fn kept_segments(segments: &[Segment], state: &State, max_dead_bytes: u64) -> usize {
    let Some(last) = segments.last() else { return 0 };
    let State { machine, sessions, .. } = state;
    let key_bytes = sessions.saved_key_bytes(Index(0));
    let is_mostly_keys = state.cluster.library_level >= LibraryLevel::SECOND
        && !machine.has_incremental_snapshots()
        && 2 * key_bytes > segments[0].len_bytes;
    let can_follow = |segment: &Segment| is_mostly_keys || machine.can_save_changes(segment.cursor);
    if segments.len() == MAX_SEGMENTS || !can_follow(last) {
        return 0;
    }
    let mut written_bytes = machine.changes_bytes(last.cursor)
        + sessions.saved_session_bytes()
        + sessions.saved_key_bytes(last.last_included.index);
    let mut kept = segments.len();
    let mut later_bytes = written_bytes;
    // The first segment holds the complete older state: it is replaced only when everything is
    // written again.
    for at in (1..segments.len()).rev().take_while(|&at| can_follow(&segments[at - 1])) {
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
    let live_bytes = Some(machine.snapshot_bytes() + key_bytes)
        .filter(|&bytes| bytes > 0)
        .unwrap_or(segments[0].len_bytes);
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
        let state = State::new(Text::default(), Index(0));
        let kept = |count| kept_segments(&vec![segment.clone(); count], &state, u64::MAX);
        assert_eq!([kept(MAX_SEGMENTS), kept(MAX_SEGMENTS - 1)], [0, MAX_SEGMENTS - 1]);
    }
}
