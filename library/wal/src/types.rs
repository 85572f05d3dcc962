//! The values that are written to the log and read from it.

use std::num::NonZeroU64;
use std::path::PathBuf;

use bytes::Bytes;

/// The state that Raft persists besides the entries (Raft paper, figure 2).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HardState {
    /// The latest term this member has seen.
    pub current_term: u64,
    /// The id of the member that this member voted for in `current_term`, if any.
    pub voted_for: Option<NonZeroU64>,
}

/// One entry of the Raft log. Its kind and data are opaque to this crate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The index of the entry. The first entry of a log has index 1.
    pub index: u64,
    /// The term of the leader that created the entry.
    pub term: u64,
    /// The time at which the leader created the entry, in microseconds on a clock of the caller's
    /// choice. The log uses it only to derive the write rate, by which it sizes its segments.
    pub time: u64,
    /// The kind of the caller's data; not interpreted here.
    pub kind: u8,
    /// The caller's data.
    pub data: Bytes,
}

/// The index and term of an entry. (0, 0) is the position before the first entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Position {
    /// The index of the entry.
    pub index: u64,
    /// The term of the entry.
    pub term: u64,
}

/// Consecutive entries that were written together and have the same term.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Run {
    /// The index and term of the first entry of the run.
    pub first: Position,
    /// The index of the last entry of the run.
    pub last_index: u64,
    /// The on-disk size of the whole batch that contains the run, in bytes.
    pub bytes: u64,
}

/// The contents of the log when it was opened. All of them are durable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recovered {
    /// The newest hard state, if one was ever written.
    pub hard_state: Option<HardState>,
    /// The position just before the first entry of the log.
    pub start: Position,
    /// The entries of the log, without gaps. They begin at `start.index + 1`, unless
    /// [`Wal::open_after`](crate::Wal::open_after) has skipped the earlier ones.
    pub entries: Vec<Record>,
    /// The incomplete write that was truncated at the end of the log, if any.
    pub torn_tail: Option<TornTail>,
}

/// An incomplete write at the end of the log, with at least one recognisable record header.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TornTail {
    /// The path of the segment that contains the incomplete write.
    pub segment: PathBuf,
    /// The byte offset in the segment at which the log was truncated.
    pub offset: u64,
    /// The number of bytes that were truncated.
    pub bytes_cut: u64,
}

/// Options for opening a log: segment sizes, recycling, and the checksum salt.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// The size of the first segments of a new log, in bytes. The size of later segments doubles,
    /// up to `segment_bytes`, whenever a segment fills up within a minute, or starting a segment
    /// leaves the log with more than eight.
    pub first_segment_bytes: u64,
    /// The maximum size to which segment files grow, in bytes. The log reserves disk space for two
    /// segments of this size from the start. A batch that is larger still gets a segment that fits
    /// it.
    pub segment_bytes: u64,
    /// The maximum number of segment files that are kept for reuse after their entries are no
    /// longer needed.
    pub max_spares: usize,
    /// A random number that clients cannot guess, which is mixed into every checksum of a new log.
    ///
    /// Without a salt, a client could write a value that looks like a record, and a torn write of
    /// that value could look like corruption. An existing log keeps its original salt.
    pub salt: u64,
}

impl Default for Options {
    /// Returns options with segments of 1 to 64 MiB, up to two old segment files kept for reuse,
    /// and checksum salt 0. That salt is for tests: a server should draw a random one.
    fn default() -> Self {
        Self { first_segment_bytes: 1 << 20, segment_bytes: 64 << 20, max_spares: 2, salt: 0 }
    }
}
