//! The table of quotas: limits on the keys with a prefix, and on the write rates of users.
//!
//! As with the quotas of znodes, a command is judged by its net effect. It is rejected if it raises
//! a usage, and leaves that usage above its limit.
//!
//! ```text
//! item = command keys bytes      the command that sets the limits, and the usage; 0 0 for a user
//! ```

pub(crate) mod command;

use std::collections::BTreeMap;
use std::ops::Bound::{Included, Unbounded};

use bytes::Bytes;
use imbl::OrdMap;

use self::command::{MAX_QUOTAS, QuotaCommand, QuotaLimits, QuotaRejection};
use super::keys::state::Keys;
use crate::checkpoint::error::{CheckpointError, require};
use crate::checkpoint::part::{Header, Progress};
use crate::hash::Hasher;
use crate::table::{Items, Table};
use crate::wire::{DecodeError, Reader, put_varint};
use crate::{Cursor, KeyCommand, PutRequest};

const DOMAIN: u64 = 0x71_756f_7461;

/// The limits and the usage of a prefix.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PrefixQuota {
    /// The limits on `keys` and `bytes`.
    pub limits: QuotaLimits,
    /// The number of current keys with the prefix.
    pub keys: u64,
    /// The total length of these keys and their current values.
    pub bytes: u64,
}

impl PrefixQuota {
    fn count(prefix: &[u8], limits: QuotaLimits, keys: &Keys) -> PrefixQuota {
        let mut quota = PrefixQuota { limits, keys: 0, bytes: 0 };
        for record in keys.with_prefix(prefix) {
            quota.keys += 1;
            quota.bytes += (record.key().len() + record.value().len()) as u64;
        }
        quota
    }

    fn check_growth(&self, before: &PrefixQuota) -> Result<(), QuotaRejection> {
        let exceeds =
            |max: Option<u64>, now, before| now > before && max.is_some_and(|it| now > it);
        if exceeds(self.limits.count, self.keys, before.keys) {
            Err(QuotaRejection::KeysExceeded)
        } else if exceeds(self.limits.bytes, self.bytes, before.bytes) {
            Err(QuotaRejection::BytesExceeded)
        } else {
            Ok(())
        }
    }
}

/// The new usage of the prefixes in which a command changes keys.
#[derive(Default)]
pub(crate) struct NewUsage(BTreeMap<Bytes, PrefixQuota>);

/// The quotas of prefixes, and the write rates of users. A clone only increments reference counts.
#[derive(Debug, Clone, Default)]
pub struct Quotas {
    /// The quotas by prefix. No prefix begins with another.
    prefixes: OrdMap<Bytes, PrefixQuota>,
    rates: OrdMap<String, QuotaLimits>,
    limits_hash: u64,
    /// The total length of the encoded commands that set these limits.
    command_bytes: u64,
}

impl Quotas {
    /// The prefixes that have a quota, ascending.
    pub fn prefixes(&self) -> impl Iterator<Item = (&Bytes, &PrefixQuota)> {
        self.prefixes.iter()
    }

    /// The users who have a write rate, ascending.
    pub fn rates(&self) -> impl Iterator<Item = (&String, &QuotaLimits)> {
        self.rates.iter()
    }

    /// A hash of all limits. It leaves out the usage, which follows from the keys.
    pub fn limits_hash(&self) -> u64 {
        self.limits_hash
    }

    /// Returns the commands that set the same limits in another store.
    pub fn to_commands(&self) -> Vec<QuotaCommand> {
        let quotas =
            self.prefixes().map(|(name, it)| QuotaCommand::SetQuota(name.clone(), it.limits));
        let rates = self.rates().map(|(user, it)| QuotaCommand::SetRate(user.clone(), *it));
        quotas.chain(rates).collect()
    }

    pub(crate) fn has_prefixes(&self) -> bool {
        !self.prefixes.is_empty()
    }

    /// Applies a command. A new quota takes a pass over the keys with its prefix.
    pub(crate) fn apply(
        &mut self,
        command: &QuotaCommand,
        keys: &Keys,
    ) -> Result<(), QuotaRejection> {
        let admit_new = |limits: &QuotaLimits, count| match count {
            _ if *limits == QuotaLimits::default() => Err(QuotaRejection::NotFound),
            MAX_QUOTAS.. => Err(QuotaRejection::TooMany),
            _ => Ok(()),
        };
        let usage = match (command, self.stored(command)) {
            (_, Some(stored)) => stored.usage,
            (QuotaCommand::SetQuota(prefix, limits), None) => {
                admit_new(limits, self.prefixes.len())?;
                let next = self.prefixes.range(prefix.clone()..).next();
                if self.find(prefix).is_some() || next.is_some_and(|(it, _)| it.starts_with(prefix))
                {
                    return Err(QuotaRejection::Overlap);
                }
                let quota = PrefixQuota::count(prefix, *limits, keys);
                [quota.keys, quota.bytes]
            }
            (QuotaCommand::SetRate(_, limits), None) => {
                admit_new(limits, self.rates.len())?;
                [0, 0]
            }
        };
        self.put(Item { command: command.clone(), usage });
        Ok(())
    }

    /// Returns the item that `command` would replace.
    fn stored(&self, command: &QuotaCommand) -> Option<Item> {
        match command {
            QuotaCommand::SetQuota(prefix, _) => self.prefixes.get(prefix).map(|quota| Item {
                command: QuotaCommand::SetQuota(prefix.clone(), quota.limits),
                usage: [quota.keys, quota.bytes],
            }),
            QuotaCommand::SetRate(user, _) => self.rates.get(user).map(|limits| Item {
                command: QuotaCommand::SetRate(user.clone(), *limits),
                usage: [0, 0],
            }),
        }
    }

    fn put(&mut self, Item { command, usage: [keys, bytes] }: Item) {
        const NONE: QuotaLimits = QuotaLimits { count: None, bytes: None };
        if let Some(old) = self.stored(&command) {
            self.limits_hash ^= hash_of(&old.command);
            self.command_bytes -= old.command.to_bytes().len() as u64;
        }
        match command.clone() {
            QuotaCommand::SetQuota(prefix, NONE) => _ = self.prefixes.remove(&prefix),
            QuotaCommand::SetRate(user, NONE) => _ = self.rates.remove(&user),
            QuotaCommand::SetQuota(prefix, limits) => {
                self.prefixes.insert(prefix, PrefixQuota { limits, keys, bytes });
            }
            QuotaCommand::SetRate(user, limits) => _ = self.rates.insert(user, limits),
        }
        if self.stored(&command).is_some() {
            self.limits_hash ^= hash_of(&command);
            self.command_bytes += command.to_bytes().len() as u64;
        }
    }

    /// Returns the quota towards which `key` counts.
    fn find(&self, key: &[u8]) -> Option<(&Bytes, &PrefixQuota)> {
        let last = self.prefixes.range::<_, [u8]>((Unbounded, Included(key))).next_back();
        last.filter(|(prefix, _)| key.starts_with(prefix))
    }

    fn usage_of<'a>(&self, key: &[u8], usage: &'a mut NewUsage) -> Option<&'a mut PrefixQuota> {
        self.find(key).map(|(prefix, quota)| usage.0.entry(prefix.clone()).or_insert(*quota))
    }

    /// Whether the command would exceed a quota if all its puts, in any branch, added keys.
    pub(crate) fn may_reject(&self, command: &KeyCommand) -> bool {
        let mut usage = NewUsage::default();
        let mut add = |put: &PutRequest| {
            if let Some(quota) = self.usage_of(&put.key, &mut usage) {
                quota.keys = quota.keys.saturating_add(1);
                quota.bytes = quota.bytes.saturating_add((put.key.len() + put.value.len()) as u64);
            }
        };
        command.for_each_put(&mut add);
        self.admit(&usage).is_err()
    }

    /// Computes the usage that results from the changes of `keys` after the revision `since`.
    pub(crate) fn usage_after(&self, keys: &Keys, since: i64) -> NewUsage {
        let mut usage = NewUsage::default();
        for record in keys.changes_from(since + 1) {
            let Some(quota) = self.usage_of(record.key(), &mut usage) else { continue };
            if let Some(old_bytes @ 1..) = record.previous().map(|it| it.data_bytes()) {
                quota.keys -= 1;
                quota.bytes -= old_bytes;
            }
            if !record.is_tombstone() {
                quota.keys += 1;
                quota.bytes += (record.key().len() + record.value().len()) as u64;
            }
        }
        usage
    }

    pub(crate) fn admit(&self, usage: &NewUsage) -> Result<(), QuotaRejection> {
        usage.0.iter().try_for_each(|(prefix, quota)| quota.check_growth(&self.prefixes[prefix]))
    }

    pub(crate) fn set_usage(&mut self, usage: NewUsage) {
        self.prefixes.extend(usage.0);
    }

    /// Counts the usage of all prefixes from scratch.
    pub(crate) fn recount(&self, keys: &Keys) -> NewUsage {
        let count = |(prefix, quota): (&Bytes, &PrefixQuota)| {
            (prefix.clone(), PrefixQuota::count(prefix, quota.limits, keys))
        };
        NewUsage(self.prefixes().map(count).collect())
    }

    pub(crate) fn check_usage(&self, keys: &Keys) {
        let is_exact = self.recount(keys).0.iter().eq(self.prefixes());
        assert!(is_exact, "the usage of a quota is that of the keys with its prefix");
    }
}

fn hash_of(command: &QuotaCommand) -> u64 {
    Hasher::new(DOMAIN).bytes(&command.to_bytes()).finish()
}

/// An item of the table in a checkpoint.
#[derive(PartialEq, Eq)]
struct Item {
    command: QuotaCommand,
    /// The number of keys, and their bytes.
    usage: [u64; 2],
}

impl Item {
    fn take(reader: &mut Reader<'_>) -> Result<Item, DecodeError> {
        let command = QuotaCommand::decode(reader)?;
        Ok(Item { command, usage: [reader.varint()?, reader.varint()?] })
    }
}

impl Items for std::vec::IntoIter<Item> {
    fn put_next(&mut self, out: &mut Vec<u8>) -> bool {
        let Some(Item { command, usage: [keys, bytes] }) = self.next() else { return false };
        command.encode(out);
        put_varint(keys, out);
        put_varint(bytes, out);
        true
    }
}

impl Table for Quotas {
    fn hash(&self) -> u64 {
        self.limits_hash
    }

    /// Returns zero: the table is bounded, and a quota must be settable in a full cluster.
    fn size_bytes(&self) -> u64 {
        0
    }

    fn part_bytes(&self, _since: Cursor) -> u64 {
        self.checkpoint_bytes()
    }

    fn checkpoint_bytes(&self) -> u64 {
        /// The typical length of an item's framing and usage.
        const OVERHEAD_BYTES: u64 = 8;
        self.command_bytes + OVERHEAD_BYTES * (self.prefixes.len() + self.rates.len()) as u64
    }

    fn items(&self, _since: Cursor) -> Box<dyn Items> {
        let items: Vec<Item> = self.to_commands().iter().filter_map(|it| self.stored(it)).collect();
        Box::new(items.into_iter())
    }

    fn item_count(&self) -> Option<u64> {
        Some((self.prefixes.len() + self.rates.len()) as u64)
    }

    fn begin_part(&mut self, _header: &Header) {
        *self = Quotas::default();
    }

    fn restore(
        &mut self,
        item: &mut Reader<'_>,
        progress: &mut Progress,
    ) -> Result<(), CheckpointError> {
        let item = Item::take(item)?;
        require(item.command.check().is_ok(), "a quota is invalid")?;
        if !progress.is_known {
            self.put(item);
        }
        Ok(())
    }

    fn verify(&self, item: &mut Reader<'_>, _: &mut Progress) -> Result<(), CheckpointError> {
        let item = Item::take(item)?;
        require(self.stored(&item.command) == Some(item), "a quota does not match the state")
    }

    fn check_invariants(&self) {
        let hash = self.to_commands().iter().fold(0, |hash, command| hash ^ hash_of(command));
        assert_eq!(hash, self.limits_hash, "the hash of the quotas is that of their limits");
    }
}
