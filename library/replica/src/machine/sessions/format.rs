//! The layouts of the session table in a checkpoint. Numbers have 8 bytes, and are little endian.
//!
//! ```text
//! at library level 1:
//! table  = expired_below count record…                  sessions and keys, ordered by id
//! record = id:16 index sequence [time] output           the time is present if there are limits
//! output = length bytes                                 a length of 2^64 - 1 means no output
//!
//! from library level 2:
//! table  = expired_below count record… keys_from outputs_from count record…
//! record = id:16 index sequence time fingerprint owner retention_s output      0 means none
//! ```
//!
//! From level 2, the sessions come first. The keys follow in log order, without those that an
//! earlier part of the checkpoint has. Of these, the keys below the index `keys_from` have expired,
//! and those below `outputs_from` have no output any more.

use std::io::{self, Read, Write};
use std::num::{NonZeroU32, NonZeroU64};

use tenure_raft::{ClusterTime, Index};

use super::keys::{Key, Keys};
use super::table::{Session, SessionTable};
use super::{SessionId, SessionLimits};
use crate::LibraryLevel;

const NO_OUTPUT: u64 = u64::MAX;
/// An index above all keys, for a table that has no key or no output.
const NO_INDEX: Index = Index(u64::MAX);
/// The size of a record without the bytes of its output, from library level 2.
const RECORD_BYTES: u64 = 72;

/// The fields that the records of a table have.
#[derive(Clone, Copy)]
pub(super) struct Layout {
    has_time: bool,
    has_fingerprint: bool,
}

impl Layout {
    pub(super) fn new(limits: Option<SessionLimits>, level: LibraryLevel) -> Layout {
        let has_fingerprint = level >= LibraryLevel::SECOND;
        Layout { has_time: has_fingerprint || limits.is_some(), has_fingerprint }
    }

    /// Writes the record of a key, or of a session in the form of a key.
    pub(super) fn write(
        self,
        key: &Key,
        output: Option<&[u8]>,
        out: &mut dyn Write,
    ) -> io::Result<()> {
        let head = [key.id.0 as u64, key.id.opened_at(), key.index.0, key.sequence];
        let details = [key.fingerprint, key.owner, key.retention_s.map(NonZeroU64::from)];
        let details = details.map(|number| number.map_or(0, NonZeroU64::get));
        let numbers = head
            .into_iter()
            .chain(self.has_time.then_some(key.time.0))
            .chain(self.has_fingerprint.then_some(details).into_iter().flatten())
            .chain([output.map_or(NO_OUTPUT, |output| output.len() as u64)]);
        write_numbers(numbers, out)?;
        out.write_all(output.unwrap_or_default())
    }

    pub(super) fn read(self, input: &mut dyn Read) -> io::Result<Key> {
        let mut next = |is_present| if is_present { read_number(input) } else { Ok(0) };
        let random = next(true)?;
        let mut key = Key {
            id: SessionId::new(Index(next(true)?), random),
            index: Index(next(true)?),
            sequence: next(true)?,
            time: ClusterTime(next(self.has_time)?),
            fingerprint: NonZeroU64::new(next(self.has_fingerprint)?),
            owner: NonZeroU64::new(next(self.has_fingerprint)?),
            retention_s: NonZeroU32::new(next(self.has_fingerprint)? as u32),
            output: None,
        };
        let length = next(true)?;
        if length != NO_OUTPUT {
            let mut output = Vec::new();
            input.take(length).read_to_end(&mut output)?;
            key.output = Some(output.into());
        }
        Ok(key)
    }
}

fn write_numbers(numbers: impl IntoIterator<Item = u64>, out: &mut dyn Write) -> io::Result<()> {
    numbers.into_iter().try_for_each(|number| out.write_all(&number.to_le_bytes()))
}

fn read_number(input: &mut dyn Read) -> io::Result<u64> {
    let mut bytes = [0; 8];
    input.read_exact(&mut bytes).map(|()| u64::from_le_bytes(bytes))
}

impl SessionTable {
    /// Estimates the number of bytes that [`Self::save`] writes for the keys after `since`.
    pub(crate) fn saved_key_bytes(&self, since: Index) -> u64 {
        let all = self.keys.usage();
        let mean_output_bytes = all.output_bytes.div_ceil(all.count.max(1));
        let count = if since == Index(0) { all.count } else { self.keys.after(since).len() as u64 };
        count * (RECORD_BYTES + mean_output_bytes)
    }

    /// Estimates the number of bytes that [`Self::save`] writes for the sessions.
    pub(crate) fn saved_session_bytes(&self) -> u64 {
        self.by_id.len() as u64 * RECORD_BYTES + self.output_bytes
    }

    /// Writes the table. From library level 2, the keys up to the index `since` are left out.
    pub(crate) fn save(
        &self,
        level: LibraryLevel,
        since: Index,
        out: &mut dyn Write,
    ) -> io::Result<()> {
        let layout = Layout::new(self.limits, level);
        let keys = self.keys.after(if layout.has_fingerprint { since } else { Index(0) });
        let count = self.by_id.len() + if layout.has_fingerprint { 0 } else { keys.len() };
        write_numbers([self.expired_below, count as u64], out)?;
        for (&id, &Session { used_at, time, sequence, fingerprint }) in &self.by_id {
            let (index, owner, retention_s) = (Index(used_at), None, None);
            let key =
                Key { id, index, time, sequence, fingerprint, owner, retention_s, output: None };
            layout.write(&key, self.outputs.get(&used_at).map(|output| &output[..]), out)?;
        }
        let write = |key: &Key, out: &mut dyn Write| layout.write(key, key.output.as_deref(), out);
        if layout.has_fingerprint {
            let keys_from = self.keys.oldest().map_or(NO_INDEX, |key| key.index);
            let outputs_from = self.keys.oldest_output().unwrap_or(NO_INDEX);
            write_numbers([keys_from.0, outputs_from.0, keys.len() as u64], out)?;
            return keys.iter().try_for_each(|key| write(key, out));
        }
        let mut by_id: Vec<&Key> = keys.iter().collect();
        by_id.sort_unstable_by_key(|key| key.id);
        by_id.into_iter().try_for_each(|key| write(key, out))
    }

    /// Reads a table with these limits. If keys were left out of it, `earlier` is a table that has
    /// them, and that may have some of the later keys too.
    pub(crate) fn load(
        limits: Option<SessionLimits>,
        level: LibraryLevel,
        earlier: Option<&SessionTable>,
        input: &mut dyn Read,
    ) -> io::Result<SessionTable> {
        let layout = Layout::new(limits, level);
        let mut table = SessionTable::new(limits);
        table.expired_below = read_number(input)?;
        let mut keys = Vec::new();
        for _ in 0..read_number(input)? {
            let key = layout.read(input)?;
            if key.id.is_key() {
                keys.push(key);
                continue;
            }
            let Key { id, index, time, sequence, fingerprint, output, .. } = key;
            let session = Session { used_at: index.0, time, sequence, fingerprint };
            table.insert(id, session, output.map(|output| output.to_vec().into()));
        }
        keys.sort_unstable_by_key(|key| key.index);
        for key in keys {
            push_if_new(&mut table.keys, key);
        }
        if layout.has_fingerprint {
            table.keys = earlier.map(|earlier| earlier.keys.clone()).unwrap_or_default();
            load_keys(&mut table.keys, layout, input)?;
        }
        Ok(table)
    }
}

fn load_keys(keys: &mut Keys, layout: Layout, input: &mut dyn Read) -> io::Result<()> {
    let keys_from = Index(read_number(input)?);
    let outputs_from = Index(read_number(input)?);
    while keys.oldest().is_some_and(|key| key.index < keys_from) {
        keys.remove_oldest();
    }
    while keys.oldest_output().is_some_and(|index| index < outputs_from) {
        keys.drop_oldest_output();
    }
    for _ in 0..read_number(input)? {
        push_if_new(keys, layout.read(input)?);
    }
    Ok(())
}

fn push_if_new(keys: &mut Keys, key: Key) {
    if keys.newest().is_none_or(|newest| newest.index < key.index) {
        keys.push(key);
    }
}
