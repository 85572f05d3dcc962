//! Replays a log offline although values are lost, to save the rest of the state.
//!
//! A command that needs a lost value may have been executed before the damage, and later commands
//! may build on its revision. So it is not skipped, but gets a substitute: an operand of its own
//! that has the value's length and checksum, or else a placeholder with those. A copy that
//! `ignore_value` makes of it then has the right record, and is as lost as the original.

use std::collections::BTreeSet;

use bytes::Bytes;
use tenure_store::{Applied, Command, LostValue, Snapshot, Store, ValueRef};

/// What could be saved of a member's state.
#[derive(Clone, Debug)]
pub struct Salvaged {
    /// The state without the lost values: see [`Snapshot::without_values`].
    pub state: Snapshot,
    /// Those values.
    pub lost: Vec<LostValue>,
    /// The indexes of the entries that were applied with a placeholder. A comparison in them may
    /// have had another result.
    pub uncertain_entries: Vec<u64>,
}

/// The state of a replay.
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

    /// Reads all values, and drops those that are lost.
    pub(crate) fn finish(&self, store: &Store) -> Salvaged {
        let is_lost = |value: &ValueRef| store.values().get(*value).read().is_err();
        let stored = store.puts().filter(|(_, value)| value.bytes().is_none());
        // In the order of the files.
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

/// Bytes with the length and the checksum of a value. Four bytes at the end can give a CRC any
/// result.
fn placeholder(lost: ValueRef) -> Bytes {
    /// That of CRC-32C, with the lowest power first.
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
