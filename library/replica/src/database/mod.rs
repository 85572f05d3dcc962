//! The bookkeeping for a state machine [with a database](StateMachine::HAS_DATABASE).
//!
//! ```text
//! log    ───────────┬───────────────────┬───────────────────┐
//!               checkpoint           database            last entry
//!                   └─ replayed without ┘└─ applied again ──┘
//!                      the machine
//! ```
//!
//! A checkpoint syncs the database, and stores its [`Stamp`] with the sessions and the cluster's
//! metadata. After a crash, the database is therefore at the checkpoint or ahead of it. The entries
//! in between are replayed for the metadata alone, and take their outputs from the receipts.

mod error;

use std::collections::BTreeMap;
use std::io;

use bytes::Bytes;
use tenure_raft::{Entry, Index};

pub use self::error::DatabaseError;
pub(crate) use self::error::failed;
use crate::machine::receipt::{ReceiptBody, Stamp};
use crate::machine::{Receipt, StateMachine};

/// The size of the sessions' outputs at which a transaction ends, because they share one receipt.
const MAX_OUTPUT_BYTES: usize = 1 << 20;
/// The index of an imported database. In a log, this entry never has a command.
pub(crate) const IMPORT_INDEX: Index = Index(1);

/// The replica's knowledge of a state machine's database. It keeps its default for other machines.
#[derive(Clone, Default, Debug)]
pub(crate) struct Database {
    /// The database's content, including the open transaction.
    pub(crate) stamp: Stamp,
    /// The database's content at the checkpoint that was last loaded.
    pub(crate) checkpointed: Stamp,
    /// The snapshot that may overwrite the database, according to the newest receipt.
    replacement: Option<Stamp>,
    /// The number of the newest receipt; 0 if there is none.
    last_number: u64,
    /// The number of the first receipt with outputs that no checkpoint has.
    oldest_needed: Option<u64>,
    /// The outputs of the stored entries that have not been replayed yet.
    recovered: BTreeMap<Index, Bytes>,
    transaction: Option<Transaction>,
}

#[derive(Clone, Default, Debug)]
struct Transaction {
    outputs: Vec<(Index, Bytes)>,
    output_bytes: usize,
}

impl Database {
    /// Reads the receipts, and refuses a database that has data without them.
    pub(crate) fn open<M: StateMachine>(&mut self, machine: &M) -> Result<(), DatabaseError> {
        self.read_receipts(machine)?;
        let is_new = M::HAS_DATABASE && self.last_number == 0;
        if is_new && !machine.is_empty().map_err(failed("is_empty"))? {
            let checkpoint = self.checkpointed.index;
            return Err(match checkpoint {
                Index(0) => DatabaseError::NotImported,
                _ => DatabaseError::Mismatch { found: Index(0), checkpoint },
            });
        }
        Ok(())
    }

    fn read_receipts<M: StateMachine>(&mut self, machine: &M) -> Result<(), DatabaseError> {
        let broken = |why| failed("receipts")(io::Error::other(why));
        let stored = match machine.receipts() {
            stored if M::HAS_DATABASE => stored.map_err(failed("receipts"))?,
            Err(_) => return Ok(()),
            // Each restart would apply the log to the database again.
            Ok(_) => return Err(broken("the method is implemented, but `HAS_DATABASE` is false")),
        };
        let decoded: Option<Vec<_>> = stored.iter().map(|it| ReceiptBody::decode(it)).collect();
        let mut receipts = decoded.ok_or_else(|| broken("a receipt is damaged"))?;
        receipts.sort_unstable_by_key(|receipt| receipt.number);
        *self = Database { checkpointed: self.checkpointed, ..Database::default() };
        for ReceiptBody { number, stamp, replacement, outputs } in receipts {
            self.last_number = number;
            self.stamp = stamp;
            self.replacement = replacement;
            if stamp.index > self.checkpointed.index && !outputs.is_empty() {
                self.oldest_needed.get_or_insert(number);
                self.recovered.extend(outputs);
            }
        }
        Ok(())
    }

    /// Checks that the database is at the checkpoint, or at one of the `entries` after it.
    /// `hash_after` returns the hash of the log after some of those entries.
    pub(crate) fn verify(
        &self,
        entries: &[Entry],
        hash_after: impl FnOnce(&[Entry]) -> Option<u64>,
    ) -> Result<(), DatabaseError> {
        let found = self.stamp.index;
        let checkpoint = self.checkpointed.index;
        let stored = &entries[..entries.partition_point(|entry| entry.id.index <= found)];
        let in_log = stored.last().map(|last| Stamp::after(last, hash_after(stored)));
        if self.stamp == in_log.unwrap_or(self.checkpointed) {
            Ok(())
        } else if self.last_number == 0 {
            Err(DatabaseError::Missing { checkpoint })
        } else {
            Err(DatabaseError::Mismatch { found, checkpoint })
        }
    }

    // ---- New clusters ---------------------------------------------------------------------------

    /// Refuses a database that has data or receipts.
    pub(crate) fn check_unused(machine: &impl StateMachine) -> Result<(), DatabaseError> {
        let mut database = Database::default();
        database.open(machine)?;
        if database.last_number == 0 { Ok(()) } else { Err(DatabaseError::InUse) }
    }

    /// Marks existing data as the first state of a cluster, with the random `id`. An import may be
    /// repeated until a cluster has written to the database.
    pub(crate) fn import<M: StateMachine>(
        &mut self,
        machine: &mut M,
        id: u64,
    ) -> Result<(), DatabaseError> {
        self.read_receipts(machine)?;
        if self.stamp.index > IMPORT_INDEX {
            return Err(DatabaseError::InUse);
        }
        if M::HAS_DATABASE {
            self.begin(machine)?;
            self.stamp = Stamp { index: IMPORT_INDEX, hash: id };
        }
        Ok(())
    }

    // ---- Transactions ---------------------------------------------------------------------------

    /// Begins a transaction, unless one is open.
    pub(crate) fn begin(&mut self, machine: &mut impl StateMachine) -> Result<(), DatabaseError> {
        if self.transaction.is_none() {
            machine.begin().map_err(failed("begin"))?;
            self.transaction = Some(Transaction::default());
            self.replacement = None;
        }
        Ok(())
    }

    /// Adds a session's output to the receipt of the open transaction, if there is one.
    pub(crate) fn store_output(&mut self, index: Index, output: &Bytes) {
        if let Some(transaction) = &mut self.transaction {
            transaction.output_bytes += output.len();
            transaction.outputs.push((index, output.clone()));
        }
    }

    /// Returns the output of an entry that the database contained at the start.
    pub(crate) fn take_output(&mut self, index: Index) -> Option<Bytes> {
        self.recovered.remove(&index)
    }

    /// Whether the open transaction should take no further entries.
    pub(crate) fn is_receipt_full(&self) -> bool {
        self.transaction.as_ref().is_some_and(|it| it.output_bytes >= MAX_OUTPUT_BYTES)
    }

    /// Commits the open transaction, if there is one.
    pub(crate) fn commit(&mut self, machine: &mut impl StateMachine) -> Result<(), DatabaseError> {
        let Some(Transaction { outputs, .. }) = self.transaction.take() else { return Ok(()) };
        self.last_number += 1;
        let number = self.last_number;
        if !outputs.is_empty() {
            self.oldest_needed.get_or_insert(number);
        }
        let body =
            ReceiptBody { number, stamp: self.stamp, replacement: self.replacement, outputs };
        let oldest_needed = self.oldest_needed.unwrap_or(number);
        let receipt = Receipt { number, bytes: body.encode(), oldest_needed };
        machine.commit(&receipt).map_err(failed("commit"))
    }

    /// Makes all applied entries durable in the database.
    pub(crate) fn sync<M: StateMachine>(&mut self, machine: &mut M) -> Result<(), DatabaseError> {
        self.commit(machine)?;
        if M::HAS_DATABASE { machine.sync().map_err(failed("sync")) } else { Ok(()) }
    }

    /// Lets the next transaction delete the receipts, because no replay will need their outputs.
    pub(crate) fn release_receipts(&mut self) {
        self.oldest_needed = None;
    }

    // ---- Snapshots from the leader --------------------------------------------------------------

    /// Marks the database as one that the snapshot with this stamp may overwrite. After a
    /// crash, nothing else would distinguish it from another cluster's database.
    pub(crate) fn allow_replacement(
        &mut self,
        machine: &mut impl StateMachine,
        stamp: Stamp,
    ) -> Result<(), DatabaseError> {
        self.begin(machine)?;
        self.replacement = Some(stamp);
        self.commit(machine)
    }

    /// Whether the copy in the newest checkpoint must still be loaded.
    pub(crate) fn awaits_replacement(&self) -> bool {
        self.replacement == Some(self.checkpointed) && self.stamp != self.checkpointed
    }

    /// Checks that the machine has loaded the checkpoint's copy, and makes the database durable.
    pub(crate) fn on_loaded(
        &mut self,
        machine: &mut impl StateMachine,
    ) -> Result<(), DatabaseError> {
        self.read_receipts(machine)?;
        if self.stamp != self.checkpointed {
            return Err(failed("load")(io::Error::other(format!(
                "the snapshot is of entry {}, but the loaded receipts are of entry {}; `view` and \
                 `load` must copy the receipts, and a view must not see later transactions",
                self.checkpointed.index, self.stamp.index
            ))));
        }
        self.sync(machine)
    }
}
