//! The slot in which the event loop leaves changes for the watch dispatcher.
//!
//! The event loop never waits for the dispatcher, so the dispatcher may find the changes of many
//! batches at once. The latest [`Changes`] include them all, except for revisions that were
//! compacted in the meantime. The slot therefore also retains the changes from before each
//! compaction, until the dispatcher has taken them.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use tenure_store::watch::Changes;
use tokio::sync::watch;

/// Maximum number of compactions by which the watch dispatcher may lag behind the store. The
/// history from before each such compaction is retained for the dispatcher. Beyond this number, the
/// oldest is dropped, and the watches that need it end with a compaction error.
const MAX_COMPACTIONS: usize = 256;

/// The sending end of the shared slot in which the event loop leaves the store's latest changes for
/// the watch dispatcher.
pub(crate) struct ChangesSlot {
    published: watch::Sender<Mutex<Published>>,
    is_watched: Arc<AtomicBool>,
}

struct Published {
    /// The store's changes as of just before each compaction, oldest first. They are kept until the
    /// watch dispatcher takes them, so that watches do not miss the compacted events.
    compacted: VecDeque<Changes>,
    latest: Changes,
}

impl ChangesSlot {
    /// Creates the event loop's sending end and the watch dispatcher's receiving end. `first` is
    /// the initial content, which the dispatcher already has.
    pub(super) fn new(first: Changes) -> (ChangesSlot, PublishedChanges) {
        let published = Published { compacted: VecDeque::new(), latest: first };
        let (sender, receiver) = watch::channel(Mutex::new(published));
        let is_watched = Arc::new(AtomicBool::new(false));
        let theirs = PublishedChanges { published: receiver, is_watched: is_watched.clone() };
        (ChangesSlot { published: sender, is_watched }, theirs)
    }

    /// Retains `before`, the store's event history from just before a compaction, so that watches
    /// do not miss the compacted events. The watch dispatcher takes it together with the next
    /// published changes.
    ///
    /// If too many histories are retained, returns the oldest, so that the caller can free it in
    /// the background.
    pub(crate) fn keep(&self, before: Changes) -> Option<Changes> {
        let mut surplus = None;
        self.published.send_if_modified(|published| {
            let compacted =
                &mut published.get_mut().expect("nobody panics with the lock").compacted;
            compacted.push_back(before);
            surplus = if compacted.len() > MAX_COMPACTIONS { compacted.pop_front() } else { None };
            false
        });
        surplus
    }

    /// Publishes the store's latest changes to the watch dispatcher. Returns the changes that they
    /// replace, so that the caller can free those in the background.
    pub(crate) fn publish(&self, latest: Changes) -> Changes {
        let mut latest = latest;
        self.published.send_if_modified(|published| {
            let changes = &mut published.get_mut().expect("nobody panics with the lock").latest;
            std::mem::swap(changes, &mut latest);
            // Without any watches, wake the dispatcher only so that it releases compacted history
            // and old files.
            self.is_watched.load(Ordering::Acquire)
                || changes.compact_revision() > latest.compact_revision()
                || !changes.has_same_files(&latest)
        });
        latest
    }
}

/// The receiving end of the shared slot in which the event loop leaves the store's latest changes
/// for the watch dispatcher.
pub(super) struct PublishedChanges {
    published: watch::Receiver<Mutex<Published>>,
    is_watched: Arc<AtomicBool>,
}

impl PublishedChanges {
    /// Waits until changes are published, without taking them. Returns false if the event loop has
    /// ended.
    pub(super) async fn wait(&mut self) -> bool {
        let changed = self.published.changed().await;
        if changed.is_ok() {
            self.published.mark_changed();
        }
        changed.is_ok()
    }

    /// Whether the dispatcher has been signalled about changes that it has not taken yet.
    pub(super) fn has_more(&self) -> bool {
        self.published.has_changed().unwrap_or(false)
    }

    /// Takes the published changes, oldest first: the history from before each compaction, followed
    /// by the latest changes.
    pub(super) fn take(&mut self) -> VecDeque<Changes> {
        let published = self.published.borrow_and_update();
        let mut published = published.lock().expect("nobody panics with the lock");
        let Published { compacted, latest } = &mut *published;
        // History that the event loop has retained since its last publish is newer than `latest`,
        // so leave it for the next call.
        let known = compacted.partition_point(|before| before.revision() <= latest.revision());
        compacted.drain(..known).chain([latest.clone()]).collect()
    }

    /// Sets whether any watch stream is open, in which case every publish wakes the dispatcher.
    pub(super) fn set_watched(&self, is_watched: bool) {
        self.is_watched.store(is_watched, Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use tenure_store::{Command, PutRequest, Store};

    use super::*;

    fn apply(store: &mut Store, command: &Command) {
        let _ = store.apply(store.applied_index() + 1, command);
    }

    fn put(store: &mut Store) {
        let put = PutRequest { key: "k".into(), ..PutRequest::default() };
        apply(store, &Command::put(put));
    }

    fn revisions(changes: &mut PublishedChanges) -> Vec<(i64, i64)> {
        changes
            .take()
            .iter()
            .map(|changes| (changes.compact_revision(), changes.revision()))
            .collect()
    }

    #[test]
    fn dispatcher_misses_no_revision_across_compactions() {
        let mut store = Store::new();
        let (slot, mut changes) = ChangesSlot::new(store.changes());
        for _ in 0..2 {
            put(&mut store);
            put(&mut store);
            assert!(slot.keep(store.snapshot().history()).is_none());
            let compact = Command::compact(store.revision());
            apply(&mut store, &compact);
            slot.publish(store.changes());
        }
        assert!(changes.has_more());
        assert_eq!(revisions(&mut changes), [(-1, 3), (3, 5), (5, 5)]);
        assert!(!changes.has_more());
        assert_eq!(revisions(&mut changes), [(5, 5)]);
    }

    #[test]
    fn retained_history_is_delivered_only_with_the_next_publish() {
        let mut store = Store::new();
        let (slot, mut changes) = ChangesSlot::new(store.changes());
        put(&mut store);
        slot.publish(store.changes());
        put(&mut store);
        slot.keep(store.changes());
        let compact = Command::compact(store.revision());
        apply(&mut store, &compact);
        assert_eq!(revisions(&mut changes), [(-1, 2)]);
        slot.publish(store.changes());
        assert_eq!(revisions(&mut changes), [(-1, 3), (3, 3)]);
    }

    #[test]
    fn stalled_dispatcher_retains_a_bounded_number_of_histories() {
        let mut store = Store::new();
        let (slot, mut changes) = ChangesSlot::new(store.changes());
        let mut surplus = 0;
        for _ in 0..MAX_COMPACTIONS + 3 {
            put(&mut store);
            surplus += usize::from(slot.keep(store.changes()).is_some());
        }
        slot.publish(store.changes());
        assert_eq!((surplus, changes.take().len()), (3, MAX_COMPACTIONS + 1));
    }
}
