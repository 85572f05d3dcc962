//! Watches: notifying clients of changes.
//!
//! [`Watches`] holds all watches of one member. It receives the [`Changes`] after entries are
//! applied, and finds the interested watches by their key intervals (each change is looked up once,
//! however many watches there are). It puts the responses into a bounded queue for each stream. If
//! there is no space, a watch becomes a *cursor*: it remembers only the revision at which it
//! continues, and reads the history when its stream has space again. So a slow reader costs only a
//! number. A revision with many changes is not looked up change by change: all watches share it.
//! The guarantees for each watch: events come in the order of their revisions, each once and
//! without gaps. All events of one revision are in one response. Every response names a revision up
//! to which all events have been sent, except the one that says that some were compacted. This
//! module does not know sockets, protobuf, when a stream has space, or which client may watch which
//! keys.

mod bounds;
mod changes;
mod event;
mod events;
mod intervals;
mod large;
mod matching;
mod stream;
#[cfg(test)]
mod tests;
mod watches;

use bytes::Bytes;

use crate::UserRejection;
use crate::tables::keys::record::Record;

pub use bounds::WatchBounds;
pub use changes::Changes;
pub use event::{EventRef, WatchEvent};
pub use events::Events;
pub use watches::Watches;

/// Identifies a stream of watches. The caller assigns the numbers.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct StreamId(pub u64);

/// A request to watch keys.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct WatchRequest {
    /// The key, or the first key of the range; empty means the first of all keys.
    pub key: Bytes,
    /// See [`RangeRequest::range_end`](crate::RangeRequest::range_end).
    pub range_end: Bytes,
    /// The first revision to report; 0 means only future changes.
    pub start_revision: i64,
    /// The id of the watch in its stream; 0 means any free one.
    pub watch_id: i64,
    /// Whether to report the current revision from time to time if there were no events.
    pub progress_notify: bool,
    /// Which events to omit.
    pub filter: WatchFilter,
    /// Include the replaced pair with each change.
    pub prev_kv: bool,
    /// Split large responses.
    pub fragment: bool,
}

/// Which changes a watch omits.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct WatchFilter {
    /// Omit puts.
    pub no_put: bool,
    /// Omit deletes.
    pub no_delete: bool,
}

impl WatchFilter {
    fn wants(self, record: &Record) -> bool {
        if record.is_tombstone() { !self.no_delete } else { !self.no_put }
    }
}

/// A response on a stream.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WatchResponse {
    /// With this response, all changes up to this revision have been sent to the watch (or to all
    /// watches of the stream). None in the response to a watch whose start was compacted, as in
    /// etcd.
    pub revision: Option<i64>,
    /// The watch; [`ALL_WATCHES`] if the response is not about a single one.
    pub watch_id: i64,
    /// The content.
    pub body: WatchBody,
}

/// The watch id of a response that is not about a single watch.
pub const ALL_WATCHES: i64 = -1;

/// The kinds of responses.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum WatchBody {
    /// The watch exists. This is its first response.
    Created,
    /// The watch could not be created.
    Refused(WatchRefusal),
    /// The client has canceled the watch. This is its last response.
    Canceled,
    /// Changes that the watch would have to report have been compacted. This is its last response.
    Compacted {
        /// The oldest revision that can still be watched from.
        compact_revision: i64,
    },
    /// Changes, of complete revisions.
    Events {
        /// In order.
        events: Events,
        /// Whether the next response continues with the same revision.
        is_fragment: bool,
    },
    /// There were no other events up to the response's revision.
    Progress,
}

/// Why a watch could not be created.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum WatchRefusal {
    /// Another watch of the stream has this id.
    #[error("the watch id is already in use")]
    DuplicateId,
    /// The range ends before it begins.
    #[error("the range is empty")]
    EmptyRange,
    /// The start revision is negative.
    #[error("the start revision is out of range")]
    NegativeStart,
    /// The client may not read the range.
    #[error("{0}")]
    Denied(UserRejection),
}
