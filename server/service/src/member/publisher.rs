//! Publishes the results of the event loop to other tasks: key changes to the watch dispatcher,
//! znode changes to the ZooKeeper front end, and users to authentication.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use tenure_kv::{Compacted, KvReplica, Notification, Replica, ValueStatus};
use tenure_runtime::unstable::{Dropper, Notice, Observer};
use tenure_store::{Store, Users};
use tokio::sync::{mpsc, watch};

use crate::admission::blocking_pool::BlockingPool;
use crate::admission::writes::{DelayReporter, WriteAdmission};
use crate::member::compaction_hashes::CompactionHashes;
use crate::member::key_space::KeySpace;
use crate::member::no_space_alarm::SpaceWarning;
use crate::member::published_state::PublishedState;
use crate::member::tree_feed::TreeFeed;
use crate::watch::ChangesSlot;

/// A hook that the event loop calls after each batch of work. It publishes the applied changes to
/// the service's other tasks, and logs warnings about storage.
pub(crate) struct Publisher {
    state: PublishedState,
    changes: ChangesSlot,
    tree: TreeFeed,
    endings: mpsc::UnboundedSender<Notice>,
    users: watch::Sender<Users>,
    /// Publishes the number of lost values: values that this member cannot read, and that no other
    /// member has supplied in time.
    lost_values: watch::Sender<usize>,
    compaction_hashes: Arc<CompactionHashes>,
    pool: Arc<BlockingPool>,
    delays: DelayReporter,
    writes: Arc<WriteAdmission>,
    has_long_acls: Arc<AtomicBool>,
    key_space: Arc<KeySpace>,
    warnings: mpsc::Sender<SpaceWarning>,
    /// The hash of the limits that `writes` has got last.
    last_limits: u64,
    /// The usage of the storage quota (low, high or exceeded) that was last logged.
    last_quota: QuotaUse,
    /// Whether a warning has been logged that the store's index (the data that must stay in memory)
    /// is over its limit. Cleared when the index shrinks well below the limit.
    is_over_budget: bool,
    /// The status of the value files after the previous batch, for logging changes.
    last_values: ValueStatus,
    /// The store's revision, its compact revision and the change counter of its value files, as
    /// last published to the watch dispatcher. Nothing is published while all three stay the same.
    last_changes: (i64, i64, u64),
    /// The size of the store's in-memory index, in bytes, when changes were last published to the
    /// watch dispatcher.
    index_bytes: Arc<AtomicU64>,
}

/// How full the storage quota is. Each change between these values is logged.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum QuotaUse {
    Low,
    High,
    Exceeded,
}

impl Observer for Publisher {
    fn before_batch(&mut self) {
        self.state.set(None);
    }

    fn on_notice(&mut self, notice: Notice, dropper: &Dropper) {
        let Compacted { before, revision, is_replay } = match notice.get() {
            Some(Notification::Znodes(_)) => return self.tree.push(notice),
            Some(Notification::Endings(_)) => return drop(self.endings.send(notice)),
            Some(Notification::Compacted(compacted)) => &**compacted,
            None => return,
        };
        if let Some(surplus) = self.changes.keep(before.history()) {
            dropper.drop_in_background(surplus.into_garbage());
        }
        // Like etcd, a member has no hashes for compactions from before its start.
        if !is_replay {
            tracing::info!("compact-revision" = revision, "finished scheduled compaction");
            self.compaction_hashes.begin(before.clone(), *revision);
        }
        dropper.drop_in_background(notice);
    }

    fn after_batch(&mut self, replica: &Replica, dropper: &Dropper) {
        self.delays.after_batch(replica);
        let values = replica.value_status();
        // Users come first, so that a watch gets no event after its permission was revoked.
        self.publish_users(replica.store().users());
        self.publish_changes(replica.store(), values.version, dropper);
        self.tree.publish(replica.store().tree());
        self.has_long_acls.store(replica.store().tree().has_long_acls(), Ordering::Relaxed);
        self.key_space.update(replica.store());
        self.log_storage(replica.store(), values);
        let lost = if replica.is_repair_overdue() { values.damaged } else { 0 };
        self.lost_values.send_if_modified(|count| std::mem::replace(count, lost) != lost);
        let quotas = replica.store().quotas();
        if std::mem::replace(&mut self.last_limits, quotas.limits_hash()) != quotas.limits_hash() {
            self.writes.set_quotas(quotas);
        }
        if let Some(percent) = replica.quota_percent() {
            self.publish_quota(percent);
        }
    }
}

/// Clears the snapshot that was published for serializable reads, so that a stopped member serves
/// no reads.
impl Drop for Publisher {
    fn drop(&mut self) {
        self.state.set(None);
    }
}

impl Publisher {
    #[expect(clippy::too_many_arguments, reason = "one for each subscriber")]
    pub(crate) fn new(
        state: PublishedState,
        changes: ChangesSlot,
        tree: TreeFeed,
        endings: mpsc::UnboundedSender<Notice>,
        users: watch::Sender<Users>,
        lost_values: watch::Sender<usize>,
        compaction_hashes: Arc<CompactionHashes>,
        pool: Arc<BlockingPool>,
        writes: Arc<WriteAdmission>,
        has_long_acls: Arc<AtomicBool>,
        key_space: Arc<KeySpace>,
        warnings: mpsc::Sender<SpaceWarning>,
        index_bytes: Arc<AtomicU64>,
    ) -> Publisher {
        Publisher {
            state,
            changes,
            tree,
            endings,
            users,
            lost_values,
            compaction_hashes,
            pool,
            delays: writes.delay_reporter(),
            writes,
            has_long_acls,
            key_space,
            warnings,
            last_limits: 0,
            last_quota: QuotaUse::Low,
            is_over_budget: false,
            last_values: ValueStatus::default(),
            last_changes: (0, 0, 0),
            index_bytes,
        }
    }

    /// Publishes the store's latest changes to the watch dispatcher, if anything has changed.
    fn publish_changes(&mut self, store: &Store, version: u64, dropper: &Dropper) {
        let latest = (store.revision(), store.compact_revision(), version);
        let last = std::mem::replace(&mut self.last_changes, latest);
        if last == latest {
            return;
        }
        let before_bytes = self.index_bytes.swap(store.index_bytes(), Ordering::Relaxed);
        self.pool.on_dropped(before_bytes.saturating_sub(store.index_bytes()));
        let before = self.changes.publish(store.changes());
        // The previous changes may be the last reference to compacted history, to values that were
        // moved to files, or to a replaced state. Freeing those takes a while.
        if (last.1, last.2) != (latest.1, latest.2) {
            dropper.drop_in_background(before.into_garbage());
        }
    }

    /// Publishes the users and roles to other tasks if they have changed.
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
        // Hysteresis, so that small changes around the limit do not repeat the warning.
        let is_over = store.index_bytes()
            > limit_bytes - if self.is_over_budget { limit_bytes / 16 } else { 0 };
        if !std::mem::replace(&mut self.is_over_budget, is_over) && is_over {
            let _ = self.warnings.try_send(SpaceWarning::IndexFull { limit_bytes });
        }
    }

    /// Logs a message when the usage of the storage quota becomes high, exceeds 100 %, or returns
    /// to normal, so that the operator is warned long before puts are rejected.
    fn publish_quota(&mut self, percent: u64) {
        let quota_use = match percent {
            0..=70 => QuotaUse::Low,
            // Hysteresis, so that small changes around the threshold do not repeat the warning.
            71..=80 if self.last_quota != QuotaUse::Exceeded => self.last_quota,
            71..=100 => QuotaUse::High,
            _ => QuotaUse::Exceeded,
        };
        if std::mem::replace(&mut self.last_quota, quota_use) == quota_use {
            return;
        }
        let _ = self.warnings.try_send(match quota_use {
            QuotaUse::Low => SpaceWarning::QuotaLow { percent },
            QuotaUse::High => SpaceWarning::QuotaHigh { percent },
            QuotaUse::Exceeded => SpaceWarning::QuotaExceeded { percent },
        });
    }
}
