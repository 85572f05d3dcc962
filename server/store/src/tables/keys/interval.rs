//! The keys in a request.

/// A set of consecutive keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Interval<'a> {
    /// One key.
    Point(&'a [u8]),
    /// The keys from the first on and before the second. Empty if the second is not greater.
    Span(&'a [u8], &'a [u8]),
    /// The keys from this one on.
    From(&'a [u8]),
}

impl<'a> Interval<'a> {
    /// Reads a key and a range end as etcd does everywhere: no end means the key alone, a zero byte
    /// means no bound.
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
