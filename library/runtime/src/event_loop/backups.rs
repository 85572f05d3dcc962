//! Reads a checkpoint or the log for a backup, as if this member were a follower that needs it.

use std::collections::VecDeque;
use std::sync::Weak;

use tenure_raft::{Entry, EntryId, Index, NodeId, Snapshot, SnapshotChunk};
use tenure_replica::{CheckpointDone, CheckpointJob, LogJob, Position, Replica, StateMachine};
use tokio::sync::oneshot;

/// The size of a chunk.
pub(crate) const CHUNK_BYTES: usize = 1 << 20;

/// A piece of a checkpoint, with the checkpoint's metadata.
#[doc(hidden)]
pub struct CheckpointChunk {
    /// The last entry and the configuration.
    pub snapshot: Snapshot,
    /// The position of the state; `None` if the checkpoint was received, or is from an earlier
    /// start.
    pub position: Option<Position>,
    /// The bytes.
    pub chunk: SnapshotChunk,
}

/// The reply is `None` if the checkpoint cannot be read, or lacks damaged data.
type ChunkReply = oneshot::Sender<Option<CheckpointChunk>>;

/// A checkpoint that this process has taken.
#[derive(Clone, Copy)]
struct Taken {
    last_included: EntryId,
    position: Option<Position>,
    is_complete: bool,
}

/// A request for the next chunk. Offset 0 begins a backup, with a checkpoint that covers
/// `min_index`.
pub(crate) struct ChunkRequest {
    pub(crate) min_index: Index,
    pub(crate) offset: u64,
    /// The checkpoint is kept while this is alive.
    pub(crate) hold: Weak<()>,
    pub(crate) reply: ChunkReply,
}

/// A request for applied entries. The reply is none if the first one was compacted, and may have
/// only some of them.
pub(crate) struct EntriesRequest {
    pub(crate) first: Index,
    pub(crate) last: Index,
    pub(crate) reply: oneshot::Sender<Option<Vec<Entry>>>,
}

/// The one backup that runs.
#[derive(Default)]
pub(super) struct Backup {
    pub(super) request: Option<Box<ChunkRequest>>,
    held: Option<(EntryId, Weak<()>)>,
    held_position: Option<Position>,
    newest: Option<Taken>,
    /// One for each job of the worker. All but the last are of backups that were cancelled.
    replies: VecDeque<ChunkReply>,
    /// One for each read of the log.
    entry_replies: VecDeque<oneshot::Sender<Option<Vec<Entry>>>>,
}

impl Backup {
    /// The job that reads entries, unless the reply is known at once.
    pub(super) fn read_log<M: StateMachine>(
        &mut self,
        replica: &Replica<M>,
        request: EntriesRequest,
    ) -> Option<LogJob> {
        let EntriesRequest { first, last, reply } = request;
        let log = replica.node().log();
        // The followers may have committed an entry before this member has written it.
        let last = last.min(log.last_applied()).min(log.persisted_index());
        if first < log.first_index() || first > last {
            let _ = reply.send((first >= log.first_index()).then(Vec::new));
            return None;
        }
        self.entry_replies.push_back(reply);
        Some(LogJob::Read { to: replica.node().id(), first, last, max_bytes: CHUNK_BYTES })
    }

    pub(super) fn on_entries(&mut self, entries: Vec<Entry>) {
        let _ = self.entry_replies.pop_front().expect("each job has its reply").send(Some(entries));
    }

    /// The job for the request, once there is a checkpoint for it.
    pub(super) fn poll<M: StateMachine>(
        &mut self,
        replica: &mut Replica<M>,
    ) -> Option<CheckpointJob<M>> {
        if self.held.take_if(|(_, hold)| hold.strong_count() == 0).is_some() {
            replica.release_checkpoint();
        }
        let request = self.request.as_ref().filter(|request| !request.reply.is_closed())?;
        if request.offset == 0 {
            let held = replica.hold_checkpoint(request.min_index)?;
            self.held = Some((held, request.hold.clone()));
            let taken = self.newest.filter(|taken| taken.last_included == held);
            self.held_position = taken.and_then(|taken| taken.position);
            if taken.map_or(replica.is_repair_overdue(), |taken| !taken.is_complete) {
                let _ = self.request.take()?.reply.send(None);
                return None;
            }
        }
        let &(last_included, _) = self.held.as_ref()?;
        let ChunkRequest { offset, reply, .. } = *self.request.take()?;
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
            &CheckpointDone::Taken { ref snapshot, position, is_complete, .. } => {
                self.newest =
                    Some(Taken { last_included: snapshot.last_included, position, is_complete });
                return;
            }
            CheckpointDone::Loaded { to, snapshot, chunk } if *to == own_id => {
                Some(CheckpointChunk {
                    snapshot: snapshot.clone(),
                    position: self.held_position,
                    chunk: chunk.clone(),
                })
            }
            CheckpointDone::Unavailable { to, .. } if *to == own_id => None,
            _ => return,
        };
        // The backup may have been cancelled.
        let _ = self.replies.pop_front().expect("each job has its reply").send(chunk);
    }
}
