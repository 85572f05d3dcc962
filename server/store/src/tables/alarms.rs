//! Alarms: replicated reports of a member's problem, which stay active until an operator disarms
//! them.
//!
//! ```text
//! alarm = kind:u8 member:varint     1 no space, 2 corrupt, 3 diverged
//! ```

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::wire::{DecodeError, Reader, put_varint};

/// The maximum number of active alarms; further alarms are ignored. It exceeds the number of
/// members in a cluster.
pub const MAX_ALARMS: usize = 64;

/// A report that a member has a problem.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Alarm {
    /// The kind of problem.
    pub kind: AlarmKind,
    /// The id of the affected member, or 0 if that member is not known.
    pub member: u64,
}

/// The kind of problem that an [`Alarm`] reports.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum AlarmKind {
    /// The member has no space for more data, so no member executes commands that add data. Raised
    /// by an operator. (A member that detects a full disk itself needs no alarm: see
    /// docs/internals/design/storage.md.)
    NoSpace,
    /// The data cannot be trusted, so no member executes writes. Raised by an operator, or by the
    /// leader when the members' states differ and no quorum agrees on any state.
    Corrupt,
    /// The member's state differs from the state that a quorum agrees on. That member stops, and
    /// the other members continue.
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

/// The set of active alarms.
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

    /// Clears the alarms of a member that was removed.
    pub(super) fn forget(&mut self, member: u64) {
        if self.0.iter().any(|alarm| alarm.member == member) {
            Arc::make_mut(&mut self.0).retain(|alarm| alarm.member != member);
        }
    }

    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = Alarm> + '_ {
        self.0.iter().copied()
    }
}
