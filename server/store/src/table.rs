//! The interface of all tables of the state.
//!
//! The tables are listed in [`crate::tables`]. How a table stores its data is private to its
//! directory: the state hash, checkpoints and invariants use this trait, one table after another.

use crate::checkpoint::error::CheckpointError;
use crate::checkpoint::part::{Header, Progress};
use crate::garbage::Garbage;
use crate::tables::znodes::Outcome;
use crate::wire::Reader;
use crate::{Cursor, Rejection};

/// The maximum number of keys that all comparisons of a writing transaction together may examine.
///
/// All members execute the comparisons in the apply loop, where they delay everything else
/// (`docs/internals/design/store.md`). A comparison ends with the first key for
/// which it does not hold. A comparison of values counts each [`crate::LARGE_VALUE_BYTES`] as
/// another key.
pub const MAX_COMPARED_KEYS: usize = 1 << 20;

/// One component of the replicated state, such as the keys, the leases or the users. A clone must
/// only increment a few reference counts, and later changes of the original do not affect it.
pub(crate) trait Table {
    /// The table's hash, which covers all data that members compare to detect divergence. Must be
    /// cheap, whatever the size of the table.
    fn hash(&self) -> u64;

    /// The approximate size of the table in memory, in bytes. It is the same on all members, and
    /// the sum over all tables is reported to clients as the size of the database.
    fn size_bytes(&self) -> u64;

    /// The approximate size of the table's items in a checkpoint part with the changes after
    /// `since`, in bytes.
    fn part_bytes(&self, since: Cursor) -> u64;

    /// The approximate size of the table's items in a full (not incremental) checkpoint, in bytes;
    /// an overestimate rather than an underestimate. Must take constant time if the table can be
    /// large.
    fn checkpoint_bytes(&self) -> u64;

    /// Returns an encoder of the table's items for a checkpoint part with the changes after
    /// `since`.
    fn items(&self, since: Cursor) -> Box<dyn Items>;

    /// The number of the table's items in a checkpoint part, if it is known without iterating over
    /// them.
    fn item_count(&self) -> Option<u64>;

    /// Prepares the table for restoring the next part of a checkpoint: drops the data that this
    /// part replaces or has compacted.
    fn begin_part(&mut self, header: &Header);

    /// Restores one of the table's items from a checkpoint. An incomplete item is an error
    /// ([`DecodeError::Truncated`](crate::DecodeError)) that changes nothing; the item is passed
    /// again when more of it has arrived.
    fn restore(
        &mut self,
        item: &mut Reader<'_>,
        progress: &mut Progress,
    ) -> Result<(), CheckpointError>;

    /// Finishes restoring a checkpoint part, after its last item.
    fn end_part(&mut self, _progress: &mut Progress) -> Result<(), CheckpointError> {
        Ok(())
    }

    /// Compares one item of a checkpoint that is being written with this table, from which it was
    /// encoded. Also makes the checks of [`Table::restore`].
    fn verify(&self, item: &mut Reader<'_>, progress: &mut Progress)
    -> Result<(), CheckpointError>;

    /// Panics with a message if an invariant of the table is violated. Recomputes the running
    /// totals, such as hashes and sizes, from scratch.
    fn check_invariants(&self);
}

/// An encoder that produces the items of a table for a checkpoint part, one at a time.
pub(crate) trait Items: Send + Sync {
    /// Appends the next item to `out`, if there is one; returns whether there was.
    fn put_next(&mut self, out: &mut Vec<u8>) -> bool;
}

/// The choice of which read responses are built while a command is applied: all, only small ones,
/// or none. The choice does not affect the command's changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Responses {
    /// All responses are built immediately.
    All,
    /// Small responses are built immediately; large reads are deferred.
    Small,
    /// No responses are built, because no client waits for them.
    None,
}

/// The context of applying one command: its parameters, and its results other than the response.
#[derive(Debug)]
pub(crate) struct Applying {
    pub(crate) responses: Responses,
    /// The cluster time of the entry, in microseconds: the timestamp that the leader gave it.
    pub(crate) time_us: u64,
    /// The number of bytes by which the state may grow within the quota and the memory budget;
    /// `None` if it already exceeds either.
    pub(crate) space_bytes: Option<u64>,
    /// The maximum number of keys that the comparisons of a transaction may examine.
    pub(crate) max_compared_keys: usize,
    /// The number of keys that the command has changed. The changes may span several revisions,
    /// because each lease that the command ends gets a revision of its own.
    pub(crate) changes: u32,
    pub(crate) operations: crate::OperationCounts,
    /// The work that the command has taken, even if it is then rejected or undone.
    pub(crate) work: crate::Work,
    /// If the command retries an exactly-once write, and so is not executed again: the store's
    /// revision after the first execution.
    pub(crate) done_at: Option<i64>,
    /// Set if the command is an exactly-once write whose result is final.
    pub(crate) execution: Option<crate::Execution>,
    /// The encoded result of a command with a new idempotency key, if that result is final.
    pub(crate) kept: Option<bytes::Bytes>,
    /// The memory that the command released, if freeing it takes long.
    pub(crate) garbage: Option<Garbage>,
    /// The outcome of a command on znodes.
    pub(crate) outcome: Option<Outcome>,
}

impl Applying {
    pub(crate) fn new(responses: Responses, time_us: u64) -> Self {
        Self {
            responses,
            time_us,
            space_bytes: Some(u64::MAX),
            max_compared_keys: MAX_COMPARED_KEYS,
            changes: 0,
            operations: crate::OperationCounts::default(),
            work: crate::Work::default(),
            done_at: None,
            execution: None,
            kept: None,
            garbage: None,
            outcome: None,
        }
    }

    /// Checks that the quota allows a command's puts. `copied_bytes` is the size of the existing
    /// values that puts with `ignore_value` copy.
    ///
    /// The last accepted write may exceed the quota by the size of its log entry, but never by
    /// more. A copied value is not in the log entry, and may be far larger than the entry, so it
    /// must fit within the quota.
    pub(crate) fn admit_puts(&self, copied_bytes: u64) -> Result<(), Rejection> {
        if self.space_bytes.is_some_and(|space| copied_bytes <= space) {
            Ok(())
        } else {
            Err(Rejection::NoSpace)
        }
    }

    /// Forgets the changes and operations of a command that was undone.
    pub(crate) fn on_undone(&mut self) {
        self.changes = 0;
        self.operations = crate::OperationCounts::default();
    }

    /// Adds `garbage` to the memory that the command released.
    pub(crate) fn discard(&mut self, garbage: Option<Garbage>) {
        if let Some(more) = garbage {
            self.garbage = Some(match self.garbage.take() {
                Some(before) => before.with(more),
                None => more,
            });
        }
    }
}
