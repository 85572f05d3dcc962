//! The basic types of Raft: times, terms, indexes, server ids and entry ids.
//!
//! Newtypes prevent mistakes such as using a term as an index. `Option` is used where the paper
//! uses zero for "none", except for [`EntryId::ZERO`], the position before the first entry (the
//! paper's `prevLogIndex = 0`).

use std::fmt;
use std::num::NonZeroU64;
use std::ops::Add;
use std::time::Duration;

/// A point on the caller's monotonic clock, in microseconds. The origin is arbitrary: only
/// differences matter.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug)]
pub struct Time(pub u64);

impl Time {
    /// A deadline that never expires.
    pub const NEVER: Time = Time(u64::MAX);

    /// Returns the time `duration_us` microseconds later, saturating on overflow.
    #[must_use]
    pub fn after(self, duration_us: u64) -> Time {
        Time(self.0.saturating_add(duration_us))
    }

    /// Returns the microseconds since `earlier`, or zero if `earlier` is later than `self`.
    pub fn since_us(self, earlier: Time) -> u64 {
        self.0.saturating_sub(earlier.0)
    }
}

/// A point on the cluster clock, in microseconds. The clock starts when the cluster is created, and
/// runs only while there is a leader.
///
/// ```
/// # use {std::time::Duration, tenure_raft::ClusterTime};
/// let deadline = ClusterTime(5) + Duration::from_secs(3);
/// assert_eq!(deadline.duration_since(ClusterTime(5)), Duration::from_secs(3));
/// assert_eq!(deadline + Duration::MAX, ClusterTime(u64::MAX));
/// ```
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct ClusterTime(pub u64);

impl ClusterTime {
    /// The largest valid time (more than a hundred thousand years). Later times in messages are
    /// ignored or rejected, so that the clock cannot overflow.
    pub const LIMIT: ClusterTime = ClusterTime(1 << 62);

    /// Returns the time `duration_us` microseconds later, saturating on overflow.
    #[must_use]
    pub fn after(self, duration_us: u64) -> ClusterTime {
        ClusterTime(self.0.saturating_add(duration_us))
    }

    /// Returns the microseconds since `earlier`, or zero if `earlier` is later than `self`.
    pub fn since_us(self, earlier: ClusterTime) -> u64 {
        self.0.saturating_sub(earlier.0)
    }

    /// Returns the duration since `earlier`, or zero if `earlier` is later than `self`.
    pub fn duration_since(self, earlier: ClusterTime) -> Duration {
        Duration::from_micros(self.since_us(earlier))
    }
}

/// Adds the duration, truncated to whole microseconds. The sum saturates, since a duration may come
/// from a client.
impl Add<Duration> for ClusterTime {
    type Output = ClusterTime;

    fn add(self, duration: Duration) -> ClusterTime {
        self.after(duration.as_micros().try_into().unwrap_or(u64::MAX))
    }
}

impl fmt::Display for ClusterTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{:06}", self.0 / 1_000_000, self.0 % 1_000_000)
    }
}

/// A term: the logical clock that numbers leaders (paper §5.1). Term 0 is before the first
/// election.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Term(pub u64);

impl Term {
    /// The largest valid term. Messages with later terms are ignored, so that the next term always
    /// exists.
    pub const LIMIT: Term = Term(1 << 62);

    /// The highest term at which a cluster may be configured to start, with
    /// [`Options::min_term`](crate::Options::min_term).
    pub const MAX_START: Term = Term(1 << 47);

    /// Returns the following term.
    #[must_use]
    pub fn next(self) -> Term {
        Term(self.0 + 1)
    }
}

impl fmt::Display for Term {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// A position in the log. The first entry has index 1 (paper figure 2).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Index(pub u64);

impl Index {
    /// The largest valid index. Snapshots with later indexes are ignored, so that the next index
    /// always exists.
    pub const LIMIT: Index = Index(1 << 62);

    /// Returns the following index.
    #[must_use]
    pub fn next(self) -> Index {
        Index(self.0 + 1)
    }

    /// Returns the preceding index, saturating at zero.
    #[must_use]
    pub fn previous(self) -> Index {
        Index(self.0.saturating_sub(1))
    }
}

impl fmt::Display for Index {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// The id of a server. It is never zero, so that `Option<NodeId>` needs no extra space.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct NodeId(pub NonZeroU64);

impl NodeId {
    /// Creates a node id. Returns `None` if `id` is zero.
    pub fn new(id: u64) -> Option<NodeId> {
        NonZeroU64::new(id).map(NodeId)
    }

    /// Returns the id as a plain integer.
    pub fn as_u64(self) -> u64 {
        self.0.get()
    }
}

/// Formats as `n` and the id in hexadecimal, the base in which etcd and its tools show member ids.
impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "n{:x}", self.0)
    }
}

/// Parses the form of `Display`, with or without its `n`.
impl std::str::FromStr for NodeId {
    type Err = ParseNodeIdError;

    fn from_str(text: &str) -> Result<NodeId, ParseNodeIdError> {
        let digits = text.strip_prefix('n').unwrap_or(text);
        u64::from_str_radix(digits, 16).ok().and_then(NodeId::new).ok_or(ParseNodeIdError)
    }
}

/// The error for a text that is not a [`NodeId`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("not a member id, which is a hexadecimal number above 0")]
#[non_exhaustive]
pub struct ParseNodeIdError;

/// The id of an entry: the index and term of the Log Matching Property (paper §5.3).
///
/// Ordered by term, then index, so that "at least as up to date" (paper §5.4.1) is `>=`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct EntryId {
    /// The term of the leader that created the entry.
    pub term: Term,
    /// The entry's position in the log.
    pub index: Index,
}

impl EntryId {
    /// The position before the first entry of every log.
    pub const ZERO: EntryId = EntryId { term: Term(0), index: Index(0) };

    /// Creates the id of the entry at `index` from `term`.
    pub fn new(index: Index, term: Term) -> EntryId {
        EntryId { term, index }
    }
}

impl fmt::Display for EntryId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.index, self.term)
    }
}

/// The state that must survive a crash, apart from the log (paper figure 2, persistent state).
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct HardState {
    /// The latest term this server has seen.
    pub current_term: Term,
    /// The candidate for which this server voted in `current_term`, if any.
    pub voted_for: Option<NodeId>,
}

impl fmt::Display for HardState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.voted_for {
            Some(candidate) => write!(f, "term {} voted {candidate}", self.current_term),
            None => write!(f, "term {}", self.current_term),
        }
    }
}
