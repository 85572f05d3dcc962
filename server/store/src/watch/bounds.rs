//! The limits of the watches' queues.

/// The limits on the queues and the work of watches.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WatchBounds {
    /// The limit on one stream's queue of responses, in bytes. Beyond it, the stream's watches stop
    /// queuing events, and catch up from the history later.
    pub queue_bytes: usize,
    /// The limit on the response queues of all streams together, in bytes. Beyond it, watches stop
    /// queuing events, and catch up from the history later.
    pub all_queues_bytes: usize,
    /// The queue size, in bytes, below which a stream is exempt from `all_queues_bytes`, so that
    /// stalled clients do not hold up clients that read.
    pub own_queue_bytes: usize,
    /// The limit on one stream's queue, in responses. A stream with more watches than this may
    /// queue one response per watch.
    pub queue_responses: usize,
    /// The target size of a response, in bytes. A response that has reached it takes further events
    /// only to complete its last revision.
    pub response_bytes: usize,
    /// The maximum size of a fragment, in bytes, for watches that allow fragments. A fragment has
    /// at least one event.
    pub fragment_bytes: usize,
    /// The number of changes that one pass over the MVCC history reads for watches that are behind.
    /// The pass then stops at the end of the current revision.
    pub pass_records: usize,
    /// The number of a stream's watches that one pass over the MVCC history serves. The watches
    /// that are behind take turns.
    pub pass_watches: usize,
    /// The number of (watch, change) matches after which one call of `Watches::on_applied` counts
    /// as overloaded. The watches of popular keys then fall behind, instead of delaying all others.
    /// A match that yields no event counts eight times, because no queue fills up to end those.
    pub round_pairs: usize,
    /// The number of watches of one change, or of one stream, that do not fall behind because of
    /// `round_pairs`.
    pub few_watches: usize,
    /// The lengths of the segments in which the history is indexed by key, in revisions, longest
    /// first. Each must be positive.
    pub segment_revisions: [i64; 4],
    /// The number of responses that a stream with a non-empty queue sends before it reads the MVCC
    /// history again for its watches that are behind.
    pub pass_interval: usize,
    /// The number of changes above which a revision counts as large. All watches share one copy of
    /// a large revision's changes, instead of each getting its own list of events.
    pub revision_changes: usize,
    /// The limit on the (watch, change) matches that are collected for one revision. When it is
    /// reached, all watches share one copy of the revision's changes, instead of each getting its
    /// own list of events.
    pub revision_pairs: usize,
}

impl Default for WatchBounds {
    /// Returns limits of 1 MiB per stream and 64 MiB for all streams, with etcd's limits of 128
    /// responses and 2 MiB per fragment.
    fn default() -> WatchBounds {
        WatchBounds {
            queue_bytes: 1 << 20,
            all_queues_bytes: 64 << 20,
            own_queue_bytes: 16 << 10,
            queue_responses: 128,
            response_bytes: 256 << 10,
            fragment_bytes: 2 << 20,
            pass_records: 10_000,
            pass_watches: 4 << 10,
            round_pairs: 128 << 10,
            few_watches: 8,
            segment_revisions: [32_768, 2_048, 128, 8],
            pass_interval: 64,
            revision_changes: 1024,
            revision_pairs: 64 << 10,
        }
    }
}
