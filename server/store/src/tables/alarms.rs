//! Alarms: conditions that all members know of, until an operator disarms them.
//!
//! ```text
//! alarm = kind:u8 member:varint     1 no space, 2 corrupt, 3 diverged
//! ```

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::wire::{DecodeError, Reader, put_varint};

/// The most alarms at a time; more are ignored. A cluster has fewer members.
pub const MAX_ALARMS: usize = 64;

/// A condition of one member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Alarm {
    /// What is wrong.
    pub kind: AlarmKind,
    /// The id of the member, or 0 if it is not known which one.
    pub member: u64,
}

/// What is wrong with a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum AlarmKind {
    /// It has no space for more data: no member executes commands that add any. Raised by an
    /// operator. (Members that notice it themselves need no alarm: see
    /// docs/internals/adr/0012-a-full-disk.md.)
    NoSpace,
    /// The data cannot be trusted: no member executes writes. Raised by an operator, or by the
    /// leader when the states of the members differ and no quorum agrees on one.
    Corrupt,
    /// Its state differs from the one that a quorum agrees on: it stops. The others go on.
    Diverged,
}

const NO_SPACE: u8 = 1;
const CORRUPT: u8 = 2;
const DIVERGED: u8 = 3;

impl Alarm {
    pub(super) fn encode(self, out: &mut Vec<u8>) {
        out.push(match self.kind {
            AlarmKind::NoSpace => NO_SPACE,
            AlarmKind::Corrupt => CORRUPT,
            AlarmKind::Diverged => DIVERGED,
        });
        put_varint(self.member, out);
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<Alarm, DecodeError> {
        let kind = match reader.byte("alarm")? {
            NO_SPACE => AlarmKind::NoSpace,
            CORRUPT => AlarmKind::Corrupt,
            DIVERGED => AlarmKind::Diverged,
            other => return Err(DecodeError::UnknownTag("alarm", other)),
        };
        Ok(Alarm { kind, member: reader.varint()? })
    }
}

/// The alarms in force.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Alarms(Arc<BTreeSet<Alarm>>);

impl Alarms {
    pub(super) fn raise(&mut self, alarm: Alarm) {
        if self.0.len() < MAX_ALARMS {
            Arc::make_mut(&mut self.0).insert(alarm);
        }
    }

    pub(super) fn disarm(&mut self, alarm: Alarm) {
        if self.0.contains(&alarm) {
            Arc::make_mut(&mut self.0).remove(&alarm);
        }
    }

    /// A removed member has no alarms.
    pub(super) fn forget(&mut self, member: u64) {
        if self.0.iter().any(|alarm| alarm.member == member) {
            Arc::make_mut(&mut self.0).retain(|alarm| alarm.member != member);
        }
    }

    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = Alarm> + '_ {
        self.0.iter().copied()
    }
}
