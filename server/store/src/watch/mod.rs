//! Watches: notifying clients of changes.
//!
//! [`Watches`] holds all watches of one member. It receives the [`Changes`] after entries are
//! applied, and finds the interested watches by their key intervals (each change is looked up once,
//! however many watches there are). It puts the responses into a bounded queue for each stream. If
//! there is no space, a watch becomes a *cursor*: it remembers only the revision at which it
//! continues, and reads the history when its stream has space again. So a slow reader costs only a
//! number. A revision with many changes is not looked up change by change: all watches share it.
//!
//! Matching changes with the watches that are up to date is shared by all clients, so its work is
//! bounded: if it takes too long, the watches of popular keys become cursors too. The work for a
//! cursor is done only when the caller asks for its stream's responses, and can be charged to that
//! stream's client.
//!
//! The guarantees for each watch: events come in the order of their revisions, each once and
//! without gaps. All events of one revision are in one response, unless the watch allows fragments.
//! Every response names a revision up to which all events have been sent, except the response that
//! reports a compaction.
//!
//! This module does not know sockets, protobuf, when a stream has space, or which client may watch
//! which keys.

mod bounds;
mod changes;
mod event;
mod events;
mod history_index;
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

/// The id of a stream of watches, which the caller assigns.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct StreamId(pub u64);

/// A request to watch keys.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct WatchRequest {
    /// The key, or the first key of the range. An empty key stands for the lowest possible key.
    pub key: Bytes,
    /// The end of the range; see [`RangeRequest::range_end`](crate::RangeRequest::range_end).
    pub range_end: Bytes,
    /// The first revision to report; 0 means only future changes.
    pub start_revision: i64,
    /// The id of the watch in its stream; 0 lets the store choose a free id.
    pub watch_id: i64,
    /// Whether to report the current revision from time to time if there were no events.
    pub progress_notify: bool,
    /// The kinds of events to omit.
    pub filter: WatchFilter,
    /// Whether each event includes the previous key-value pair.
    pub prev_kv: bool,
    /// Whether a large response may be split into fragments.
    pub fragment: bool,
}

/// The kinds of changes that a watch omits.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct WatchFilter {
    /// Whether to omit puts.
    pub no_put: bool,
    /// Whether to omit deletes.
    pub no_delete: bool,
}

impl WatchFilter {
    fn wants(self, record: &Record) -> bool {
        if record.is_tombstone() { !self.no_delete } else { !self.no_put }
    }
}

/// A response on a watch stream.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WatchResponse {
    /// The revision up to which, with this response, all changes have been sent to the watch (or to
    /// all watches of the stream). `None` in a [`WatchBody::Compacted`] response, as in etcd.
    pub revision: Option<i64>,
    /// The id of the watch; [`ALL_WATCHES`] if the response is not about a single watch.
    pub watch_id: i64,
    /// The content of the response.
    pub body: WatchBody,
}

/// The watch id of a response that is not about a single watch.
pub const ALL_WATCHES: i64 = -1;

/// The content of a [`WatchResponse`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum WatchBody {
    /// The watch was created. This is its first response.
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
    /// The events of one or more complete revisions, or a fragment of them.
    Events {
        /// The events, in revision order.
        events: Events,
        /// Whether this is a fragment that the watch's next response continues.
        is_fragment: bool,
    },
    /// A progress notification: there are no unreported events up to the response's revision.
    Progress,
}

/// The reason why a watch could not be created.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum WatchRefusal {
    /// Another watch of the stream has this id.
    #[error("the watch id is already in use")]
    DuplicateId,
    /// The range's end is not greater than its key.
    #[error("the range is empty")]
    EmptyRange,
    /// The start revision is negative.
    #[error("the start revision is out of range")]
    NegativeStart,
    /// The client may not read the range.
    #[error("{0}")]
    Denied(UserRejection),
}
