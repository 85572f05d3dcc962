//! The table of the cluster: settings and conditions that concern all members.
//!
//! The table holds the target version of a downgrade, the quota, the members' memory budgets, and
//! the alarms.
//!
//! ```text
//! command = kind:u8 body    2 begin a downgrade: major:u8 minor:u8
//!                           3 end the downgrade
//!                           4 raise an alarm
//!                           5 disarm an alarm
//!                           6 no space
//!                           7 set the quota: bytes, 0 for none
//!                           8 set a memory budget: member bytes, 0 for none
//! item    = kind:u8 body    3 the target of a downgrade: major:u8 minor:u8
//!                           4 an alarm
//!                           5 the quota: bytes
//!                           6 a memory budget: member bytes
//!                           7 the state is restored from a backup, and awaits its revision jump
//! ```

use std::collections::BTreeMap;
use std::sync::Arc;

use super::alarms::{Alarm, Alarms, MAX_ALARMS};
use crate::Cursor;
use crate::checkpoint::error::{CheckpointError, require};
use crate::checkpoint::part::{Header, Progress};
use crate::hash::Hasher;
use crate::table::{Items, Table};
use crate::wire::{DecodeError, Reader, put_varint};

/// A command that changes cluster-wide settings or alarms.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ClusterCommand {
    /// Sets the target version of a downgrade; `None` ends the downgrade.
    Downgrade(Option<ApiVersion>),
    /// Raises an alarm. The command is ignored if too many alarms are active.
    Raise(Alarm),
    /// Disarms an alarm. Nothing changes if the alarm is not active.
    Disarm(Alarm),
    /// A command that is proposed in place of a write for which there was no space, and is rejected
    /// with `NoSpace`. If it replaces the retry of an exactly-once write, it gets the response of
    /// the first execution instead.
    NoSpace,
    /// Sets the quota in bytes, which must not be 0; `None` removes it. Puts are rejected while the
    /// state is larger than the quota.
    SetQuota(Option<u64>),
    /// Sets a member's memory budget. Puts and lease grants are rejected while the [data that must
    /// be in memory](crate::Store::index_bytes) takes more than two thirds of the smallest budget.
    SetMemoryBudget {
        /// The id of the member.
        member: u64,
        /// The memory that the member may use, in bytes; 0 removes its budget.
        bytes: u64,
    },
}

/// A version of etcd's API, as reported to clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ApiVersion {
    /// The major version.
    pub major: u8,
    /// The minor version.
    pub minor: u8,
}

/// The table of cluster-wide settings and alarms.
#[derive(Debug, Clone, Default)]
pub(crate) struct Cluster {
    /// The target version of a downgrade in progress.
    downgrade: Option<ApiVersion>,
    quota_bytes: Option<u64>,
    /// The memory budgets in bytes, by member id.
    budgets: Arc<BTreeMap<u64, u64>>,
    alarms: Alarms,
    /// Whether the revision and the zxid jump when the next term begins, as they must after a
    /// restore: see [`Imported::jump_revision`](crate::checkpoint::Imported::jump_revision).
    pub(crate) awaits_revision_jump: bool,
}

impl Cluster {
    /// The active alarms.
    pub(crate) fn alarms(&self) -> &Alarms {
        &self.alarms
    }

    /// The target version of a downgrade in progress.
    pub(crate) fn downgrade(&self) -> Option<ApiVersion> {
        self.downgrade
    }

    /// The size of the state beyond which puts are rejected, in bytes.
    pub(crate) fn quota_bytes(&self) -> Option<u64> {
        self.quota_bytes
    }

    pub(crate) fn budgets(&self) -> &BTreeMap<u64, u64> {
        &self.budgets
    }

    /// The limit on the data that must be in memory, in bytes, beyond which puts are rejected: two
    /// thirds of the smallest memory budget of any member. The last third is left for buffers and
    /// caches.
    pub(crate) fn index_limit_bytes(&self) -> Option<u64> {
        self.budgets.values().min().map(|bytes| bytes / 3 * 2)
    }

    fn set_budget(&mut self, member: u64, bytes: u64) {
        let budgets = Arc::make_mut(&mut self.budgets);
        if bytes == 0 {
            budgets.remove(&member)
        } else {
            budgets.insert(member, bytes)
        };
    }

    pub(crate) fn apply(&mut self, command: &ClusterCommand) {
        match command {
            ClusterCommand::Downgrade(target) => self.downgrade = *target,
            ClusterCommand::Raise(alarm) => self.alarms.raise(*alarm),
            ClusterCommand::Disarm(alarm) => self.alarms.disarm(*alarm),
            ClusterCommand::NoSpace => {}
            ClusterCommand::SetQuota(bytes) => self.quota_bytes = *bytes,
            ClusterCommand::SetMemoryBudget { member, bytes } => self.set_budget(*member, *bytes),
        }
    }

    /// Clears the alarms and the memory budget of a member that was removed.
    pub(crate) fn remove(&mut self, id: u64) {
        self.alarms.forget(id);
        self.set_budget(id, 0);
    }
}

const DOWNGRADE: u8 = 2;
const END_DOWNGRADE: u8 = 3;
const RAISE_ALARM: u8 = 4;
const DISARM_ALARM: u8 = 5;
const NO_SPACE: u8 = 6;
const SET_QUOTA: u8 = 7;
const SET_BUDGET: u8 = 8;

impl ClusterCommand {
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Downgrade(Some(ApiVersion { major, minor })) => {
                out.extend([DOWNGRADE, *major, *minor]);
            }
            Self::Downgrade(None) => out.push(END_DOWNGRADE),
            Self::Raise(alarm) => {
                out.push(RAISE_ALARM);
                alarm.encode(out);
            }
            Self::Disarm(alarm) => {
                out.push(DISARM_ALARM);
                alarm.encode(out);
            }
            Self::NoSpace => out.push(NO_SPACE),
            Self::SetQuota(bytes) => {
                out.push(SET_QUOTA);
                put_varint(bytes.unwrap_or(0), out);
            }
            Self::SetMemoryBudget { member, bytes } => {
                out.push(SET_BUDGET);
                put_varint(*member, out);
                put_varint(*bytes, out);
            }
        }
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        match reader.byte("cluster command")? {
            DOWNGRADE => Ok(Self::Downgrade(Some(take_version(reader)?))),
            END_DOWNGRADE => Ok(Self::Downgrade(None)),
            RAISE_ALARM => Alarm::decode(reader).map(Self::Raise),
            DISARM_ALARM => Alarm::decode(reader).map(Self::Disarm),
            NO_SPACE => Ok(Self::NoSpace),
            SET_QUOTA => Ok(Self::SetQuota(Some(reader.varint()?).filter(|&bytes| bytes > 0))),
            SET_BUDGET => {
                Ok(Self::SetMemoryBudget { member: reader.varint()?, bytes: reader.varint()? })
            }
            other => Err(DecodeError::UnknownTag("cluster command", other)),
        }
    }
}

fn take_version(reader: &mut Reader<'_>) -> Result<ApiVersion, DecodeError> {
    Ok(ApiVersion { major: reader.byte("version")?, minor: reader.byte("version")? })
}

/// An item of the cluster table in a checkpoint. The items are written in the order of these
/// variants.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Item {
    Downgrade(ApiVersion),
    Alarm(Alarm),
    Quota(u64),
    Budget(u64, u64),
    AwaitsRevisionJump,
}

const DOWNGRADE_ITEM: u8 = 3;
const ALARM_ITEM: u8 = 4;
const QUOTA_ITEM: u8 = 5;
const BUDGET_ITEM: u8 = 6;
const REVISION_JUMP_ITEM: u8 = 7;

impl Cluster {
    fn item(&self, position: usize) -> Option<Item> {
        let downgrade = self.downgrade.map(Item::Downgrade);
        let alarms = self.alarms.iter().map(Item::Alarm);
        let budgets = self.budgets.iter().map(|(&member, &bytes)| Item::Budget(member, bytes));
        downgrade
            .into_iter()
            .chain(alarms)
            .chain(self.quota_bytes.map(Item::Quota))
            .chain(budgets)
            .chain(self.awaits_revision_jump.then_some(Item::AwaitsRevisionJump))
            .nth(position)
    }

    /// The number of the table's items in a checkpoint.
    fn len(&self) -> u64 {
        let optional = u64::from(self.downgrade.is_some()) + u64::from(self.quota_bytes.is_some());
        (self.alarms.iter().len() + self.budgets.len()) as u64
            + optional
            + u64::from(self.awaits_revision_jump)
    }
}

fn take_item(reader: &mut Reader<'_>) -> Result<Item, DecodeError> {
    match reader.byte("cluster item")? {
        DOWNGRADE_ITEM => take_version(reader).map(Item::Downgrade),
        ALARM_ITEM => Alarm::decode(reader).map(Item::Alarm),
        QUOTA_ITEM => reader.varint().map(Item::Quota),
        BUDGET_ITEM => Ok(Item::Budget(reader.varint()?, reader.varint()?)),
        REVISION_JUMP_ITEM => Ok(Item::AwaitsRevisionJump),
        other => Err(DecodeError::UnknownTag("cluster item", other)),
    }
}

/// An encoder of the cluster table's items for a checkpoint.
struct ClusterItems {
    cluster: Cluster,
    next: usize,
}

impl Items for ClusterItems {
    fn put_next(&mut self, out: &mut Vec<u8>) -> bool {
        match self.cluster.item(self.next) {
            Some(Item::Downgrade(ApiVersion { major, minor })) => {
                out.extend([DOWNGRADE_ITEM, major, minor]);
            }
            Some(Item::Alarm(alarm)) => {
                out.push(ALARM_ITEM);
                alarm.encode(out);
            }
            Some(Item::Quota(bytes)) => {
                out.push(QUOTA_ITEM);
                put_varint(bytes, out);
            }
            Some(Item::Budget(member, bytes)) => {
                out.push(BUDGET_ITEM);
                put_varint(member, out);
                put_varint(bytes, out);
            }
            Some(Item::AwaitsRevisionJump) => out.push(REVISION_JUMP_ITEM),
            None => return false,
        }
        self.next += 1;
        true
    }
}

const DOMAIN: u64 = 5;

impl Table for Cluster {
    fn hash(&self) -> u64 {
        let hasher = Hasher::new(DOMAIN);
        let downgrade =
            self.downgrade.map(|version| [0, version.major.into(), version.minor.into()]);
        let hasher = downgrade.into_iter().flatten().fold(hasher, Hasher::word);
        let alarms = self
            .alarms
            .iter()
            .flat_map(|alarm| [0, ALARM_ITEM.into(), alarm.kind as u64, alarm.member]);
        let quota = self.quota_bytes.into_iter().flat_map(|bytes| [0, QUOTA_ITEM.into(), bytes]);
        let budgets = self
            .budgets
            .iter()
            .flat_map(|(&member, &bytes)| [0, BUDGET_ITEM.into(), member, bytes]);
        let jump = self.awaits_revision_jump.then_some(REVISION_JUMP_ITEM.into());
        alarms.chain(quota).chain(budgets).chain(jump).fold(hasher, Hasher::word).finish()
    }

    /// Returns zero: this table is tiny, and clients expect the reported database size to be that
    /// of the keys, as in etcd.
    fn size_bytes(&self) -> u64 {
        0
    }

    /// Returns the size of the whole table, since even an incremental checkpoint contains all of
    /// it.
    fn part_bytes(&self, _since: Cursor) -> u64 {
        self.checkpoint_bytes()
    }

    fn checkpoint_bytes(&self) -> u64 {
        const ITEM_BYTES: u64 = 22;
        ITEM_BYTES * self.len()
    }

    fn items(&self, _since: Cursor) -> Box<dyn Items> {
        Box::new(ClusterItems { cluster: self.clone(), next: 0 })
    }

    fn item_count(&self) -> Option<u64> {
        Some(self.len())
    }

    fn begin_part(&mut self, _header: &Header) {
        *self = Self::default();
    }

    fn restore(
        &mut self,
        item: &mut Reader<'_>,
        progress: &mut Progress,
    ) -> Result<(), CheckpointError> {
        let item = take_item(item)?;
        if progress.is_known {
            return Ok(());
        }
        match item {
            Item::AwaitsRevisionJump => self.awaits_revision_jump = true,
            Item::Quota(bytes) => self.quota_bytes = Some(bytes),
            Item::Budget(member, bytes) => self.set_budget(member, bytes),
            Item::Downgrade(target) => self.downgrade = Some(target),
            Item::Alarm(alarm) => {
                require(self.alarms.iter().len() < MAX_ALARMS, "too many alarms")?;
                self.alarms.raise(alarm);
            }
        }
        Ok(())
    }

    fn verify(
        &self,
        item: &mut Reader<'_>,
        progress: &mut Progress,
    ) -> Result<(), CheckpointError> {
        let expected = self.item(progress.position());
        require(Some(take_item(item)?) == expected, "a cluster item does not match the state")
    }

    fn check_invariants(&self) {
        assert!(self.alarms.iter().len() <= MAX_ALARMS, "the number of alarms is bounded");
    }
}
