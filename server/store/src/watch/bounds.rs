//! The limits of the watches' queues.

/// The limits of the queues.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WatchBounds {
    /// While this many bytes are queued for a stream, its watches continue as cursors.
    pub queue_bytes: usize,
    /// Watches also continue as cursors while this many bytes are queued for all streams together…
    pub all_queues_bytes: usize,
    /// …except for a stream with less than this, so that stalled clients do not hold up those that
    /// read.
    pub own_queue_bytes: usize,
    /// The limit of a stream's queue in responses; or one for each watch, if there are more of
    /// them.
    pub queue_responses: usize,
    /// A response of this size is only extended to complete a revision.
    pub response_bytes: usize,
    /// If a watch allows fragments, each has at most this many bytes, or one event.
    pub fragment_bytes: usize,
    /// A pass over the history ends after this many changes, at the end of a revision.
    pub pass_records: usize,
    /// Cursors continue when the queue is empty, or after this many responses of other watches.
    pub pass_interval: usize,
    /// A revision with more changes than this is large: watches share it instead of having lists of
    /// its events.
    pub revision_changes: usize,
    /// So is one with further changes after this many pairs of a watch and a change.
    pub revision_pairs: usize,
}

impl Default for WatchBounds {
    /// A megabyte per stream, 64 for all, and etcd's limits of 128 responses and 2 MiB per
    /// fragment.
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
