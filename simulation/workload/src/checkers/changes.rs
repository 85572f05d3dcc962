//! Checks that each revision is one change, which is the same for all clients and is never altered.
//!
//! Together, the responses show which operation created which revision, and what it wrote to its
//! keys. The rules are:
//!
//! - No two operations share a revision.
//! - No operation has two revisions, which would mean that it was executed twice.
//! - No client sees a write that was rejected, or that has not been sent yet.
//! - A read of a key at a revision shows the key's newest known change up to that revision.
//!
//! The rules hold for serializable reads too (State Machine Safety, Raft paper §5.4.3, as visible
//! to clients).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Included};

use super::Violation;
use crate::history::{ClientResponse, KeyState, Operation, Outcome};

pub(super) const CHECKER: &str = "one-change-per-revision";

/// A key of the workload: the number of its group of three keys, and its index within that group.
type Key = (u32, u8);

#[derive(Default)]
struct Changes<'h> {
    by_id: BTreeMap<u64, &'h Operation>,
    /// The id of the operation that created each revision.
    writers: BTreeMap<i64, u64>,
    /// The revision that each operation created, by operation id.
    revisions: BTreeMap<u64, i64>,
    /// The observed state of each key, by key and modification revision.
    pairs: BTreeMap<(Key, i64), KeyState>,
    /// The revisions at which each key changed.
    changed: BTreeMap<Key, BTreeSet<i64>>,
}

pub(super) fn verdict_of(operations: &[Operation]) -> Result<(), Violation> {
    let mut changes = Changes {
        by_id: operations.iter().map(|operation| (operation.id, operation)).collect(),
        ..Changes::default()
    };
    let mut learn = || -> Result<(), String> {
        for operation in operations {
            changes.learn(operation).map_err(|why| format!("{why}: {operation}"))?;
        }
        for operation in operations {
            changes.check_views(operation).map_err(|why| format!("{why}: {operation}"))?;
        }
        Ok(())
    };
    learn().map_err(|what| Violation::new(CHECKER, what))
}

impl<'h> Changes<'h> {
    /// Records the changes that an operation's response reveals. Fails if they contradict earlier
    /// responses.
    fn learn(&mut self, operation: &'h Operation) -> Result<(), String> {
        let Outcome::Completed { response, at_us } = &operation.outcome else { return Ok(()) };
        if response.wrote {
            self.learn_writer(response.revision, operation.id)?;
            for seen in &response.seen {
                // A range delete changes only the keys that exist.
                if operation.request.puts(seen.key) || seen.pair.is_some() {
                    self.changed
                        .entry((operation.group, seen.key))
                        .or_default()
                        .insert(response.revision);
                }
            }
        }
        for seen in &response.seen {
            let Some(pair) = seen.pair else { continue };
            self.learn_pair((operation.group, seen.key), pair, *at_us)?;
        }
        Ok(())
    }

    fn learn_writer(&mut self, revision: i64, id: u64) -> Result<(), String> {
        let known = *self.writers.entry(revision).or_insert(id);
        if known != id {
            return Err(format!("revision {revision} was made by op {known} and by op {id}"));
        }
        let known = *self.revisions.entry(id).or_insert(revision);
        if known != revision {
            return Err(format!("op {id} was done at revision {known} and at {revision}"));
        }
        Ok(())
    }

    fn learn_pair(&mut self, key: Key, pair: KeyState, at_us: u64) -> Result<(), String> {
        let KeyState { writer, create_revision, mod_revision, version } = pair;
        let Some(by) = self.by_id.get(&writer) else {
            return Err(format!("nobody of this group has written op {writer}"));
        };
        if by.group != key.0 || !by.request.puts(key.1) || by.called_us > at_us {
            return Err(format!("op {writer} did not write this key by then"));
        }
        if by.outcome == Outcome::Refused {
            return Err(format!("op {writer} was refused, and is seen"));
        }
        let is_first = create_revision == mod_revision;
        if version < 1 || create_revision > mod_revision || is_first != (version == 1) {
            return Err(format!("no pair can be {pair}"));
        }
        self.learn_writer(mod_revision, writer)?;
        self.changed.entry(key).or_default().insert(mod_revision);
        let known = *self.pairs.entry((key, mod_revision)).or_insert(pair);
        if known == pair { Ok(()) } else { Err(format!("once it was {known}, and once {pair}")) }
    }

    /// Checks that an operation's response shows, for each key, the newest known change up to the
    /// response's revision.
    fn check_views(&self, operation: &Operation) -> Result<(), String> {
        let Some(ClientResponse { revision, wrote, seen }) = operation.response() else {
            return Ok(());
        };
        // The response to a write shows the keys as they were before the write.
        let at = revision - i64::from(*wrote);
        for seen in seen {
            let Some(pair) = seen.pair else { continue };
            let shown = pair.mod_revision;
            if shown > at {
                return Err(format!("revision {at} shows what was written at {shown}"));
            }
            let changed = self.changed.get(&(operation.group, seen.key));
            let newer =
                changed.and_then(|changed| changed.range((Excluded(shown), Included(at))).next());
            if let Some(newer) = newer {
                let writer = self.writers.get(newer);
                return Err(format!(
                    "key {} at revision {at} shows {pair}, and was changed at {newer} by op \
                     {writer:?}",
                    seen.key
                ));
            }
        }
        Ok(())
    }
}
