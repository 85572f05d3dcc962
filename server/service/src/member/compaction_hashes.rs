//! The hashes of the store's MVCC history as it was before each of the latest compactions.
//!
//! etcd responds to a HashKV request for exactly a compact revision with such a hash, as long as it
//! remembers the hash. Tenure does the same, so a client that compares members' hashes at the last
//! compact revision gets the same result from both. The hashes are not part of the replicated
//! state, take a scan of the whole state to compute, and are lost when the member stops. A request
//! for a hash that is still being computed waits.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use tenure_store::{HashKv, Snapshot};
use tokio::sync::watch;

use crate::admission::blocking_pool::BlockingPool;

/// Number of recent compactions for which the `HashKV` result is kept, as in etcd.
const KEPT: usize = 10;

/// The `HashKV` results for the latest compactions, by compact revision, including results that are
/// still being computed.
pub(crate) struct CompactionHashes {
    pool: Arc<BlockingPool>,
    known: Mutex<BTreeMap<i64, watch::Receiver<Option<HashKv>>>>,
    /// A lock that lets only one hash be computed at a time, so that any number of compactions
    /// occupies only one thread.
    turn: Arc<tokio::sync::Mutex<()>>,
}

impl CompactionHashes {
    pub(crate) fn new(pool: Arc<BlockingPool>) -> CompactionHashes {
        CompactionHashes { pool, known: Mutex::default(), turn: Arc::default() }
    }

    /// Starts computing the `HashKV` result for a compaction up to `revision`. `before` is the
    /// store's state before that compaction.
    pub(crate) fn begin(&self, before: Snapshot, revision: i64) {
        // In a request, revision 0 means the latest revision, so keep no hash for it. (After a
        // compaction at 0, etcd returns that compaction's hash instead.)
        if revision <= 0 {
            return;
        }
        let (sender, receiver) = watch::channel(None);
        {
            let mut known = self.known.lock().expect("nobody panics with the lock");
            known.insert(revision, receiver);
            while known.len() > KEPT {
                known.pop_first();
            }
        }
        let turn = self.turn.clone();
        let pool = self.pool.clone();
        tokio::spawn(async move {
            let _permit = turn.lock().await;
            let make = move || {
                // Skip a hash that was evicted while it waited, because it can no longer be
                // requested.
                if !sender.is_closed() {
                    sender.send_replace(Some(before.hash_kv_at_compaction(revision)));
                }
            };
            // This fails only when the member stops.
            let _ = pool.run(make).await;
        });
    }

    /// Returns the `HashKV` result for the compaction at `revision`, waiting for it to be computed
    /// if necessary. Returns `None` unless that compaction is among the latest.
    pub(crate) async fn at(&self, revision: i64) -> Option<HashKv> {
        let mut receiver =
            self.known.lock().expect("nobody panics with the lock").get(&revision)?.clone();
        receiver.wait_for(Option::is_some).await.ok().and_then(|hash| *hash)
    }
}

#[cfg(test)]
mod tests {
    use tenure_store::{Command, PutRequest, Store};

    use super::*;

    #[tokio::test]
    async fn the_last_ten_compaction_hashes_are_kept() {
        let hashes = CompactionHashes::new(BlockingPool::start().expect("threads"));
        let mut store = Store::new();
        for revision in 2..=13 {
            let put = PutRequest { key: "k".into(), value: "v".into(), ..PutRequest::default() };
            let index = store.applied_index() + 1;
            store.apply(index, &Command::put(put)).result.expect("a put");
            let before = store.snapshot();
            store.apply(index + 1, &Command::compact(revision)).result.expect("compacted");
            hashes.begin(before, revision);
        }
        assert_eq!(hashes.at(3).await, None, "forgotten");
        let hash = hashes.at(4).await.expect("remembered");
        assert_eq!((hash.compact_revision, hash.hash_revision), (3, 4));
        let hash = hashes.at(13).await.expect("remembered");
        assert_eq!((hash.compact_revision, hash.hash_revision), (12, 13));
        assert_ne!(
            hash,
            store.snapshot().hash_kv(13).expect("the latest"),
            "it is of what was there before"
        );
        assert_eq!(hashes.at(0).await, None);
    }
}
