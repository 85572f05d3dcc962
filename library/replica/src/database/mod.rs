//! The bookkeeping for a state machine [with a database](crate::Database).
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
use tenure_raft::{Entry, EntryId, Index};

pub use self::error::DatabaseError;
pub(crate) use self::error::failed;
use crate::identity::first_after;
use crate::machine::receipt::{Details, ReceiptBody, Stamp};
use crate::machine::{AnyMachine, AnyTransaction, Receipt};
use crate::membership::cluster_state::ClusterState;

/// The size of the sessions' outputs at which a transaction ends, because they share one receipt.
const MAX_OUTPUT_BYTES: usize = 1 << 20;
/// The index of an imported database. In a log, this entry never has a command.
pub(crate) const IMPORT_INDEX: Index = Index(1);

/// The replica's knowledge of a state machine's database. It keeps its default for other machines.
#[derive(Clone, Default, Debug)]
pub(crate) struct Ledger {
    /// The database's content, including the open transaction.
    pub(crate) stamp: Stamp,
    /// The details of that content; `None` if it is empty, or was written by version 0.1.
    pub(crate) details: Option<Details>,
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
    /// The outputs for the receipt of the open transaction.
    outputs: Vec<(Index, Bytes)>,
    output_bytes: usize,
}

/// Makes all applied entries durable in the machine's database, if it has one.
pub(crate) fn sync(machine: &mut AnyMachine) -> Result<(), DatabaseError> {
    if machine.machine_type().has_database {
        machine.sync().map_err(failed("sync"))
    } else {
        Ok(())
    }
}

impl Ledger {
    /// Reads the receipts, and refuses a database that has data without them.
    pub(crate) fn open(&mut self, machine: &AnyMachine) -> Result<(), DatabaseError> {
        if !machine.machine_type().has_database {
            return Ok(());
        }
        self.read_receipts(machine)?;
        if self.last_number == 0 && !machine.is_empty().map_err(failed("is_empty"))? {
            let checkpoint = self.checkpointed.index;
            return Err(match checkpoint {
                Index(0) => DatabaseError::NotImported,
                _ => DatabaseError::Mismatch { found: Index(0), checkpoint },
            });
        }
        Ok(())
    }

    fn read_receipts(&mut self, machine: &AnyMachine) -> Result<(), DatabaseError> {
        let broken = |why| failed("receipts")(io::Error::other(why));
        let stored = machine.receipts().map_err(failed("receipts"))?;
        let decoded: Option<Vec<_>> = stored.iter().map(|it| ReceiptBody::decode(it)).collect();
        let mut receipts = decoded.ok_or_else(|| broken("a receipt is damaged"))?;
        receipts.sort_unstable_by_key(|receipt| receipt.number);
        *self = Ledger { checkpointed: self.checkpointed, ..Ledger::default() };
        for ReceiptBody { number, stamp, replacement, details, outputs } in receipts {
            self.last_number = number;
            self.stamp = stamp;
            self.details = details;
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

    /// Checks that the database has the data that its newest receipt was written with.
    pub(crate) fn verify_data(&self, machine: &AnyMachine) -> Result<(), DatabaseError> {
        // Another release may compute its hash in another way.
        let details = self.details.filter(|it| it.release == machine.machine_type().feature_level);
        match details.and_then(|it| it.state_hash).zip(machine.state_hash()) {
            Some((stored, found)) if stored != found => {
                Err(DatabaseError::Altered { index: self.stamp.index })
            }
            _ => Ok(()),
        }
    }

    // ---- New clusters ---------------------------------------------------------------------------

    /// Refuses a database that has data or receipts.
    pub(crate) fn check_unused(machine: &AnyMachine) -> Result<(), DatabaseError> {
        let mut database = Ledger::default();
        database.open(machine)?;
        if database.last_number == 0 { Ok(()) } else { Err(DatabaseError::InUse) }
    }

    /// Marks existing data as the first state of a cluster, with the random `id`. An import may be
    /// repeated until a cluster has written to the database.
    pub(crate) fn import(
        &mut self,
        machine: &mut AnyMachine,
        id: u64,
    ) -> Result<(), DatabaseError> {
        if !machine.machine_type().has_database {
            return Ok(());
        }
        self.read_receipts(machine)?;
        if self.stamp.index > IMPORT_INDEX {
            return Err(DatabaseError::InUse);
        }
        self.write(machine, |ledger, _| {
            ledger.stamp = Stamp { index: IMPORT_INDEX, hash: id };
            ledger.details = Some(Details::default());
            Ok(())
        })
    }

    /// Checks that the database has a complete state of an earlier cluster, and returns its
    /// details.
    pub(crate) fn check_adoptable(
        &mut self,
        machine: &AnyMachine,
    ) -> Result<Details, DatabaseError> {
        self.read_receipts(machine)?;
        if self.last_number == 0 || self.replacement.is_some() {
            return Err(DatabaseError::NotAdoptable);
        }
        self.verify_data(machine)?;
        Ok(self.details.unwrap_or_default())
    }

    /// Marks that database as the first state of a new cluster, with the random `id`. Returns the
    /// entry id with which the new cluster begins.
    pub(crate) fn adopt(
        &mut self,
        machine: &mut AnyMachine,
        id: u64,
    ) -> Result<EntryId, DatabaseError> {
        let details = self.details.unwrap_or_default();
        let first = first_after(EntryId::new(self.stamp.index, details.term));
        self.release_receipts();
        let stamp = |ledger: &mut Ledger, _: &mut dyn AnyTransaction| {
            ledger.stamp = Stamp { index: first.index, hash: id };
            ledger.details = Some(Details { term: first.term, ..details });
            Ok(())
        };
        self.write(machine, stamp).map(|()| first)
    }

    // ---- Transactions ---------------------------------------------------------------------------

    /// Runs `change` in a transaction, and commits that with a receipt. After an error, neither
    /// this value nor the machine may be used again.
    pub(crate) fn write<E: From<DatabaseError> + ToString>(
        &mut self,
        machine: &mut AnyMachine,
        change: impl FnOnce(&mut Ledger, &mut dyn AnyTransaction) -> Result<(), E>,
    ) -> Result<(), E> {
        self.replacement = None;
        let mut applied = None;
        let release = machine.machine_type().feature_level;
        let batch = Box::new(|transaction: &mut dyn AnyTransaction| {
            let receipt = change(self, transaction)
                .and_then(|()| Ok(self.next_receipt(transaction, release)?));
            let result = receipt.as_ref().cloned().map_err(|it| io::Error::other(it.to_string()));
            applied = Some(receipt.map(drop));
            result
        });
        let written = machine.write(batch);
        // The batch's own error is the cause, and counts even if the database has ignored it.
        let applied = applied.transpose()?;
        let is_complete = || applied.ok_or(io::Error::other("the batch was not applied"));
        Ok(written.and_then(|()| is_complete()).map_err(failed("write"))?)
    }

    fn next_receipt(
        &mut self,
        transaction: &dyn AnyTransaction,
        release: u8,
    ) -> Result<Receipt, DatabaseError> {
        let state_hash = transaction.state_hash().map_err(failed("state_hash"))?;
        self.details = self.details.map(|it| Details { release, state_hash, ..it });
        self.last_number += 1;
        let Ledger { last_number: number, stamp, replacement, details, .. } = *self;
        let outputs = std::mem::take(&mut self.outputs);
        self.output_bytes = 0;
        if !outputs.is_empty() {
            self.oldest_needed.get_or_insert(number);
        }
        let body = ReceiptBody { number, stamp, replacement, details, outputs };
        Ok(Receipt::new(number, body.encode(), self.oldest_needed.unwrap_or(number)))
    }

    /// Records that the open transaction has applied `entry`.
    pub(crate) fn on_written(&mut self, entry: &Entry, cluster: &ClusterState) {
        let EntryId { term, .. } = entry.id;
        let feature_level = cluster.machine_level();
        self.stamp = Stamp::after(entry, cluster.log_hash());
        let details = Details { term, time: entry.time, feature_level, ..Details::default() };
        self.details = Some(Details { wall_time: cluster.wall_time, ..details });
    }

    /// Whether the database contains the entry at `index` already.
    pub(crate) fn contains(&self, index: Index) -> bool {
        self.stamp.index >= index
    }

    /// Adds a session's output to the receipt of the open transaction.
    pub(crate) fn store_output(&mut self, index: Index, output: &Bytes) {
        self.output_bytes += output.len();
        self.outputs.push((index, output.clone()));
    }

    /// Returns the output of an entry that the database contained at the start.
    pub(crate) fn take_output(&mut self, index: Index) -> Option<Bytes> {
        self.recovered.remove(&index)
    }

    /// Whether the open transaction should take no further entries.
    pub(crate) fn is_receipt_full(&self) -> bool {
        self.output_bytes >= MAX_OUTPUT_BYTES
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
        machine: &mut AnyMachine,
        stamp: Stamp,
    ) -> Result<(), DatabaseError> {
        self.write(machine, |ledger, _| {
            ledger.replacement = Some(stamp);
            Ok(())
        })
    }

    /// Whether the copy in the newest checkpoint must still be loaded.
    pub(crate) fn awaits_replacement(&self) -> bool {
        self.replacement == Some(self.checkpointed) && self.stamp != self.checkpointed
    }

    /// Checks that the machine has loaded the checkpoint's copy, and makes the database durable.
    pub(crate) fn on_loaded(&mut self, machine: &mut AnyMachine) -> Result<(), DatabaseError> {
        self.read_receipts(machine)?;
        if self.stamp != self.checkpointed {
            return Err(failed("load")(io::Error::other(format!(
                "the snapshot is of entry {}, but the loaded receipts are of entry {}; `view` and \
                 `load` must copy the receipts, and a view must not see later transactions",
                self.checkpointed.index, self.stamp.index
            ))));
        }
        self.verify_data(machine)?;
        sync(machine)
    }
}
