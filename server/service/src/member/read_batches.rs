//! Batches linearizable reads: the reads of one scheduler turn share one request to the event loop,
//! and one snapshot of the state.
//!
//! A batch is closed before its request is sent, so the snapshot includes every write that
//! completed before any read of the batch began.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tenure_kv::{Kv, KvReplica, ReadPoint, Replica};
use tenure_replica::Failure;
use tenure_runtime::Member;
use tokio::runtime::Handle;
use tokio::sync::oneshot;

type Reader = oneshot::Sender<Result<ReadPoint, Failure>>;

/// Collects concurrent linearizable reads into batches.
pub(crate) struct ReadBatches {
    /// The batch that new reads join.
    open: Arc<Mutex<Vec<Reader>>>,
    /// The tokio runtime on which the task for each batch of reads is spawned. The runtime of the
    /// batch's first caller is not used, because it could delay all other reads of the batch.
    runtime: Handle,
}

impl ReadBatches {
    pub(crate) fn new() -> ReadBatches {
        ReadBatches { open: Arc::default(), runtime: Handle::current() }
    }

    /// Performs a linearizable read: returns a snapshot that includes every write that completed
    /// before this call.
    pub(crate) async fn read(&self, member: &Member<Kv>) -> Result<ReadPoint, Failure> {
        let (reader, result) = oneshot::channel();
        let is_first = {
            let mut open = lock(&self.open);
            open.push(reader);
            open.len() == 1
        };
        if is_first {
            // Serve the batch in its own task, because the first reader may be cancelled.
            self.runtime.spawn(serve(self.open.clone(), member.clone()));
        }
        result.await.unwrap_or(Err(Failure::Stopped))
    }
}

async fn serve(open: Arc<Mutex<Vec<Reader>>>, member: Member<Kv>) {
    // Yield, so that other requests that have already arrived can join the batch.
    tokio::task::yield_now().await;
    let readers = std::mem::take(&mut *lock(&open));
    let result = member.read_replica(Replica::read_point).await;
    for reader in readers {
        let _ = reader.send(result.clone());
    }
}

fn lock(open: &Mutex<Vec<Reader>>) -> MutexGuard<'_, Vec<Reader>> {
    open.lock().unwrap_or_else(PoisonError::into_inner)
}
