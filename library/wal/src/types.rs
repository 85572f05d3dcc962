//! The values that are written to the log and read from it.

use std::num::NonZeroU64;
use std::path::PathBuf;

use bytes::Bytes;

/// What Raft persists besides the entries (paper, figure 2).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HardState {
    /// The latest term this member has seen.
    pub current_term: u64,
    /// The member that it voted for in that term.
    pub voted_for: Option<NonZeroU64>,
}

/// One entry of the Raft log, opaque except for its position.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// Its position in the log, from 1.
    pub index: u64,
    /// The term of the leader that created it.
    pub term: u64,
    /// When the leader created it, in microseconds by a clock of the caller. The log only derives
    /// the write rate from it, to size its segments.
    pub time: u64,
    /// The kind of the caller's data; not interpreted here.
    pub kind: u8,
    /// The caller's data.
    pub data: Bytes,
}

/// The position and the term of an entry; (0, 0) is before the first one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Position {
    /// The position in the log.
    pub index: u64,
    /// The term of the entry at that position.
    pub term: u64,
}

/// Consecutive entries that were written together and have the same term.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Run {
    /// The first of them.
    pub first: Position,
    /// The last of them.
    pub last_index: u64,
    /// The size of the written data, in bytes.
    pub bytes: u64,
}

/// What was in the log when it was opened. All of it is durable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recovered {
    /// The newest hard state, if one was ever written.
    pub hard_state: Option<HardState>,
    /// The entry before the first one kept.
    pub start: Position,
    /// The requested entries, contiguous; all of them if they begin at `start.index + 1`.
    pub entries: Vec<Record>,
    /// The incomplete write that was truncated at the end of the log, if any.
    pub torn_tail: Option<TornTail>,
}

/// An incomplete write at the end of the log, with at least one recognisable record header.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TornTail {
    /// The file.
    pub segment: PathBuf,
    /// Where the log was truncated.
    pub offset: u64,
    /// The number of bytes that were truncated.
    pub bytes_cut: u64,
}

/// The layout of a log.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// The size of the first segments of a new log. Each segment that fills up quickly doubles the
    /// size of later ones.
    pub first_segment_bytes: u64,
    /// The full size of a segment, at which they stop growing. The log reserves disk space for two
    /// of these from the start. A batch that needs more gets a segment of its own size.
    pub segment_bytes: u64,
    /// How many segments that are no longer needed are kept for reuse.
    pub max_spares: usize,
    /// A random number that outsiders cannot guess, mixed into every checksum of a new log. Without
    /// it, a client could write a value that looks like a record, and a torn write of that value
    /// could look like damage. An existing log keeps its original number.
    pub salt: u64,
}

impl Default for Options {
    /// Segments of 1 to 64 MiB, two spares, salt 0 (which is for tests: a server should draw one).
    fn default() -> Self {
        Self { first_segment_bytes: 1 << 20, segment_bytes: 64 << 20, max_spares: 2, salt: 0 }
    }
}
