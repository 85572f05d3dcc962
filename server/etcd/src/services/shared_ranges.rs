//! Large ranges that many clients ask for at once, as the agents of a fleet do when they start or
//! reconnect.
//!
//! The result of a request at one revision never changes. So the second client that sends the same
//! request encodes all of it, and the others share those bytes. A range that only one client reads
//! is not affected: it is still encoded as fast as it is read.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use tenure_store::RangeRequest;

/// The longest response that is shared. With [`MAX_RANGES`] it bounds the memory.
pub(crate) const MAX_SHARED_BYTES: usize = 4 << 20;
const MAX_RANGES: usize = 4;
/// A request with longer keys is not remembered.
const MAX_KEY_BYTES: usize = 4 << 10;
/// How long a request is remembered. A lone client must not leave memory behind.
const LIFETIME: Duration = Duration::from_secs(2);

/// A response without its header, once it is encoded; none if it cannot be shared.
pub(crate) type Shared = Arc<OnceLock<Option<Bytes>>>;

/// The latest large ranges, each with the revision that it has read.
#[derive(Clone, Default)]
pub(crate) struct SharedRanges(Arc<Mutex<VecDeque<(RangeRequest, Shared)>>>);

impl SharedRanges {
    /// The place for the response to a request on a state at `revision`, if another client has just
    /// sent the same one. The caller must have checked the permission for it, and that the state
    /// has not compacted what it reads.
    pub(crate) fn find(&self, request: &RangeRequest, revision: i64) -> Option<Shared> {
        let revision = if request.revision > 0 { request.revision } else { revision };
        let wanted = RangeRequest { revision, ..request.clone() };
        let mut ranges = self.lock();
        if let Some((_, shared)) = ranges.iter().find(|(request, _)| *request == wanted) {
            return Some(shared.clone());
        }
        if wanted.key.len() + wanted.range_end.len() > MAX_KEY_BYTES {
            return None;
        }
        // Copies: as parts of the message they would keep all of it in memory.
        let [key, range_end] =
            [&wanted.key, &wanted.range_end].map(|key| Bytes::copy_from_slice(key));
        let this = self.clone();
        let shared = Shared::default();
        let expiring = Arc::downgrade(&shared);
        ranges.push_front((RangeRequest { key, range_end, ..wanted }, shared));
        ranges.truncate(MAX_RANGES);
        tokio::spawn(async move {
            tokio::time::sleep(LIFETIME).await;
            this.lock().retain(|(_, shared)| Arc::as_ptr(shared) != expiring.as_ptr());
        });
        None
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<(RangeRequest, Shared)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn identical_ranges_at_one_revision_are_shared_until_they_expire() {
        let ranges = SharedRanges::default();
        let latest = RangeRequest { key: "a".into(), ..RangeRequest::default() };
        assert!(
            ranges.find(&latest, 7).is_none(),
            "the first client does not wait for the whole response"
        );
        let shared = ranges.find(&latest, 7).expect("it is the second");
        let fixed = RangeRequest { revision: 7, ..latest.clone() };
        assert!(ranges.find(&fixed, 9).is_some_and(|same| Arc::ptr_eq(&same, &shared)));
        assert!(ranges.find(&latest, 8).is_none());
        assert!(ranges.find(&RangeRequest { keys_only: true, ..fixed }, 7).is_none());
        tokio::time::sleep(2 * LIFETIME).await;
        assert!(ranges.lock().is_empty());
    }
}
