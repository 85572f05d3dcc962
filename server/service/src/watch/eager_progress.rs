//! Keeps sending progress notifications to a stream that has recently asked for one (ADR 64).
//!
//! For a consistent read, kube-apiserver waits until its cache has reached the current revision. If
//! another resource was written last, only a progress notification tells it so, and it requests one
//! at most every 100 ms. With eager notifications, its cache is current before the next read.

use std::collections::BTreeMap;

use tenure_store::watch::{StreamId, Watches};
use tokio::time::{Duration, Instant};

/// The time for which a stream gets eager notifications after its last progress request.
const SUBSCRIPTION_TIME: Duration = Duration::from_secs(1);
/// The minimum time between two rounds of notifications.
const MIN_INTERVAL: Duration = Duration::from_millis(5);
/// The same for each subscribed stream, which limits the rate of all notifications together.
const INTERVAL_PER_STREAM: Duration = Duration::from_micros(200);

/// The schedule of the eager progress notifications of all streams.
pub(super) struct EagerProgress {
    /// The subscribed streams, each with the end of its subscription.
    streams: BTreeMap<StreamId, Instant>,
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
        self.streams.insert(stream, Instant::now() + SUBSCRIPTION_TIME);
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
        self.streams.retain(|_, until| now < *until);
        for &stream in self.streams.keys() {
            watches.notify_progress_eagerly(stream);
        }
        self.revision = watches.revision();
        self.not_before = now + MIN_INTERVAL.max(INTERVAL_PER_STREAM * self.streams.len() as u32);
    }
}
