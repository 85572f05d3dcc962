//! Where the event loop leaves changes for the thread of the watches.
//!
//! The event loop waits for nobody, so the thread may find the changes of many batches at once. The
//! latest [`Changes`] have them all, except for what was compacted meanwhile. So the slot also has
//! the changes from before each compaction, until the thread has taken them.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use tenure_store::watch::Changes;
use tokio::sync::watch;

/// How many compactions the thread may be behind. If there are more, watches end that need what the
/// first one removed.
const MAX_COMPACTIONS: usize = 256;

/// The event loop's side.
pub(crate) struct ChangesSlot {
    published: watch::Sender<Mutex<Published>>,
    is_watched: Arc<AtomicBool>,
}

struct Published {
    /// From before each compaction that the thread does not know yet, the oldest first.
    compacted: VecDeque<Changes>,
    latest: Changes,
}

impl ChangesSlot {
    /// Both sides. The thread knows the `first` changes.
    pub(super) fn new(first: Changes) -> (ChangesSlot, PublishedChanges) {
        let published = Published { compacted: VecDeque::new(), latest: first };
        let (sender, receiver) = watch::channel(Mutex::new(published));
        let is_watched = Arc::new(AtomicBool::new(false));
        let theirs = PublishedChanges { published: receiver, is_watched: is_watched.clone() };
        (ChangesSlot { published: sender, is_watched }, theirs)
    }

    /// Keeps the changes from before a compaction. They are taken together with the next ones that
    /// are published. Returns the oldest if there are too many: freeing them may take a while.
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

    /// Puts the latest changes into the slot, and returns the previous ones: freeing them may take
    /// a while.
    pub(crate) fn publish(&self, latest: Changes) -> Changes {
        let mut latest = latest;
        self.published.send_if_modified(|published| {
            let changes = &mut published.get_mut().expect("nobody panics with the lock").latest;
            std::mem::swap(changes, &mut latest);
            // If there are no watches, the thread is only woken to let go of what was compacted,
            // and of old files.
            self.is_watched.load(Ordering::Acquire)
                || changes.compact_revision() > latest.compact_revision()
                || !changes.has_same_files(&latest)
        });
        latest
    }
}

/// The side of the thread that has the watches.
pub(super) struct PublishedChanges {
    published: watch::Receiver<Mutex<Published>>,
    is_watched: Arc<AtomicBool>,
}

impl PublishedChanges {
    /// Waits until something is published, which then remains to be taken; false if the event loop
    /// has ended.
    pub(super) async fn wait(&mut self) -> bool {
        let changed = self.published.changed().await;
        if changed.is_ok() {
            self.published.mark_changed();
        }
        changed.is_ok()
    }

    /// Whether something was published since the last time.
    pub(super) fn has_more(&self) -> bool {
        self.published.has_changed().unwrap_or(false)
    }

    /// The changes since the last time: the latest come last, and before them those that have what
    /// was compacted.
    pub(super) fn take(&mut self) -> VecDeque<Changes> {
        let published = self.published.borrow_and_update();
        let mut published = published.lock().expect("nobody panics with the lock");
        let Published { compacted, latest } = &mut *published;
        // What the event loop has kept since it last published is newer than the latest changes
        // here, and comes with the next.
        let known = compacted.partition_point(|before| before.revision() <= latest.revision());
        compacted.drain(..known).chain([latest.clone()]).collect()
    }

    /// Whether there are watches, for which the thread is woken.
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
