//! The limits of the watches' queues.

/// The limits on the queues and the work of watches.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WatchBounds {
    /// The limit on one stream's queue, in bytes. Beyond it, the stream's watches become cursors,
    /// which read the history later.
    pub queue_bytes: usize,
    /// The limit on the queues of all streams together, in bytes. Beyond it, watches become
    /// cursors.
    pub all_queues_bytes: usize,
    /// The queue size, in bytes, below which a stream is exempt from `all_queues_bytes`, so that
    /// stalled clients do not hold up clients that read.
    pub own_queue_bytes: usize,
    /// The limit on one stream's queue, in responses. A stream with more watches than this may
    /// queue one response per watch.
    pub queue_responses: usize,
    /// The target size of a response, in bytes. A larger response is extended only to complete a
    /// revision.
    pub response_bytes: usize,
    /// The maximum size of a fragment, in bytes, for watches that allow fragments. A fragment has
    /// at least one event.
    pub fragment_bytes: usize,
    /// The number of changes after which a cursor's pass over the history ends, at the end of a
    /// revision.
    pub pass_records: usize,
    /// The number of responses that a stream sends before its cursors get their next pass, even if
    /// its queue is not empty.
    pub pass_interval: usize,
    /// The number of changes above which a revision is large. Watches share a large revision
    /// instead of each having a list of its events.
    pub revision_changes: usize,
    /// The number of matches between a watch and a change after which a revision with further
    /// changes is large too.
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
            pass_interval: 64,
            revision_changes: 1024,
            revision_pairs: 64 << 10,
        }
    }
}
