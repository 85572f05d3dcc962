//! Compaction: discarding what no read at or above a revision can see.

use super::bases::Bases;
use super::record::Record;
use super::state::Keys;
use crate::{Rejection, Revision};

impl Keys {
    /// Discards the versions of keys that no read at or above `revision` can see.
    ///
    /// This takes time proportional to the changes that it passes, and to the old puts that stay.
    /// It looks up only the tombstones that are dropped. The memory is freed with the last
    /// snapshot that uses it. So a caller can keep a snapshot during the compaction and drop it on
    /// another thread, where the memory is then freed.
    pub(crate) fn compact(&mut self, revision: i64) -> Result<(), Rejection> {
        if revision <= self.compact_revision {
            return Err(Rejection::Compacted);
        }
        if revision > self.revision {
            return Err(Rejection::FutureRevision);
        }
        let needed = self.predecessors_across(revision);
        let bases = self.forget_below(revision, needed);
        self.totals.set_bases(&bases);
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
        let records = self.history.iter_from(self.compact_revision);
        let oldest = records.take_while(|record| record.revision().main == self.compact_revision);
        let tombstones = oldest.filter(|record| record.is_tombstone());
        self.oldest_tombstones_hash =
            tombstones.fold(0, |sum, record| sum.wrapping_add(record.hash()));
    }

    /// Finds the versions of keys that were written before `revision` and superseded after it, and
    /// returns their revisions, sorted. Reads at `revision` still see these versions after a
    /// compaction.
    ///
    /// Also subtracts these versions, and the older ones superseded exactly at `revision`, from the
    /// table's size totals. The surviving versions are subtracted too, because `compact` then adds
    /// all of them with `set_bases`, and they would otherwise count twice.
    fn predecessors_across(&mut self, revision: i64) -> Vec<Revision> {
        let mut needed = Vec::new();
        for record in self.history.linking_across(revision) {
            let previous = record.previous().expect("the record has a link");
            self.totals.forget_predecessor(record, self.compact_revision);
            if record.revision().main > revision {
                needed.push(previous.revision);
            }
        }
        needed.sort_unstable();
        needed
    }

    /// For a compaction at `revision`, subtracts the older changes from the table's size and hash
    /// totals, and removes their tombstones from the tree of deleted keys. Returns the superseded
    /// puts whose revisions are in `needed`: reads at `revision` still see them, so the caller adds
    /// them to the totals again.
    fn forget_below(&mut self, revision: i64, needed: Vec<Revision>) -> Bases {
        let mut needed = needed.into_iter().peekable();
        let mut bases = Vec::new();
        let mut keep_if_needed = |record: &Record| {
            // A tombstone dropped by an earlier compaction is not needed, and neither is one that
            // is dropped now.
            while needed.next_if(|needed| *needed < record.revision()).is_some() {}
            if needed.next_if_eq(&record.revision()).is_some() && !record.is_tombstone() {
                bases.push((record.revision(), record.clone()));
            }
        };
        for base in self.bases.values() {
            keep_if_needed(base);
        }
        for record in self.history.iter_from(self.compact_revision) {
            if record.revision().main >= revision {
                break;
            }
            keep_if_needed(record);
            self.totals.forget(record);
            self.totals.forget_predecessor(record, self.compact_revision);
            if record.is_tombstone() {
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
        Bases::from_sorted(bases)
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
