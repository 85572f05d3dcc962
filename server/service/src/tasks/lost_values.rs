//! Names the keys whose values no member has supplied, in the log and for the alarm.

use std::collections::BTreeSet;
use std::sync::Arc;

use tenure_kv::{KvReplica, Replica};
use tenure_store::{LostValue, Revision, Snapshot};
use tokio::sync::watch;

use crate::error::Error;
use crate::service::Service;

/// How many are named. A missing file may have held a hundred thousand.
const MAX_NAMED: usize = 100;

/// Looks up the keys whenever the number of lost values changes.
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
                "no member has supplied these values; raised the CORRUPT alarm. Put or delete their keys, and compact. If apply \
                 has stopped, see `tenure salvage`"
            );
        }
        for value in &lost {
            tracing::error!(current = value.is_current, "lost the value of {value}");
        }
        named.send_replace(lost.into());
    }
}

impl Service {
    /// The first of the values that this member cannot read and no other has supplied, as of their
    /// last change in number.
    pub fn lost_values(&self) -> Arc<[LostValue]> {
        self.shared.lost_values.borrow().clone()
    }

    /// A state for a backup: compacted as far as needed to leave out lost values that are only
    /// history. If keys still have lost values, returns those instead, since a backup must not lack
    /// keys without the operator's knowledge.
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
