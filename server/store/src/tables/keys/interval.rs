//! The key ranges that requests refer to.

/// A set of consecutive keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Interval<'a> {
    /// Exactly one key.
    Point(&'a [u8]),
    /// The keys from the start (inclusive) to the end (exclusive). Empty unless the end is greater
    /// than the start.
    Span(&'a [u8], &'a [u8]),
    /// All keys that are greater than or equal to this key.
    From(&'a [u8]),
}

impl<'a> Interval<'a> {
    /// Interprets a key and a range end as etcd does: an empty end means the key alone, and a
    /// single zero byte means no upper bound.
    pub(crate) fn parse(key: &'a [u8], range_end: &'a [u8]) -> Self {
        match range_end {
            [] => Self::Point(key),
            [0] => Self::From(key),
            end => Self::Span(key, end),
        }
    }

    pub(crate) fn start(&self) -> &'a [u8] {
        match self {
            Self::Point(start) | Self::Span(start, _) | Self::From(start) => start,
        }
    }
}
