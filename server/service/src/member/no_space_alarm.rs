//! The NOSPACE alarm, as one member reports it to its clients.

use std::sync::{Mutex, MutexGuard, PoisonError};

use tenure_net::LogThrottle;
use tenure_raft::NodeId;
use tokio::sync::mpsc;

/// The number of unlogged warnings beyond which further ones are dropped.
const MAX_WARNINGS: usize = 8;

/// A change in the use of space, which a background task logs with the largest prefixes.
pub(crate) enum SpaceWarning {
    QuotaLow {
        percent: u64,
    },
    QuotaHigh {
        percent: u64,
    },
    QuotaExceeded {
        percent: u64,
    },
    IndexFull {
        limit_bytes: u64,
    },
    /// Writes were rejected, which may also be due to full disks.
    Refused {
        times: u64,
    },
}

/// This member's view of the NOSPACE alarm, which is not part of the replicated state.
///
/// Normally the alarm lists the members that are short of space. After this member has rejected a
/// write for lack of space, the alarm stays raised until it is disarmed or a put is applied. After
/// it is disarmed, it stays off until the next rejection or the next put.
pub struct NoSpaceAlarm {
    latch: Mutex<Latch>,
    refusals: Mutex<LogThrottle>,
    pub(crate) warnings: mpsc::Sender<SpaceWarning>,
}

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
    pub(crate) fn new() -> (NoSpaceAlarm, mpsc::Receiver<SpaceWarning>) {
        let (warnings, receiver) = mpsc::channel(MAX_WARNINGS);
        (NoSpaceAlarm { latch: Mutex::default(), refusals: Mutex::default(), warnings }, receiver)
    }

    fn lock(&self) -> MutexGuard<'_, Latch> {
        self.latch.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Raises the alarm, because a write was rejected for lack of space.
    pub fn raise(&self, status: &tenure_kv::Status) {
        *self.lock() = Latch::Raised(status.operations.puts);
        if let Some(times) = self.refusals.lock().unwrap_or_else(PoisonError::into_inner).record() {
            let _ = self.warnings.try_send(SpaceWarning::Refused { times });
        }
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
