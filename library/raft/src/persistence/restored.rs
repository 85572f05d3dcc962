//! The state that a server reads back from its disk.

use crate::{Configuration, Entry, EntryId, HardState, Index, Snapshot};

/// The persistent state that a server loads at startup.
///
/// Each server of a new cluster starts from [`Restored::bootstrap`]. The default value stands for
/// an empty disk: a server that joins a cluster starts from it, and knows no members until a leader
/// sends it the log.
#[derive(Clone, PartialEq, Eq, Hash, Default, Debug)]
pub struct Restored {
    /// The persisted term and vote.
    pub hard_state: HardState,
    /// The metadata of the newest snapshot, whose state the caller has loaded.
    pub snapshot: Snapshot,
    /// The entry that precedes the first entry of the durable log. It must not be after the
    /// snapshot's last entry.
    pub log_start: EntryId,
    /// The terms of the oldest log entries, which the caller has left on disk instead of loading
    /// them into `entries`: for each term, the id of its first entry. These entries must not extend
    /// beyond the snapshot's last entry. They are read from disk if a follower needs them.
    pub unread: Vec<EntryId>,
    /// The entries of the durable log. The oldest ones, up to the snapshot's last entry at most,
    /// may be left out and summarized in `unread` instead.
    pub entries: Vec<Entry>,
    /// An index of the durable log that is known to be committed, or 0. Raft does not need it
    /// (paper figure 2). With it, the entries up to it are applied at once, and never truncated.
    pub commit_index: Index,
}

impl Restored {
    /// Creates the initial state for a server of a new cluster: an empty log, and the cluster's
    /// first configuration.
    ///
    /// All servers must be given the same configuration. Bootstrap each server only once: a server
    /// that has lost its disk could vote twice in a term. Such a server must be removed, and must
    /// join again under a new id.
    ///
    /// # Panics
    /// If `configuration` does not pass [`Configuration::check`].
    pub fn bootstrap(configuration: Configuration) -> Restored {
        configuration.check().expect("the first configuration was checked");
        Restored {
            snapshot: Snapshot { configuration, ..Snapshot::default() },
            ..Restored::default()
        }
    }
}
