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

/// A table of the state. A clone only costs a few counters, and later changes do not affect it.
pub(crate) trait Table {
    /// Covers everything that members compare. Costs a few instructions, whatever the size of the
    /// table.
    fn hash(&self) -> u64;

    /// The approximate size of the table in memory. The same on all members, and shown to clients
    /// as the size of the database.
    fn size_bytes(&self) -> u64;

    /// The approximate size of the table's items in a checkpoint part with the changes after
    /// `since`, in bytes.
    fn part_bytes(&self, since: Cursor) -> u64;

    /// The approximate size of the table's items in a checkpoint of one part, in bytes; an
    /// overestimate rather than an underestimate. Costs a few instructions if the table can be
    /// large.
    fn checkpoint_bytes(&self) -> u64;

    /// The table's items in a checkpoint part with the changes after `since`.
    fn items(&self, since: Cursor) -> Box<dyn Items>;

    /// The number of these items, if it is known without iterating over them.
    fn item_count(&self) -> Option<u64>;

    /// A part of a checkpoint is about to be applied to the table: drops what the part does not
    /// build on.
    fn begin_part(&mut self, header: &Header);

    /// Restores one item of a part. An incomplete item is an error
    /// ([`DecodeError::Truncated`](crate::DecodeError)) that changes nothing; the item is passed
    /// again when more of it has arrived.
    fn restore(
        &mut self,
        item: &mut Reader<'_>,
        progress: &mut Progress,
    ) -> Result<(), CheckpointError>;

    /// All items of a part were restored.
    fn end_part(&mut self, _progress: &mut Progress) -> Result<(), CheckpointError> {
        Ok(())
    }

    /// Compares one item with the table that it was written from, and makes the checks of
    /// [`Table::restore`].
    fn verify(&self, item: &mut Reader<'_>, progress: &mut Progress)
    -> Result<(), CheckpointError>;

    /// Panics with a message if an invariant of the table is violated. Computes every sum from
    /// scratch.
    fn check_invariants(&self);
}

/// The items of a table in a part of a checkpoint, one after another.
pub(crate) trait Items: Send + Sync {
    /// Appends the next item to `out`, if there is one; returns whether there was.
    fn put_next(&mut self, out: &mut Vec<u8>) -> bool;
}

/// Which answers to reads are created. The changes are the same.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Responses {
    /// All of them, immediately.
    All,
    /// Small ones; the others are deferred.
    Small,
    /// None: no client waits.
    None,
}

/// A command that is being applied: which responses are needed, and its results besides the
/// response.
#[derive(Debug)]
pub(crate) struct Applying {
    pub(crate) responses: Responses,
    /// The time of the entry, by the cluster's clock, in microseconds.
    pub(crate) time_us: u64,
    /// How many bytes the state may grow until it reaches its quota; none if it is beyond it.
    pub(crate) space_bytes: Option<u64>,
    /// How many keys the comparisons of a transaction may look at.
    pub(crate) max_compared_keys: usize,
    /// How many keys were changed. (Each lease that an entry ends has a revision of its own.)
    pub(crate) changes: u32,
    pub(crate) operations: crate::OperationCounts,
    /// The store's revision after the command, if that was executed before and is not executed
    /// again.
    pub(crate) done_at: Option<i64>,
    /// Memory that takes a while to be freed.
    pub(crate) garbage: Option<Garbage>,
    /// What a command on znodes has done.
    pub(crate) outcome: Option<Outcome>,
}

impl Applying {
    pub(crate) fn new(responses: Responses, time_us: u64) -> Self {
        Self {
            responses,
            time_us,
            space_bytes: Some(u64::MAX),
            max_compared_keys: crate::MAX_COMPARED_KEYS,
            changes: 0,
            operations: crate::OperationCounts::default(),
            done_at: None,
            garbage: None,
            outcome: None,
        }
    }

    /// Whether the quota allows puts that copy this many bytes from the state. The last write may
    /// cross the quota by what its entry contains, which raises the alarm; but never by more, since
    /// a copy takes ten bytes in the log.
    pub(crate) fn admit_puts(&self, copied_bytes: u64) -> Result<(), Rejection> {
        if self.space_bytes.is_some_and(|space| copied_bytes <= space) {
            Ok(())
        } else {
            Err(Rejection::NoSpace)
        }
    }

    /// Adds memory that takes a while to be freed.
    pub(crate) fn discard(&mut self, garbage: Option<Garbage>) {
        if let Some(more) = garbage {
            self.garbage = Some(match self.garbage.take() {
                Some(before) => before.with(more),
                None => more,
            });
        }
    }
}
