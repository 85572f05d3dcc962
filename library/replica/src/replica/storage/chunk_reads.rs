//! Limits the reads of checkpoint chunks for followers.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use tenure_raft::NodeId;

use crate::checkpoint::job::CheckpointJob;

/// The reads of checkpoint chunks for followers, limited to one in flight for each follower.
///
/// If a member becomes leader repeatedly while its disk is stalled, Raft requests a chunk each
/// time, and only the last request still needs a response.
#[derive(Clone, Debug)]
pub(super) struct ChunkReads {
    /// The followers with a read in flight, each with the job that is queued behind that read, if
    /// any.
    reading: BTreeMap<NodeId, Option<CheckpointJob>>,
}

impl ChunkReads {
    pub(super) fn new() -> Self {
        ChunkReads { reading: BTreeMap::new() }
    }

    /// Returns `job` if it can begin now. If a read for the follower is in flight, queues `job` in
    /// place of any job queued before.
    pub(super) fn begin(&mut self, to: NodeId, job: CheckpointJob) -> Option<CheckpointJob> {
        match self.reading.entry(to) {
            Entry::Vacant(vacant) => {
                vacant.insert(None);
                Some(job)
            }
            Entry::Occupied(mut occupied) => {
                occupied.insert(Some(job));
                None
            }
        }
    }

    /// Records that the read for the follower `to` has finished. Returns the queued job, if any.
    pub(super) fn end(&mut self, to: NodeId) -> Option<CheckpointJob> {
        let next = self.reading.remove(&to)?;
        next.and_then(|job| self.begin(to, job))
    }
}

#[cfg(test)]
mod tests {
    use tenure_raft::{EntryId, Index};

    use super::*;

    #[test]
    fn one_chunk_read_per_follower_at_a_time_and_the_latest_request_is_next() {
        let [one, other] = [1, 2].map(|number| NodeId::new(number).unwrap());
        let load = |to, offset| CheckpointJob::Load {
            to,
            last_included: EntryId::default(),
            above: Index(0),
            offset,
            max_bytes: 9,
        };
        let offset = |job: Option<CheckpointJob>| match job {
            Some(CheckpointJob::Load { offset, .. }) => Some(offset),
            _ => None,
        };
        let mut loads = ChunkReads::new();
        assert_eq!(offset(loads.begin(one, load(one, 1))), Some(1));
        assert_eq!(offset(loads.begin(other, load(other, 2))), Some(2));
        assert_eq!(offset(loads.begin(one, load(one, 3))), None);
        assert_eq!(offset(loads.begin(one, load(one, 4))), None);
        assert_eq!(offset(loads.end(one)), Some(4));
        assert_eq!(offset(loads.end(other)), None);
        assert_eq!(offset(loads.end(one)), None);
        assert_eq!(offset(loads.begin(one, load(one, 5))), Some(5));
    }
}
