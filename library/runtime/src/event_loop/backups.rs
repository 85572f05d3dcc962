//! Reads a checkpoint or log entries for a backup. It uses the disk jobs that a leader uses to
//! serve a follower, with this member as the recipient.

use std::collections::VecDeque;
use std::sync::Weak;

use tenure_raft::{Entry, EntryId, Index, NodeId, Snapshot, SnapshotChunk};
use tenure_replica::{CheckpointDone, CheckpointJob, CopyDone, LogJob, Position, Replica};
use tokio::sync::oneshot;

/// The maximum size of a checkpoint chunk, and the size limit of one read of log entries.
pub(crate) const CHUNK_BYTES: usize = 1 << 20;

/// A piece of a checkpoint, with the checkpoint's metadata.
#[doc(hidden)]
#[derive(Debug)]
pub struct CheckpointChunk {
    /// The checkpoint's metadata, including its last entry and its configuration.
    pub snapshot: Snapshot,
    /// The index, log hash and other values that identify the checkpointed state; `None` if the
    /// checkpoint was received from a leader, or was taken before the last restart.
    pub position: Option<Position>,
    /// The data of this chunk.
    pub chunk: SnapshotChunk,
}

/// The reply channel of a [`ChunkRequest`]. The reply is `None` if the checkpoint is unreadable, or
/// is incomplete because some of its data is corrupt.
type ChunkReply = oneshot::Sender<Option<CheckpointChunk>>;

/// The metadata of a checkpoint that this process has taken.
#[derive(Clone, Copy)]
struct Taken {
    last_included: EntryId,
    position: Option<Position>,
    is_complete: bool,
}

/// A request for the checkpoint chunk at `offset`. Offset 0 begins a backup, and selects a
/// checkpoint that covers `min_index`.
pub(crate) struct ChunkRequest {
    pub(crate) min_index: Index,
    pub(crate) offset: u64,
    /// A weak reference that stays alive as long as the `CheckpointReader` that sent this request.
    /// The checkpoint is retained on disk until that reader is dropped.
    pub(crate) hold: Weak<()>,
    pub(crate) reply: ChunkReply,
}

/// A request for the applied entries from `first` to `last`. The reply may contain only a prefix of
/// them, and is `None` if the entry at `first` has been compacted.
pub(crate) struct EntriesRequest {
    pub(crate) first: Index,
    pub(crate) last: Index,
    pub(crate) reply: oneshot::Sender<Option<Vec<Entry>>>,
}

/// The event loop's state for backups. Only one checkpoint is read at a time.
#[derive(Default)]
pub(super) struct Backup {
    pub(super) request: Option<Box<ChunkRequest>>,
    held: Option<(EntryId, Weak<()>)>,
    held_position: Option<Position>,
    newest: Option<Taken>,
    /// The reply channel of each chunk read in flight, oldest first. All except the last belong to
    /// cancelled backups.
    replies: VecDeque<ChunkReply>,
    /// The reply channel of each log read in flight, oldest first.
    entry_replies: VecDeque<oneshot::Sender<Option<Vec<Entry>>>>,
}

impl Backup {
    /// Returns the job that reads the requested entries. If none of them is available, replies at
    /// once and returns `None`.
    pub(super) fn read_log(
        &mut self,
        replica: &Replica,
        request: EntriesRequest,
    ) -> Option<LogJob> {
        let EntriesRequest { first, last, reply } = request;
        let log = replica.node().log();
        // An entry can be committed by the followers, and applied here, before this member has
        // persisted it.
        let last = last.min(log.last_applied()).min(log.persisted_index());
        if first < log.first_index() || first > last {
            let _ = reply.send((first >= log.first_index()).then(Vec::new));
            return None;
        }
        self.entry_replies.push_back(reply);
        Some(LogJob::Read { to: replica.node().id(), first, last, max_bytes: CHUNK_BYTES })
    }

    pub(super) fn on_entries(&mut self, entries: Vec<Entry>) {
        let is_consecutive = entries.is_sorted_by(|one, next| one.id.index.next() == next.id.index);
        assert!(is_consecutive, "the log returns consecutive entries");
        let _ = self.entry_replies.pop_front().expect("each job has its reply").send(Some(entries));
    }

    /// Returns the disk job that reads the checkpoint chunk requested by a backup, once a recent
    /// enough checkpoint exists. If the backup's `CheckpointReader` was dropped, allows its
    /// checkpoint to be deleted again.
    pub(super) fn poll(&mut self, replica: &mut Replica) -> Option<CheckpointJob> {
        if self.held.take_if(|(_, hold)| hold.strong_count() == 0).is_some() {
            replica.release_checkpoint();
        }
        let request = self.request.as_ref().filter(|request| !request.reply.is_closed())?;
        if request.offset == 0 {
            let held = replica.hold_checkpoint(request.min_index)?;
            assert!(held.index >= request.min_index, "a backup includes the acknowledged writes");
            self.held = Some((held, request.hold.clone()));
            let taken = self.newest.filter(|taken| taken.last_included == held);
            self.held_position = taken.and_then(|taken| taken.position);
            if taken.map_or(replica.is_repair_overdue(), |taken| !taken.is_complete) {
                let _ = self.request.take()?.reply.send(None);
                return None;
            }
        }
        let ChunkRequest { offset, reply, .. } = *self.request.take()?;
        let Some((last_included, _)) = self.held else {
            let _ = reply.send(None);
            return None;
        };
        self.replies.push_back(reply);
        Some(CheckpointJob::Load {
            to: replica.node().id(),
            last_included,
            above: Index(0),
            offset,
            max_bytes: CHUNK_BYTES,
        })
    }

    /// Handles a result of the checkpoint worker: notes a new checkpoint, or passes a chunk to the
    /// backup that requested it. The replica ignores such chunks, which are addressed to this
    /// member itself.
    pub(super) fn on_done(&mut self, own_id: NodeId, done: &CheckpointDone) {
        // A damaged file may be replaced, and the backup must not continue in its replacement.
        if let CheckpointDone::Unavailable { last_included, unreadable: Some(_), .. } = done
            && let Some((held, hold)) = &mut self.held
            && held == last_included
        {
            *hold = Weak::new();
        }
        let chunk = match done {
            &CheckpointDone::Taken { ref snapshot, position, is_complete, .. } => {
                self.newest =
                    Some(Taken { last_included: snapshot.last_included, position, is_complete });
                return;
            }
            CheckpointDone::Copy(CopyDone::NotWritten { .. }) => {
                if let Some(request) = self.request.take_if(|request| request.offset == 0) {
                    let _ = request.reply.send(None);
                }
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
