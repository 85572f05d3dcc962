//! Appends that arrived before their predecessors.
//!
//! Raft refuses them, "simplicity bought with speed". With several appends in flight, one reordered
//! append would then cost a round trip, and all appends after it would have to be sent again.
//! Instead a follower keeps them, up to a bound, until the gap before them is filled. They are used
//! only if the log then contains the entry before them, so their effect is the same as if they had
//! arrived in order.

use std::collections::BTreeMap;

use crate::{Index, LogSlice};

/// Out-of-order appends of one leader's term, by the index of the entry before them.
#[derive(Clone, PartialEq, Eq, Hash, Default, Debug)]
pub(crate) struct OutOfOrderAppends {
    slices: BTreeMap<Index, LogSlice>,
    bytes: usize,
}

impl OutOfOrderAppends {
    /// The size of the kept appends.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The size of the kept appends, computed again from the slices.
    pub(crate) fn sum_bytes(&self) -> usize {
        self.slices.values().map(LogSlice::size_bytes).sum()
    }

    /// Keeps a slice if there is space.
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

    /// The next slice whose previous entry is at or below `last_index`.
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
