//! Finds the keys of lost values, for the log and the CORRUPT alarm. A value is lost if this member
//! cannot read it and no other member has supplied it.

use std::collections::BTreeSet;
use std::sync::Arc;

use tenure_kv::{KvReplica, Replica};
use tenure_store::{LostValue, Revision, Snapshot};
use tokio::sync::watch;

use crate::error::Error;
use crate::service::Service;

/// Maximum number of unreadable, unrepaired values that are reported with their keys. One missing
/// file may have held a hundred thousand values.
const MAX_NAMED: usize = 100;

/// Whenever `count` changes, finds the keys of the values that this member can neither read nor
/// repair, logs them, and publishes them to `named`.
pub(crate) async fn run(
    service: Service,
    mut count: watch::Receiver<usize>,
    named: watch::Sender<Arc<[LostValue]>>,
) {
    let inspect = |replica: &Replica| (replica.store().snapshot(), replica.lost_values());
    while count.changed().await.is_ok() {
        let Ok((state, revisions)) = service.member().inspect(inspect).await else { return };
        let Ok(mut lost) = service.find_lost(state, revisions).await else { continue };
        let values = lost.len();
        lost.sort_by_key(|value| !value.is_current);
        lost.truncate(MAX_NAMED);
        if values > 0 {
            tracing::error!(
                values,
                "no member has supplied these values; raised the CORRUPT alarm. Put or delete \
                 their keys, and compact. If apply has stopped, see `tenure salvage`"
            );
        }
        for value in &lost {
            tracing::error!(current = value.is_current, "lost the value of {value}");
        }
        named.send_replace(lost.into());
    }
}

impl Service {
    /// Returns up to 100 lost values: values that this member cannot read and that no other member
    /// has supplied.
    ///
    /// Current values of keys come first. The list is updated whenever the number of lost values
    /// changes.
    pub fn lost_values(&self) -> Arc<[LostValue]> {
        self.shared.lost_values.borrow().clone()
    }

    /// Prepares `state` for a backup. If old versions of keys have values that can be neither read
    /// nor repaired, the state is compacted as far as necessary to leave them out.
    ///
    /// If the current values of some keys are lost in this way, the inner result is an error that
    /// lists them, because a backup must not omit keys without the operator's knowledge.
    pub async fn without_lost_history(
        &self,
        state: Snapshot,
    ) -> Result<Result<Snapshot, Vec<LostValue>>, Error> {
        let revisions = self.member().inspect(Replica::lost_values).await?;
        let mut lost = self.find_lost(state.clone(), revisions).await?;
        if lost.is_empty() {
            return Ok(Ok(state));
        }
        if lost.iter().any(|value| value.is_current) {
            lost.retain(|value| value.is_current);
            return Ok(Err(lost));
        }
        let state = self.pool().run(move || state.without_values(&lost)).await?;
        tracing::warn!(
            "compact-revision" = state.compact_revision(),
            "values of earlier revisions are lost; the snapshot is compacted to leave them out"
        );
        Ok(Ok(state))
    }

    async fn find_lost(
        &self,
        state: Snapshot,
        revisions: BTreeSet<Revision>,
    ) -> Result<Vec<LostValue>, Error> {
        if revisions.is_empty() {
            return Ok(Vec::new());
        }
        Ok(self.pool().run(move || state.lost_values(&revisions)).await?)
    }
}
