//! The NOSPACE alarm as a member shows it.

use std::sync::{Mutex, MutexGuard, PoisonError};

use tenure_raft::NodeId;

/// How this member shows a lack of space. After it has refused a put, the alarm stays until it is
/// disarmed or a put succeeds. Once it is disarmed, it stays off until the next refusal.
#[derive(Default)]
pub struct NoSpaceAlarm(Mutex<Latch>);

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Latch {
    #[default]
    Unset,
    /// With the number of puts that had been applied then.
    Raised(u64),
    Disarmed(u64),
}

impl NoSpaceAlarm {
    fn lock(&self) -> MutexGuard<'_, Latch> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A write was refused for lack of space.
    pub fn raise(&self, status: &tenure_kv::Status) {
        *self.lock() = Latch::Raised(status.operations.puts);
    }

    /// A write to znodes was accepted. Those do not count as puts, and ZooKeeper's clients know of
    /// no alarm to disarm.
    pub fn lower(&self) {
        let mut latch = self.lock();
        if matches!(*latch, Latch::Raised(_)) {
            *latch = Latch::Unset;
        }
    }

    /// An operator has disarmed it.
    pub fn disarm(&self, status: &tenure_kv::Status) {
        *self.lock() = Latch::Disarmed(status.operations.puts);
    }

    /// The members for which the alarm is shown.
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
