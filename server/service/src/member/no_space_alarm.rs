//! The NOSPACE alarm, as one member reports it to its clients.

use std::sync::{Mutex, MutexGuard, PoisonError};

use tenure_raft::NodeId;

/// This member's view of the NOSPACE alarm, which is not part of the replicated state.
///
/// Normally the alarm lists the members that are short of space. After this member has rejected a
/// write for lack of space, the alarm stays raised until it is disarmed or a put is applied. After
/// it is disarmed, it stays off until the next rejection or the next put.
#[derive(Default)]
pub struct NoSpaceAlarm(Mutex<Latch>);

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Latch {
    #[default]
    Unset,
    /// A write was rejected for lack of space. The number is the count of applied puts at that
    /// time; the alarm stays raised until that count changes.
    Raised(u64),
    Disarmed(u64),
}

impl NoSpaceAlarm {
    fn lock(&self) -> MutexGuard<'_, Latch> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Raises the alarm, because a write was rejected for lack of space.
    pub fn raise(&self, status: &tenure_kv::Status) {
        *self.lock() = Latch::Raised(status.operations.puts);
    }

    /// Clears a raised alarm, because a write to znodes that needs space has succeeded.
    ///
    /// An applied put also clears the alarm, but znode writes do not count as puts, and ZooKeeper
    /// clients have no way to disarm an alarm.
    pub fn lower(&self) {
        let mut latch = self.lock();
        if matches!(*latch, Latch::Raised(_)) {
            *latch = Latch::Unset;
        }
    }

    /// Disarms the alarm at an operator's request.
    pub fn disarm(&self, status: &tenure_kv::Status) {
        *self.lock() = Latch::Disarmed(status.operations.puts);
    }

    /// Returns the members for which the alarm is currently reported.
    pub fn members(&self, status: &tenure_kv::Status) -> Vec<NodeId> {
        match *self.lock() {
            Latch::Disarmed(puts) if puts == status.operations.puts => Vec::new(),
            Latch::Raised(puts)
                if puts == status.operations.puts && status.replica.short.is_empty() =>
            {
                vec![status.replica.raft.id]
            }
            _ => status.replica.short.clone(),
        }
    }
}
