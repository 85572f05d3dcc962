//! Checks that the segments that are sent to followers are undamaged.
//!
//! A segment is read once, chunk by chunk, in order, so its checksum can be computed on the way at no cost. A follower
//! that is sent damaged bytes notices it, but cannot tell whether they were damaged on the leader's disk.

use std::collections::{BTreeMap, BTreeSet};

use tenure_raft::{EntryId, NodeId};

use crate::checkpoint::segments::Segment;

/// The segments that are being sent, by follower.
#[derive(Clone, Default)]
pub(crate) struct SegmentCheck {
    in_flight: BTreeMap<NodeId, Run>,
    corrupt: BTreeSet<EntryId>,
}

/// How much of a segment has been read for a follower, from its first byte on.
#[derive(Clone)]
struct Run {
    segment: EntryId,
    read_bytes: u64,
    crc: u32,
}

impl SegmentCheck {
    /// Whether the segment was found to be damaged.
    pub(crate) fn is_corrupt(&self, segment: &Segment) -> bool {
        self.corrupt.contains(&segment.last_included)
    }

    /// A chunk of a segment was read for a follower. Returns whether it may be sent: the last chunk completes the
    /// checksum.
    pub(crate) fn on_read(&mut self, to: NodeId, segment: &Segment, within: u64, data: &[u8]) -> bool {
        let id = segment.last_included;
        if within == 0 {
            self.in_flight.insert(to, Run { segment: id, read_bytes: 0, crc: 0 });
        }
        // A follower that continues a transfer of an earlier leader is not sent the beginning.
        let Some(run) = self.in_flight.get_mut(&to).filter(|run| run.segment == id) else { return true };
        let end = within + data.len() as u64;
        // A chunk may be requested twice.
        if within <= run.read_bytes && run.read_bytes < end {
            run.crc = crc32c::crc32c_append(run.crc, &data[(run.read_bytes - within) as usize..]);
            run.read_bytes = end;
        }
        if run.read_bytes == segment.len_bytes && run.crc != segment.crc {
            self.corrupt.insert(id);
        }
        !self.corrupt.contains(&id)
    }

    /// Forgets all other segments.
    pub(crate) fn retain(&mut self, is_left: impl Fn(EntryId) -> bool) {
        self.in_flight.retain(|_, run| is_left(run.segment));
        self.corrupt.retain(|&id| is_left(id));
    }
}

#[cfg(test)]
mod tests {
    use tenure_raft::{Index, Term};

    use super::*;

    #[test]
    fn the_last_piece_shows_whether_the_segment_is_what_was_written() {
        let content: Vec<u8> = (0..100).collect();
        let last_included = EntryId::new(Index(7), Term(1));
        let segment = Segment { last_included, cursor: 3, len_bytes: 100, crc: crc32c::crc32c(&content) };
        let to = NodeId::new(2).expect("not zero");
        let mut sending = SegmentCheck::default();
        for within in [0, 30, 0, 30, 60, 60] {
            let end = (within + 40).min(100);
            assert!(sending.on_read(to, &segment, within as u64, &content[within..end]));
        }
        assert!(!sending.is_corrupt(&segment));
        let mut corrupt = content.clone();
        corrupt[50] ^= 1;
        assert!(sending.on_read(to, &segment, 60, &corrupt[60..]), "it began earlier, at another leader's");
        assert!(sending.on_read(to, &segment, 0, &corrupt[..60]));
        assert!(!sending.on_read(to, &segment, 60, &corrupt[60..]));
        assert!(sending.is_corrupt(&segment));
        assert!(!sending.on_read(to, &segment, 0, &content[..60]), "once is enough");
        sending.retain(|_| false);
        assert!(!sending.is_corrupt(&segment));
    }
}
