//! Reads that may be too long for the caller's thread.

use tenure_store::{Access, Budget, KeyValue, RangeRequest, Snapshot};

use crate::error::Error;
use crate::service::Service;

/// The limit for reads that are done and sent at once. A larger read is queued, runs on the
/// blocking pool, and is sent in chunks. The request's own limit does not help: all keys of a range
/// are counted.
pub const AT_ONCE: Budget = Budget { keys: 1024, bytes: 256 << 10 };

impl Service {
    /// The first key-value of a range, if the caller may read it.
    pub async fn first(
        &self,
        state: &Snapshot,
        request: RangeRequest,
    ) -> Result<Option<KeyValue>, Error> {
        self.permit(state, Access::Range { key: &request.key, range_end: &request.range_end })?;
        if let Some(mut selection) = state.select_within(&request, AT_ONCE)? {
            return Ok(selection.pairs.next());
        }
        let permit = self.pool().read_permit().await?;
        let state = state.clone();
        let selection = self.pool().run(move || {
            let _permit = permit;
            let state = state;
            state.select(&request)
        });
        Ok(selection.await??.pairs.next())
    }
}
