//! Passes what the event loop has applied to the other tasks: changes to the watches, znodes to
//! their front end, users to authentication.

use std::sync::Arc;

use tenure_kv::{Compacted, Kv, KvReplica, Replica, ValueStatus};
use tenure_runtime::unstable::{Dropper, Notice, Observer};
use tenure_store::znodes::Outcome;
use tenure_store::{Store, Users};
use tokio::sync::watch;

use crate::admission::blocking_pool::BlockingPool;
use crate::member::compaction_hashes::CompactionHashes;
use crate::member::published_state::PublishedState;
use crate::member::tree_feed::TreeFeed;
use crate::watch::ChangesSlot;

/// The server's part of the event loop.
pub(crate) struct Publisher {
    state: PublishedState,
    changes: ChangesSlot,
    tree: TreeFeed,
    users: watch::Sender<Users>,
    /// How many values are lost.
    lost_values: watch::Sender<usize>,
    compaction_hashes: Arc<CompactionHashes>,
    pool: Arc<BlockingPool>,
    /// What was last logged about the quota.
    last_quota: QuotaUse,
    /// What was last logged about the index.
    is_over_budget: bool,
    /// The value files as they were last logged.
    last_values: ValueStatus,
    /// The revision, the compact revision and the version of the value files that the watches were
    /// last given.
    last_changes: (i64, i64, u64),
    /// The size of the index at that time.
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

    fn on_notice(&mut self, notice: Notice, dropper: &Dropper) {
        if notice.get::<Outcome>().is_some() {
            return self.tree.push(notice);
        }
        let Some(Compacted { before, revision, is_replay }) = notice.get() else { return };
        if let Some(surplus) = self.changes.keep(before.history()) {
            dropper.drop_in_background(surplus.into_garbage());
        }
        // Like etcd, it does not know the hashes of compactions from before its start.
        if !is_replay {
            tracing::info!("compact-revision" = revision, "finished scheduled compaction");
            self.compaction_hashes.begin(before.clone(), *revision);
        }
        dropper.drop_in_background(notice);
    }

    fn after_batch(&mut self, replica: &Replica, dropper: &Dropper) {
        let values = replica.value_status();
        self.publish_changes(replica.store(), values.version, dropper);
        self.tree.publish(replica.store().tree());
        self.log_storage(replica.store(), values);
        let lost = if replica.is_repair_overdue() { values.damaged } else { 0 };
        self.lost_values.send_if_modified(|count| std::mem::replace(count, lost) != lost);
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
        tree: TreeFeed,
        users: watch::Sender<Users>,
        lost_values: watch::Sender<usize>,
        compaction_hashes: Arc<CompactionHashes>,
        pool: Arc<BlockingPool>,
    ) -> Publisher {
        Publisher {
            state,
            changes,
            tree,
            users,
            lost_values,
            compaction_hashes,
            pool,
            last_quota: QuotaUse::Low,
            is_over_budget: false,
            last_values: ValueStatus::default(),
            last_changes: (0, 0, 0),
            last_bytes: 0,
        }
    }

    /// Passes the latest changes to the watches.
    fn publish_changes(&mut self, store: &Store, version: u64, dropper: &Dropper) {
        let latest = (store.revision(), store.compact_revision(), version);
        let last = std::mem::replace(&mut self.last_changes, latest);
        if last == latest {
            return;
        }
        let before_bytes = std::mem::replace(&mut self.last_bytes, store.index_bytes());
        self.pool.on_dropped(before_bytes.saturating_sub(self.last_bytes));
        let before = self.changes.publish(store.changes());
        // Freeing what a compaction has dropped, values that were saved, or the history of a
        // replaced state takes a while.
        if (last.1, last.2) != (latest.1, latest.2) {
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

    fn log_storage(&mut self, store: &Store, values: ValueStatus) {
        let last = std::mem::replace(&mut self.last_values, values);
        if last.damaged == 0 && values.damaged > 0 {
            tracing::warn!(
                values = values.damaged,
                "values are damaged or missing; requesting them from the other members"
            );
        } else if last.damaged > 0 && values.damaged == 0 {
            tracing::info!(repaired = values.repaired, "no damaged values are left");
        }
        let limit_bytes = store.index_limit_bytes().unwrap_or(u64::MAX);
        // Not again for each little change around the limit.
        let is_over = store.index_bytes()
            > limit_bytes - if self.is_over_budget { limit_bytes / 16 } else { 0 };
        if !std::mem::replace(&mut self.is_over_budget, is_over) && is_over {
            tracing::warn!(
                limit_bytes,
                "the index has reached its memory limit; refusing puts. Compact, delete keys, or raise --memory-budget-bytes"
            );
        }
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
                tracing::warn!(
                    percent,
                    "quota exceeded; raised the NOSPACE alarm and refusing puts"
                );
            }
        }
    }
}
