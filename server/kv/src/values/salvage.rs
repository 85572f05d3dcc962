//! Replays a log offline in spite of lost values, to recover the rest of the state.
//!
//! A command that needs a lost value may have been executed before the damage, and later commands
//! may depend on the revision that it created. The command is therefore not skipped, but applied
//! with a substitute for the value. The substitute is one of the command's own comparison operands
//! if that has the value's length and checksum, and otherwise a placeholder with that length and
//! checksum. If a put with `ignore_value` copies a placeholder, the copy gets the correct record,
//! and counts as lost like the original.

use std::collections::BTreeSet;

use bytes::Bytes;
use tenure_store::{Applied, Command, LostValue, Snapshot, Store, ValueRef};

/// The recoverable part of a member's state, and a report of what was lost.
#[derive(Clone, Debug)]
pub struct Salvaged {
    /// The state without the lost values: see [`Snapshot::without_values`].
    pub state: Snapshot,
    /// The values that could not be read.
    pub lost: Vec<LostValue>,
    /// The log indexes of the entries that needed a lost value, and were applied with dummy bytes
    /// in its place. A transaction's comparison in these entries may have had a different result
    /// originally.
    pub uncertain_entries: Vec<u64>,
}

/// The state of an offline log replay that continues even if values cannot be read from their
/// files.
#[derive(Clone, Debug, Default)]
pub(crate) struct Salvage {
    uncertain_entries: Vec<u64>,
}

impl Salvage {
    pub(crate) fn apply(&mut self, store: &mut Store, index: u64, command: &Command) -> Applied {
        let mut replaced = BTreeSet::new();
        let applied = loop {
            let lost = match store.try_apply(index, command, false) {
                Ok(applied) => break applied,
                Err(error) => error.value,
            };
            let operand =
                command.compared_values().into_iter().find(|operand| lost.matches(operand));
            let substitute = operand.cloned().unwrap_or_else(|| {
                replaced.insert(lost);
                placeholder(lost)
            });
            store.values_mut().add_unsaved(lost, substitute);
        };
        if !replaced.is_empty() {
            self.uncertain_entries.push(index);
            let is_copy = |value: &ValueRef| {
                value.revision.main == applied.revision
                    && replaced.iter().any(|it| (it.len, it.crc) == (value.len, value.crc))
            };
            store.values_mut().retain_unsaved(|value| !replaced.contains(value) && !is_copy(value));
        }
        applied
    }

    /// Reads all stored values, and returns the state without the unreadable values.
    pub(crate) fn finish(&self, store: &Store) -> Salvaged {
        let is_lost = |value: &ValueRef| store.values().get(*value).read().is_err();
        let stored = store.puts().filter(|(_, value)| value.bytes().is_none());
        // Sort by revision, so that the files are read sequentially.
        let stored: BTreeSet<_> =
            stored.map(|(revision, value)| value.reference(revision)).collect();
        let state = store.snapshot();
        let lost =
            state.lost_values(&stored.into_iter().filter(is_lost).map(|it| it.revision).collect());
        Salvaged {
            state: state.without_values(&lost),
            lost,
            uncertain_entries: self.uncertain_entries.clone(),
        }
    }
}

/// Returns bytes that have the same length and checksum as a lost value. The bytes are zeros except
/// for the last four, which can be chosen to produce any CRC.
fn placeholder(lost: ValueRef) -> Bytes {
    /// The CRC-32C polynomial, in reflected bit order.
    const POLYNOMIAL: u32 = 0x82f6_3b78;
    let mut bytes = vec![0; lost.len as usize];
    if let Some((body, end)) = bytes.split_last_chunk_mut::<4>() {
        let step_back = |register: u32, _| {
            if register >> 31 == 1 { (register ^ POLYNOMIAL) << 1 | 1 } else { register << 1 }
        };
        *end = ((0..32).fold(!lost.crc, step_back) ^ !crc32c::crc32c(body)).to_le_bytes();
    }
    bytes.into()
}
