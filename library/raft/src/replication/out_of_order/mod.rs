//! A follower's buffer for appends that arrive before the appends that precede them.
//!
//! Basic Raft rejects such appends, which trades speed for simplicity. With several appends in
//! flight, one reordered append would then cost a round trip, and all appends after it would have
//! to be sent again. Instead a follower buffers them, up to a limit, until the gap before them is
//! filled. A buffered append is used only if the log then contains its preceding entry, so the
//! effect is the same as if the appends had arrived in order.

use std::collections::BTreeMap;

use crate::{Index, LogSlice};

/// The buffered out-of-order appends from the current leader, keyed by the index of their preceding
/// entry.
#[derive(Clone, PartialEq, Eq, Hash, Default, Debug)]
pub(crate) struct OutOfOrderAppends {
    slices: BTreeMap<Index, LogSlice>,
    bytes: usize,
}

impl OutOfOrderAppends {
    /// The total size of the buffered appends, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Recomputes the total size of the buffered appends from the slices, for the invariant checks.
    pub(crate) fn sum_bytes(&self) -> usize {
        self.slices.values().map(LogSlice::size_bytes).sum()
    }

    /// Buffers the entries of an append that arrived out of order, unless there are none or the
    /// buffer would exceed `max_bytes`.
    pub(crate) fn keep(&mut self, slice: LogSlice, max_bytes: usize) {
        let bytes = slice.size_bytes();
        if slice.is_empty() || self.bytes + bytes > max_bytes {
            return;
        }
        if let Some(replaced) = self.slices.insert(slice.prev().index, slice) {
            self.bytes -= replaced.size_bytes();
        }
        self.bytes += bytes;
    }

    /// Removes and returns the buffered append with the lowest index, if the entry that precedes it
    /// is at or below `last_index`.
    pub(crate) fn take_up_to(&mut self, last_index: Index) -> Option<LogSlice> {
        let (&prev, _) = self.slices.first_key_value()?;
        if prev > last_index {
            return None;
        }
        let slice = self.slices.remove(&prev)?;
        self.bytes -= slice.size_bytes();
        Some(slice)
    }
}

#[cfg(test)]
mod tests;
