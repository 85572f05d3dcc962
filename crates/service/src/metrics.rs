//! What the service counts. A front end exports it under its own names.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use tenure_store::watch::Watches;

/// The metrics of the service. Clones share their values.
#[derive(Clone, Default)]
pub struct Metrics {
    /// The watches.
    pub watches: WatchGauges,
    /// Lease renewals that have succeeded.
    pub renewals: Counter,
    /// Ranges that did not go through the log.
    pub local_ranges: Counter,
}

/// What the watch dispatcher has last reported.
#[derive(Clone, Default)]
pub struct WatchGauges {
    /// All watches.
    pub watches: Gauge,
    /// Their streams.
    pub streams: Gauge,
    /// Watches that read from the history.
    pub cursors: Gauge,
    /// The size of the queued events.
    pub queued_bytes: Gauge,
}

impl WatchGauges {
    /// Sets those that cost nothing.
    pub(crate) fn set(&self, watches: &Watches) {
        self.watches.set(watches.len() as i64);
        self.streams.set(watches.streams() as i64);
        self.queued_bytes.set(watches.queued_bytes() as i64);
    }

    /// Sets the one that costs a look at every stream.
    pub(crate) fn count_cursors(&self, watches: &Watches) {
        self.cursors.set(watches.cursors() as i64);
    }
}
