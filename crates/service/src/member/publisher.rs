//! Passes what the event loop has applied to the other tasks: changes to the watches, users to authentication.

use std::sync::Arc;

use tenure_kv::{Compacted, Kv, KvReplica, Replica};
use tenure_runtime::{Dropper, Notice, Observer};
use tenure_store::{Store, Users};
use tokio::sync::watch;

use crate::admission::blocking_pool::BlockingPool;
use crate::member::compaction_hashes::CompactionHashes;
use crate::member::published_state::PublishedState;
use crate::watch::ChangesSlot;

/// The server's part of the event loop.
pub(crate) struct Publisher {
    state: PublishedState,
    changes: ChangesSlot,
    users: watch::Sender<Users>,
    compaction_hashes: Arc<CompactionHashes>,
    pool: Arc<BlockingPool>,
    /// What was last logged about the quota.
    last_quota: QuotaUse,
    /// The revision and the compact revision that the watches were last given.
    last_changes: (i64, i64),
    /// The size of the state at that time.
    last_bytes: u64,
}

/// How much of its quota the state takes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum QuotaUse {
    Low,
    High,
    Exceeded,
}

impl Observer<Kv> for Publisher {
    fn before_batch(&mut self) {
        self.state.set(None);
    }

    fn on_notice(&mut self, notice: &Notice, dropper: &Dropper) {
        let Some(Compacted { before, revision, is_replay }) = notice.get() else { return };
        if let Some(surplus) = self.changes.keep(before.history()) {
            dropper.drop_in_background(surplus.into_garbage());
        }
        // Like etcd, it does not know the hashes of compactions from before its start.
        if !is_replay {
            tracing::info!("compact-revision" = revision, "finished scheduled compaction");
            self.compaction_hashes.begin(before.clone(), *revision);
        }
    }

    fn after_batch(&mut self, replica: &Replica, dropper: &Dropper) {
        self.publish_changes(replica.store(), dropper);
        self.publish_users(replica.store().users());
        if let Some(percent) = replica.quota_percent() {
            self.publish_quota(percent);
        }
    }
}

/// A member that has stopped serves no reads.
impl Drop for Publisher {
    fn drop(&mut self) {
        self.state.set(None);
    }
}

impl Publisher {
    pub(crate) fn new(
        state: PublishedState,
        changes: ChangesSlot,
        users: watch::Sender<Users>,
        compaction_hashes: Arc<CompactionHashes>,
        pool: Arc<BlockingPool>,
    ) -> Publisher {
        Publisher {
            state,
            changes,
            users,
            compaction_hashes,
            pool,
            last_quota: QuotaUse::Low,
            last_changes: (0, 0),
            last_bytes: 0,
        }
    }

    /// Passes the latest changes to the watches.
    fn publish_changes(&mut self, store: &Store, dropper: &Dropper) {
        let latest = (store.revision(), store.compact_revision());
        if std::mem::replace(&mut self.last_changes, latest) == latest {
            return;
        }
        let before_bytes = std::mem::replace(&mut self.last_bytes, store.size_bytes());
        self.pool.on_dropped(before_bytes.saturating_sub(self.last_bytes));
        let before = self.changes.publish(store.changes());
        // Freeing the data dropped by a compaction, or the history of a replaced state, takes a while.
        if before.compact_revision() != latest.1 {
            dropper.drop_in_background(before.into_garbage());
        }
    }

    /// Tells the other tasks of changes of users and roles.
    fn publish_users(&self, users: &Users) {
        self.users.send_if_modified(|shown| {
            let changed = shown.changes() != users.changes();
            if changed {
                *shown = users.clone();
            }
            changed
        });
    }

    /// Warns long before puts are refused.
    fn publish_quota(&mut self, percent: u64) {
        let quota_use = match percent {
            0..=70 => QuotaUse::Low,
            // Not again for each little change around the bound.
            71..=80 if self.last_quota != QuotaUse::Exceeded => self.last_quota,
            71..=100 => QuotaUse::High,
            _ => QuotaUse::Exceeded,
        };
        if std::mem::replace(&mut self.last_quota, quota_use) == quota_use {
            return;
        }
        match quota_use {
            QuotaUse::Low => tracing::info!(percent, "quota usage is back to normal"),
            QuotaUse::High => tracing::warn!(
                percent,
                "quota nearly exceeded; compact, delete keys, or raise --quota-backend-bytes"
            ),
            QuotaUse::Exceeded => {
                tracing::warn!(percent, "quota exceeded; raised the NOSPACE alarm and refusing puts");
            }
        }
    }
}
