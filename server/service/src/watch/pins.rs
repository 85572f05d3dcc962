//! Limits how long unsent watch events keep deleted value files open.
//!
//! An event refers to its value until the event is sent, and a watcher may stop reading at any
//! time. So events access the value files through a *pin*, a revocable reference to one set of
//! files. A pin is released some time after a file of its set was deleted, and a value is then read
//! from its current location. If the value has been compacted, the stream is reset, and the client
//! gets a compaction error when it resumes its watch.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, PoisonError, RwLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use tenure_store::watch::Changes;
use tenure_store::{Revision, ValueFile, ValueFiles, ValueRef};
use tokio::time::Instant;

use crate::admission::stall_timeout::MAX_STALL;
use crate::member::value_reader::RELEASED;

/// Limit on the total size of the deleted value files that unsent watch events keep open. Above
/// this size, the events lose access to those files after [`CHECK_INTERVAL`] instead of
/// [`MAX_STALL`].
const MAX_BYTES: u64 = 128 << 20;
/// Interval between checks for deleted value files that unsent watch events have kept open for too
/// long.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A revocable reference to a set of value files; `None` once it has been released.
#[derive(Debug)]
struct Pin(RwLock<Option<Arc<dyn ValueFiles>>>);

impl Pin {
    fn files(&self) -> Option<Arc<dyn ValueFiles>> {
        self.0.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn sizes(&self) -> BTreeMap<u64, u64> {
        self.files().map(|files| files.sizes()).unwrap_or_default()
    }
}

impl ValueFile for Pin {
    /// Returns 0 as a placeholder, because a `Pin` stands for a whole set of files. The id is not
    /// needed: a failed read is repeated on the member's current files, and that read identifies
    /// the damaged file.
    fn id(&self) -> u64 {
        0
    }

    fn read(&self, value: ValueRef) -> io::Result<Bytes> {
        self.files()
            .ok_or(RELEASED)?
            .locate(value.revision)
            .ok_or(io::ErrorKind::NotFound)?
            .read(value)
    }

    fn try_read(&self, value: ValueRef) -> Option<Bytes> {
        self.files()?.locate(value.revision)?.try_read(value)
    }
}

/// A set of value files that routes every read through one `Pin`, so that access to the files can
/// be revoked.
#[derive(Debug)]
struct Pinned(Arc<Pin>);

impl ValueFiles for Pinned {
    fn locate(&self, _: Revision) -> Option<Arc<dyn ValueFile>> {
        Some(self.0.clone())
    }

    fn sizes(&self) -> BTreeMap<u64, u64> {
        self.0.sizes()
    }
}

/// The revocable references (pins) through which watch events read value files. Revoking a pin
/// stops unsent events from keeping deleted files open.
#[derive(Default)]
pub(super) struct Pins {
    current: Option<Arc<Pinned>>,
    /// The revocable references to earlier sets of value files, which unsent events may still use.
    /// Each comes with the time at which its set was first seen to include a deleted file.
    old: Vec<(Weak<Pin>, Option<Instant>)>,
    check_at: Option<Instant>,
}

impl Pins {
    /// Returns `changes`, modified so that its events read value files through a reference that
    /// `release` can later revoke.
    pub(super) fn pin(&mut self, mut changes: Changes, now: Instant) -> Changes {
        let Some(files) = changes.values_mut().files() else { return changes };
        let is_old =
            |pinned: &mut Arc<Pinned>| !pinned.0.files().is_some_and(|it| Arc::ptr_eq(&it, &files));
        if let Some(old) = self.current.take_if(is_old) {
            self.old.push((Arc::downgrade(&old.0), None));
            self.check_at = Some(now);
        }
        let new = || Arc::new(Pinned(Arc::new(Pin(RwLock::new(Some(files))))));
        changes.values_mut().set_files(self.current.get_or_insert_with(new).clone());
        changes
    }

    /// The time at which [`Self::release`] should be called next, if any.
    pub(super) fn next_check(&self) -> Option<Instant> {
        self.check_at
    }

    /// If a check is due, revokes the references through which watch events have kept deleted value
    /// files open for too long. Returns the total size of the deleted files that remain open, or
    /// `None` if no check was due.
    pub(super) fn release(&mut self, now: Instant) -> Option<u64> {
        self.check_at.take_if(|at| *at <= now)?;
        let timeout = if self.deleted_bytes(now) > MAX_BYTES { CHECK_INTERVAL } else { MAX_STALL };
        self.old.retain(|(pin, since)| {
            let Some(pin) = pin.upgrade() else { return false };
            let is_over = since.is_some_and(|since| now >= since + timeout);
            if is_over {
                // Closing a deleted file takes a while, so drop the files after releasing the lock.
                let files = pin.0.write().unwrap_or_else(PoisonError::into_inner).take();
                drop(files);
            }
            !is_over
        });
        self.check_at = (!self.old.is_empty()).then(|| now + CHECK_INTERVAL);
        Some(self.deleted_bytes(now))
    }

    /// Returns the total size of the deleted value files that are still open: those in an earlier
    /// set of files (`old`) but not in the current set. Also records `now` for each earlier set
    /// that is first seen to include such a file.
    fn deleted_bytes(&mut self, now: Instant) -> u64 {
        let current = self.current.as_ref().map(|pinned| pinned.sizes()).unwrap_or_default();
        let mut deleted = BTreeMap::new();
        for (pin, since) in &mut self.old {
            let sizes = pin.upgrade().map(|pin| pin.sizes()).unwrap_or_default();
            for (id, bytes) in sizes.into_iter().filter(|(id, _)| !current.contains_key(id)) {
                since.get_or_insert(now);
                deleted.insert(id, bytes);
            }
        }
        deleted.values().sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A fake set of value files, given as ids and sizes, that contains no values.
    #[derive(Debug)]
    struct Files(Vec<(u64, u64)>);

    impl ValueFiles for Files {
        fn locate(&self, _: Revision) -> Option<Arc<dyn ValueFile>> {
            None
        }

        fn sizes(&self) -> BTreeMap<u64, u64> {
            self.0.iter().copied().collect()
        }
    }

    /// Calls `Pins::pin` on changes whose value files have these ids and sizes. Returns the
    /// changes, and a weak reference that shows whether the files are still open.
    fn pin(pins: &mut Pins, sizes: &[(u64, u64)], now: Instant) -> (Changes, Weak<Files>) {
        let mut changes = Changes::default();
        let files = Arc::new(Files(sizes.to_vec()));
        changes.values_mut().set_files(files.clone());
        (pins.pin(changes, now), Arc::downgrade(&files))
    }

    #[test]
    fn deleted_files_are_closed_after_the_stall_timeout_or_sooner_if_they_are_large() {
        for (bytes, timeout) in [(MAX_BYTES, MAX_STALL), (MAX_BYTES + 1, CHECK_INTERVAL)] {
            let mut pins = Pins::default();
            let start = Instant::now();
            let (_unsent, files) = pin(&mut pins, &[(1, bytes), (2, 5)], start);
            pin(&mut pins, &[(1, bytes), (2, 5), (3, 5)], start);
            assert_eq!(pins.release(start), Some(0));
            let deleted_at = start + 2 * MAX_STALL;
            pin(&mut pins, &[(2, 5)], deleted_at);
            assert_eq!(pins.release(deleted_at), Some(bytes), "nothing holds the third file");
            pins.release(deleted_at + timeout - CHECK_INTERVAL);
            assert!(files.upgrade().is_some());
            assert_eq!(pins.release(deleted_at + timeout), Some(0));
            assert!(files.upgrade().is_none() && pins.next_check().is_none());
        }
    }
}
