//! Limits the reads of the log for read replicas, which share a worker with the log's writes.

use std::collections::VecDeque;

use tenure_raft::NodeId;

use crate::log::job::LogJob;

/// The reads of the log for lagging read replicas. They take turns, so that a write waits for at
/// most one of them, however many replicas lag.
#[derive(Clone, Default, Debug)]
pub(super) struct ReplicaReads {
    /// The replica whose read the log worker has.
    running: Option<NodeId>,
    waiting: VecDeque<(NodeId, LogJob)>,
}

impl ReplicaReads {
    /// Queues a read for the replica `to`, in place of one that still waits from an earlier term.
    pub(super) fn push(&mut self, to: NodeId, job: LogJob) {
        self.waiting.retain(|&(other, _)| other != to);
        self.waiting.push_back((to, job));
    }

    /// Returns the next read, unless one is running.
    pub(super) fn begin_next(&mut self) -> Option<LogJob> {
        if self.running.is_some() {
            return None;
        }
        let (to, job) = self.waiting.pop_front()?;
        self.running = Some(to);
        Some(job)
    }

    /// Records that a read for the follower `to` has finished.
    pub(super) fn end(&mut self, to: NodeId) {
        self.running.take_if(|running| *running == to);
    }
}
