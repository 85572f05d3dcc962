//! Compaction: discarding what no read at or above a revision can see.

use super::bases::Bases;
use super::history::Released;
use super::record::Record;
use super::state::Keys;
use crate::{Rejection, Revision};

impl Keys {
    /// Discards the versions of keys that no read at or above `revision` can see.
    ///
    /// This takes time proportional to the tombstones that are dropped, and to the old puts that
    /// stay. All other changes are accounted for by the summaries in the history. The memory is
    /// freed with the last snapshot that uses it. So a caller can keep a snapshot during the
    /// compaction and drop it on another thread, where the memory is then freed.
    pub(crate) fn compact(&mut self, revision: i64) -> Result<(), Rejection> {
        if revision <= self.compact_revision {
            return Err(Rejection::Compacted);
        }
        if revision > self.revision {
            return Err(Rejection::FutureRevision);
        }
        let (bases, bases_hash) = self.bases_at(revision);
        self.totals.subtract(self.released_by(revision));
        self.totals.bases_hash = bases_hash;
        self.drop_tombstones_below(revision);
        self.bases = bases;
        self.compact_revision = revision;
        self.history.drop_blocks_below(revision);
        self.compacted_tombstones.limit(self.live.len(), revision);
        self.hash_oldest_tombstones();
        Ok(())
    }

    /// Advances the latest revision to `revision` without changing a key, and compacts at that
    /// revision.
    pub(crate) fn skip_to(&mut self, revision: i64) {
        assert!(revision > self.revision, "revisions only rise");
        self.revision = revision;
        self.compact(revision).expect("it is the latest revision, and a new one");
    }

    pub(super) fn hash_oldest_tombstones(&mut self) {
        let oldest = self.history.iter_at(self.compact_revision);
        let tombstones = oldest.filter(|record| record.is_tombstone());
        self.oldest_tombstones_hash =
            tombstones.fold(0, |sum, record| sum.wrapping_add(record.hash()));
    }

    /// Returns the puts that were written before `revision` and superseded after it, and the sum of
    /// their hashes. Reads at `revision` still see these puts after a compaction.
    fn bases_at(&self, revision: i64) -> (Bases, u64) {
        let mut needed: Vec<_> = self.history.links_across(revision).collect();
        needed.sort_unstable();
        let mut bases = Vec::with_capacity(needed.len());
        let mut hash = 0_u64;
        let mut following: &[Record] = &[];
        for needed in needed {
            // If all keys change in turn, as heartbeats do, the needed records are consecutive.
            if following.first().is_none_or(|next| next.revision() != needed) {
                following = self.find_with_following(needed).unwrap_or_default();
            }
            let record = following.split_off_first();
            // A tombstone is not needed, and an earlier compaction may have dropped it.
            if let Some(put) = record.filter(|record| !record.is_tombstone()) {
                hash = hash.wrapping_add(put.hash());
                bases.push((needed, put.clone()));
            }
        }
        (Bases::from_sorted(bases), hash)
    }

    /// Returns the result of [`Self::find`], and possibly some of the records after it.
    fn find_with_following(&self, revision: Revision) -> Option<&[Record]> {
        if revision.main >= self.compact_revision {
            self.history.rest_of_block(revision)
        } else {
            self.bases.get(&revision).map(std::slice::from_ref)
        }
    }

    /// Returns what a compaction at `revision` releases.
    ///
    /// The changes at a compact revision stay, but the earlier puts that they have superseded go.
    /// So the records at the old and at the new compact revision count only in part.
    fn released_by(&self, revision: i64) -> Released {
        let links_back = |record: &&Record| {
            record.previous_main().is_some_and(|previous| previous < record.revision().main)
        };
        let mut released = self.history.released_below(revision);
        released.subtract(self.history.released_below(self.compact_revision));
        for record in self.history.iter_at(self.compact_revision).filter(links_back) {
            released.subtract(Released::of_predecessor(record));
        }
        for record in self.history.iter_at(revision).filter(links_back) {
            released.add(Released::of_predecessor(record));
        }
        released
    }

    /// Removes the tombstones below `revision` from the trees, and remembers them for checkpoints.
    fn drop_tombstones_below(&mut self, revision: i64) {
        for record in self.history.tombstones(self.compact_revision..revision) {
            self.compacted_tombstones.insert(record.revision(), record.key());
            self.compacted_tombstones.limit(self.live.len(), revision);
            let is_newest = |newest: &Record| newest.revision() == record.revision();
            if self.dead.get(record.key()).is_some_and(is_newest) {
                self.dead.remove(record.key());
            } else {
                self.earlier.remove(record);
            }
        }
    }

    /// Drops the current put of `key` while an incremental checkpoint is restored. Called when the
    /// checkpoint has a newer change of the key at or below the compact revision, so that no read
    /// can see the put any more.
    pub(crate) fn drop_compacted(&mut self, key: &[u8]) {
        let Some(old) = self.live.remove(key) else { return };
        self.detach(&old);
        assert!(
            old.revision().main < self.compact_revision,
            "history is kept from the compact revision on"
        );
        self.totals.remove_live(&old);
        self.totals.values.subtract(old.value_bytes());
    }
}
