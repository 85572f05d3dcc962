//! Reads that may take too long to run on the caller's thread.

use tenure_store::{Access, Budget, KeyValue, RangeRequest, Snapshot};

use crate::error::Error;
use crate::service::Service;

/// The largest read that is executed on the request's own task and sent in one piece.
///
/// A larger read is queued, runs on the blocking pool, and is sent in chunks.
pub const MAX_INLINE_READ: Budget = Budget { keys: 1024, bytes: 256 << 10 };

impl Service {
    /// Returns the first key-value pair that `request` selects in `state`. A large range is read on
    /// the blocking pool.
    ///
    /// # Errors
    ///
    /// [`Error::Rejected`] if the caller may not read the range or the store rejects the request.
    pub async fn first(
        &self,
        state: &Snapshot,
        request: RangeRequest,
    ) -> Result<Option<KeyValue>, Error> {
        self.permit(state, Access::Range { key: &request.key, range_end: &request.range_end })?;
        if let Some(mut selection) = state.select_within(&request, MAX_INLINE_READ)? {
            return Ok(selection.pairs.next());
        }
        let permit = self.pool().read_permit(self.client_id()).await;
        let state = state.clone();
        let selection = self.pool().run_read(permit, move |_| {
            let state = state;
            state.select(&request)
        });
        Ok(selection.await??.pairs.next())
    }
}
