//! The listing of one timeline's objects, and the retention policy that decides which of them have
//! expired. This module does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use crate::names::{BaseId, BaseName, Directory, Lifetime, LogName, Name, Object, ReplayRecord};

/// The grace period after which the data objects of a snapshot are deleted if its manifest (the
/// metadata object that is uploaded last) is missing. Until then, another leader's upload of the
/// manifest may still complete. Measured in milliseconds of the backup's running time
/// (`Lifetime::uptime_ms`).
const ORPHAN_GRACE_MS: u64 = 24 * 3_600_000;

/// The objects that a listing of the bucket has found in the directory of one timeline (one history
/// of the cluster).
#[derive(Clone, Debug)]
pub(crate) struct Listing {
    pub(crate) directory: Directory,
    /// The size of each object, in bytes.
    pub(crate) objects: BTreeMap<Object, u64>,
}

impl Listing {
    /// Groups the names and sizes of a bucket's objects into one `Listing` per directory.
    /// Unrecognized names are ignored.
    pub(crate) fn group(listed: impl IntoIterator<Item = (String, u64)>) -> Vec<Listing> {
        let mut directories = BTreeMap::<Directory, BTreeMap<Object, u64>>::new();
        for (name, bytes) in listed {
            if let Some(Name(directory, object)) = Name::parse(&name) {
                directories.entry(directory).or_default().entry(object).or_insert(bytes);
            }
        }
        directories.into_iter().map(|(directory, objects)| Listing { directory, objects }).collect()
    }

    /// The names of the listed objects that hold Raft log entries, ordered by their last index.
    pub(crate) fn log(&self) -> impl DoubleEndedIterator<Item = &LogName> {
        self.objects
            .keys()
            .filter_map(|object| if let Object::Log(log) = object { Some(log) } else { None })
    }

    /// The complete snapshots, whose manifest and data objects are all listed, oldest first.
    pub(crate) fn bases(&self) -> impl DoubleEndedIterator<Item = &BaseName> {
        self.manifests().filter(|base| self.base_bytes(base).is_some())
    }

    fn manifests(&self) -> impl DoubleEndedIterator<Item = &BaseName> {
        self.objects
            .keys()
            .filter_map(|it| if let Object::Base(base) = it { Some(base) } else { None })
    }

    /// The total size in bytes of the objects that hold a snapshot's data, or `None` if one of them
    /// is missing.
    pub(crate) fn base_bytes(&self, base: &BaseName) -> Option<u64> {
        (0..base.parts).map(|number| self.objects.get(&base.part(number))).sum()
    }

    pub(crate) fn log_bytes<'a>(&self, log: impl Iterator<Item = &'a LogName>) -> u64 {
        log.map(|&log| self.objects[&Object::Log(log)]).sum()
    }

    /// The last Raft index that the listed objects cover, and the hash of the log up to that index.
    /// `None` if there is neither a log object nor a complete snapshot.
    pub(crate) fn end(&self) -> Option<(u64, u64)> {
        let log = self.log().next_back().map(|log| (log.last, log.log_hash));
        self.bases().map(|base| (base.index, base.log_hash)).chain(log).max()
    }

    pub(crate) fn last_replay(&self) -> Option<ReplayRecord> {
        if let Object::Replay(record) = self.objects.keys().next_back()? {
            Some(*record)
        } else {
            None
        }
    }

    /// Returns the objects that are not needed to restore any state in the retention window, in the
    /// order in which they can be deleted. `abandoned` is a base snapshot whose upload failed, so
    /// that it will never get a manifest.
    ///
    /// The last two base snapshots before the window are kept: the newer one to restore the start
    /// of the window, and the older one because a running restore may still be reading it.
    pub(crate) fn expired(&self, now: Lifetime, abandoned: Option<BaseId>) -> Vec<Object> {
        let needed = self.log().filter(|log| !log.lifetime.is_over(now)).map(|log| log.after).min();
        let is_old = |base: &&BaseName| {
            base.lifetime.is_over(now) && needed.is_none_or(|it| base.index <= it)
        };
        let old_count = self.bases().take_while(is_old).count();
        let first_kept = self.bases().skip(old_count.saturating_sub(2)).map(BaseName::id).min();
        // Delete no log objects until a base has left the window: an earlier base, which needs
        // them, may merely be missing from the listing.
        let oldest = first_kept.filter(|_| old_count > 0).unwrap_or_default();

        // A manifest proves that all its parts were uploaded, even if the listing lacks some.
        let finished: BTreeSet<BaseId> = self.manifests().map(BaseName::id).collect();
        let is_unused = |base: BaseId| {
            let is_orphan =
                !finished.contains(&base) && base.uptime_ms + ORPHAN_GRACE_MS <= now.uptime_ms;
            base < oldest || is_orphan || Some(base) == abandoned
        };
        let is_expired = |object: &Object| match *object {
            Object::Base(base) => is_unused(base.id()),
            Object::Part { base, .. } => is_unused(base),
            Object::Log(log) => {
                (log.last, log.lifetime.uptime_ms) < (oldest.index, oldest.uptime_ms)
            }
            Object::Replay(record) => Some(record) != self.last_replay(),
        };
        let mut expired: Vec<Object> = self.objects.keys().copied().filter(is_expired).collect();
        // Delete the oldest first, because a bucket may lock each object for some time after its
        // upload. The sort is stable, so a manifest stays before its parts.
        expired.sort_by_key(|object| match object {
            Object::Base(base) => (base.index, base.lifetime.uptime_ms),
            Object::Part { base, .. } => (base.index, base.uptime_ms),
            Object::Log(log) => (log.last, log.lifetime.uptime_ms),
            Object::Replay(_) => (u64::MAX, 0),
        });
        expired
    }
}
