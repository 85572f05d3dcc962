//! Reads a checkpoint for a backup, as if this member were a follower that needs it.

use std::collections::VecDeque;
use std::sync::Weak;

use tenure_raft::{EntryId, Index, NodeId, Snapshot, SnapshotChunk};
use tenure_replica::{CheckpointDone, CheckpointJob, Replica, StateMachine};
use tokio::sync::oneshot;

/// The size of a chunk.
pub(crate) const CHUNK_BYTES: usize = 1 << 20;

/// None if the checkpoint cannot be read.
type ChunkReply = oneshot::Sender<Option<(Snapshot, SnapshotChunk)>>;

/// A request for the next chunk. Offset 0 begins a backup, with a checkpoint that covers `min_index`.
pub(crate) struct ChunkRequest {
    pub(crate) min_index: Index,
    pub(crate) offset: u64,
    /// The checkpoint is kept while this is alive.
    pub(crate) hold: Weak<()>,
    pub(crate) reply: ChunkReply,
}

/// The one backup that runs.
#[derive(Default)]
pub(super) struct Backup {
    pub(super) request: Option<Box<ChunkRequest>>,
    held: Option<(EntryId, Weak<()>)>,
    /// One for each job of the worker. All but the last are of backups that were cancelled.
    replies: VecDeque<ChunkReply>,
}

impl Backup {
    /// The job for the request, once there is a checkpoint for it.
    pub(super) fn poll<M: StateMachine>(&mut self, replica: &mut Replica<M>) -> Option<CheckpointJob<M>> {
        if self.held.take_if(|(_, hold)| hold.strong_count() == 0).is_some() {
            replica.release_checkpoint();
        }
        let request = self.request.as_ref().filter(|request| !request.reply.is_closed())?;
        if request.offset == 0 {
            self.held = Some((replica.hold_checkpoint(request.min_index)?, request.hold.clone()));
        }
        let (&(last_included, _), ChunkRequest { offset, reply, .. }) =
            (self.held.as_ref()?, *self.request.take()?);
        self.replies.push_back(reply);
        Some(CheckpointJob::Load {
            to: replica.node().id(),
            last_included,
            above: Index(0),
            offset,
            max_bytes: CHUNK_BYTES,
        })
    }

    /// Takes a chunk that was read for this member itself. The replica ignores it.
    pub(super) fn on_done(&mut self, own_id: NodeId, done: &CheckpointDone) {
        let chunk = match done {
            CheckpointDone::Loaded { to, snapshot, chunk } if *to == own_id => {
                Some((snapshot.clone(), chunk.clone()))
            }
            CheckpointDone::Unavailable { to, .. } if *to == own_id => None,
            _ => return,
        };
        // The backup may have been cancelled.
        let _ = self.replies.pop_front().expect("each job has its reply").send(chunk);
    }
}
