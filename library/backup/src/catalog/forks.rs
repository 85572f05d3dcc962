//! Sorts the objects of a timeline into branches.
//!
//! The name of each log object has the hash of the log before and after its entries, so the objects
//! form chains. A chain ends where a leader was deposed, a member stopped, or a gap begins. If
//! another chain has the same hash at that index, the two chains are duplicates. If the hashes
//! differ, two copies of the cluster have written to the timeline, which has therefore forked.
//! Buckets cannot prevent a fork, because they have no reliable conditional writes.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use super::{Branch, Range, contiguous_runs};
use crate::backup::ContinuousBackup;
use crate::error::ObjectError;
use crate::listing::Listing;
use crate::names::{BaseName, Directory, LogName};

/// A cache of the running hash of the Raft log, keyed by an uploaded log object and an index within
/// it. Computing such a hash requires downloading the object.
pub(crate) type HashCache = BTreeMap<(LogName, u64), u64>;

/// A position in the log: an index, and the hash of the log up to that index.
type State = (u64, u64);

/// A `Branch` (one linear history in a backup) under construction: the log objects and snapshots
/// that have been assigned to it so far.
#[derive(Default)]
struct Draft {
    states: BTreeSet<State>,
    log: Vec<LogName>,
    duplicates: Vec<LogName>,
    bases: Vec<BaseName>,
}

impl ContinuousBackup {
    /// Groups the objects of one backup directory into branches (linear histories of the Raft log).
    /// There are several branches only if two diverged copies of the cluster have written to the
    /// directory. Fails only if a request to the bucket fails.
    pub(crate) async fn branches(
        &self,
        listing: &Listing,
        cache: &mut HashCache,
    ) -> io::Result<Vec<Branch>> {
        let log: Vec<LogName> = listing.log().copied().collect();
        let mut ends: BTreeSet<State> = log.iter().map(|log| (log.last, log.log_hash)).collect();
        for log in log.iter().filter(|log| log.after < log.last) {
            ends.remove(&(log.after, log.hash_before));
        }
        let mut items: Vec<_> =
            listing.bases().map(|base| ((base.index, base.log_hash), Some(*base))).collect();
        items.extend(ends.into_iter().map(|end| (end, None)));
        items.sort_by_key(|&((index, _), _)| index);

        // Newest first, so that each item can be compared with the chains that reach beyond it.
        let mut drafts: Vec<Draft> = Vec::new();
        for (state, base) in items.into_iter().rev() {
            if let (Some(base), [only]) = (base, &mut drafts[..]) {
                // With only one branch, assume that the base belongs to it. This saves a download
                // for each base, and a replay checks the hash anyway.
                only.bases.push(base);
                continue;
            }
            let mut hashes = Vec::new();
            for draft in &drafts {
                hashes.push(self.hash_at(listing.directory, &draft.log, state.0, cache).await?);
            }
            // The item joins the branches that contain its state. If none does, it joins the
            // branches that have a gap at its index, or else starts a new branch.
            let wanted = hashes.contains(&Some(state.1)).then_some(state.1);
            if !hashes.contains(&wanted) {
                drafts.push(Draft::default());
                hashes.push(wanted);
            }
            for (draft, _) in drafts.iter_mut().zip(hashes).filter(|(_, hash)| *hash == wanted) {
                match base {
                    Some(base) => draft.bases.push(base),
                    None => draft.add_chain(&log, state, wanted.is_some()),
                }
            }
        }
        let has_forked = drafts.len() > 1;
        Ok(drafts.into_iter().map(|draft| draft.finish(listing, has_forked)).collect())
    }

    /// Returns the hash of the log up to `index`, or `None` if no readable object in `log` covers
    /// the index.
    pub(crate) async fn hash_at(
        &self,
        directory: Directory,
        log: &[LogName],
        index: u64,
        cache: &mut HashCache,
    ) -> io::Result<Option<u64>> {
        for &name in log {
            if index == name.last {
                return Ok(Some(name.log_hash));
            } else if index == name.after {
                return Ok(Some(name.hash_before));
            } else if !(name.after..name.last).contains(&index) {
                continue;
            } else if let Some(&hash) = cache.get(&(name, index)) {
                return Ok(Some(hash));
            }
            match self.get_log(directory, name).await {
                Ok(content) => {
                    let hash = content.hash_at(&name, index);
                    cache.insert((name, index), hash);
                    return Ok(Some(hash));
                }
                Err(ObjectError::Bucket(error)) => return Err(error),
                Err(_) => {}
            }
        }
        Ok(None)
    }
}

impl Draft {
    /// Adds to this branch the log objects that lead up to `end`, an index and a log hash, by
    /// following their hash chain backwards. `all` has the candidates, ordered by their last index.
    ///
    /// `is_known` says that the branch's log already includes `end`. In that case, an object that
    /// adds no new entries is recorded as a duplicate.
    fn add_chain(&mut self, all: &[LogName], end: State, is_known: bool) {
        let mut known = if is_known { self.log.clone() } else { Vec::new() };
        known.sort_unstable();
        let runs = contiguous_runs(&known);
        let is_duplicate = |log: &LogName| {
            runs.iter()
                .any(|(after, run)| *after <= log.after && log.last <= run[run.len() - 1].last)
        };
        let mut pending = vec![end];
        while let Some((index, hash)) = pending.pop() {
            if !self.states.insert((index, hash)) {
                continue;
            }
            let ending = all[all.partition_point(|log| log.last < index)..]
                .iter()
                .take_while(|log| log.last == index);
            for log in ending.filter(|log| log.log_hash == hash) {
                let added = if is_duplicate(log) { &mut self.duplicates } else { &mut self.log };
                added.push(*log);
                pending.push((log.after, log.hash_before));
            }
        }
    }

    fn finish(mut self, listing: &Listing, has_siblings: bool) -> Branch {
        self.bases.sort_unstable();
        self.log.sort_unstable();
        let mut all = [&self.log[..], &self.duplicates].concat();
        all.sort_unstable();
        Branch {
            ranges: Range::from_objects(listing, &self.bases, &all),
            last_replay: listing.last_replay(),
            has_siblings,
            directory: listing.directory,
            log: self.log,
        }
    }
}
