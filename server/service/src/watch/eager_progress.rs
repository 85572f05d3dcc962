//! Keeps sending progress notifications to a stream that keeps asking for them
//! (`docs/internals/design/store.md`).
//!
//! For a consistent read, kube-apiserver waits until its cache has reached the current revision. If
//! another resource was written last, only a progress notification tells it so, and it requests one
//! at most every 100 ms. With eager notifications, its cache is current before the next read.

use std::collections::BTreeMap;

use tenure_store::watch::{StreamId, Watches};
use tokio::time::{Duration, Instant};

/// The time for which a stream gets eager notifications after its last progress request.
const SUBSCRIPTION_TIME: Duration = Duration::from_secs(1);
/// The number of progress requests in a row from which a stream gets eager notifications. A lone
/// request has not waited for the timer, and Kubernetes' tests expect no side effect from two.
const MIN_REQUESTS: u64 = 3;
/// The longest gap between requests in a row. A client does not ask while it is subscribed.
const MAX_GAP: Duration = Duration::from_secs(2);
/// The minimum time between two rounds of notifications.
const MIN_INTERVAL: Duration = Duration::from_millis(5);
/// The same for each subscribed stream, which limits the rate of all notifications together.
const INTERVAL_PER_STREAM: Duration = Duration::from_micros(200);

/// The recent progress requests of one stream.
struct Requests {
    count: u64,
    last: Instant,
}

/// The schedule of the eager progress notifications of all streams.
pub(super) struct EagerProgress {
    streams: BTreeMap<StreamId, Requests>,
    /// The revision of which all subscribed streams know.
    revision: i64,
    not_before: Instant,
}

impl EagerProgress {
    pub(super) fn new() -> EagerProgress {
        EagerProgress { streams: BTreeMap::new(), revision: 0, not_before: Instant::now() }
    }

    /// Records that `stream` has requested progress, at the watches' `revision`.
    pub(super) fn subscribe(&mut self, stream: StreamId, revision: i64) {
        if self.streams.is_empty() {
            self.revision = revision;
        }
        let now = Instant::now();
        let earlier = self.streams.get(&stream).filter(|it| now < it.last + MAX_GAP);
        let count = earlier.map_or(1, |it| it.count + 1);
        self.streams.insert(stream, Requests { count, last: now });
    }

    pub(super) fn unsubscribe(&mut self, stream: StreamId) {
        self.streams.remove(&stream);
    }

    /// The time of the next round; `None` if no stream needs to learn of `revision`.
    pub(super) fn next_deadline(&self, revision: i64) -> Option<Instant> {
        (revision > self.revision && !self.streams.is_empty()).then_some(self.not_before)
    }

    pub(super) fn notify_if_due(&mut self, now: Instant, watches: &mut Watches) {
        if self.next_deadline(watches.revision()).is_none_or(|at| now < at) {
            return;
        }
        self.streams.retain(|_, requests| now < requests.last + MAX_GAP);
        for (&stream, requests) in &self.streams {
            if requests.count >= MIN_REQUESTS && now < requests.last + SUBSCRIPTION_TIME {
                watches.notify_progress_eagerly(stream);
            }
        }
        self.revision = watches.revision();
        self.not_before = now + MIN_INTERVAL.max(INTERVAL_PER_STREAM * self.streams.len() as u32);
    }
}
