//! Shares the encoded response among identical large ranges that many clients request at once, as
//! the agents of a fleet do when they start or reconnect.
//!
//! The result of a request at one revision never changes. So when a request arrives for the second
//! time, its response is encoded in full, and later requests reuse those bytes. A range that is
//! requested only once is not affected: it is still encoded as fast as its client reads it.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use tenure_store::RangeRequest;

use crate::grpc::chunked_body::SharedBody;

/// Maximum size of a Range response that is cached for identical requests. Together with
/// [`MAX_RANGES`], it bounds the memory of the cache.
pub(crate) const MAX_SHARED_BYTES: usize = 4 << 20;
const MAX_RANGES: usize = 4;
/// Maximum combined length of `key` and `range_end` in a Range request that is cached.
const MAX_KEY_BYTES: usize = 4 << 10;
/// The time for which a Range request and its response stay in the cache. Entries expire so that an
/// idle cache holds no memory.
const LIFETIME: Duration = Duration::from_secs(2);

/// A cache that lets identical large Range requests share one encoded response. It holds the most
/// recent such requests, each with the revision that it reads and a cell for its response.
#[derive(Clone, Default)]
pub(crate) struct SharedRanges(Arc<Mutex<VecDeque<(RangeRequest, SharedBody)>>>);

impl SharedRanges {
    /// Returns the shared cell for the encoded response to `request`, if an identical request has
    /// recently read the same revision. Otherwise remembers the request, and returns `None`.
    ///
    /// `revision` is the current revision of the state. The caller must have checked the client's
    /// permission, and that the requested revision is not compacted.
    pub(crate) fn find(&self, request: &RangeRequest, revision: i64) -> Option<SharedBody> {
        let revision = if request.revision > 0 { request.revision } else { revision };
        let wanted = RangeRequest { revision, ..request.clone() };
        let mut ranges = self.lock();
        if let Some((_, shared)) = ranges.iter().find(|(request, _)| *request == wanted) {
            return Some(shared.clone());
        }
        if wanted.key.len() + wanted.range_end.len() > MAX_KEY_BYTES {
            return None;
        }
        // The keys are copied: as slices they would keep the whole request message in memory.
        let [key, range_end] =
            [&wanted.key, &wanted.range_end].map(|key| Bytes::copy_from_slice(key));
        let this = self.clone();
        let shared = SharedBody::default();
        let expiring = Arc::downgrade(&shared);
        ranges.push_front((RangeRequest { key, range_end, ..wanted }, shared));
        ranges.truncate(MAX_RANGES);
        tokio::spawn(async move {
            tokio::time::sleep(LIFETIME).await;
            this.lock().retain(|(_, shared)| Arc::as_ptr(shared) != expiring.as_ptr());
        });
        None
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<(RangeRequest, SharedBody)>> {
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
