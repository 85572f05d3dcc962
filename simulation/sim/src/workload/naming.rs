//! The choice of serial numbers and idempotency keys for a client's writes.

use std::num::NonZeroU32;

use tenure_replica::KeyLimits;
use tenure_sim_cluster::{CERTAIN_PPM, Random};

use super::attempt::WriteName;
use super::keys::OperationId;
use crate::plan::RetryPlan;

/// The probability that a client skips a serial number, and that it uses one which it has skipped.
/// This is how the writes of many threads reach the log.
const REORDER_PPM: u32 = CERTAIN_PPM / 8;
/// The probability that a write goes through a member with another setting or an older level.
const ODD_MEMBER_PPM: u32 = CERTAIN_PPM / 16;

/// A client's session: a lease and a serial number that the client attaches to its writes, so that
/// it can retry them safely.
#[derive(Clone, Debug)]
pub(crate) struct Session {
    pub(crate) lease: i64,
    /// Whether the client has been notified that the lease is granted.
    pub(crate) is_granted: bool,
    /// The highest serial number that was used or skipped.
    highest: u64,
    skipped: Vec<u64>,
}

impl Session {
    pub(super) fn new(lease: i64) -> Session {
        Session { lease, is_granted: false, highest: 0, skipped: Vec::new() }
    }

    /// Returns the next serial number, for a write without a fingerprint.
    pub(super) fn next_in_order(&mut self) -> WriteName {
        self.highest += 1;
        WriteName::Serial { session: self.lease, serial: self.highest, window: None }
    }

    /// Draws an unused serial number, and the form of its write.
    pub(super) fn draw(&mut self, plan: &RetryPlan, random: &mut Random) -> WriteName {
        let is_old_form = self.highest < plan.old_form_writes || random.chance(ODD_MEMBER_PPM);
        if random.chance(REORDER_PPM) {
            self.highest += 1;
            self.skipped.push(self.highest);
        }
        let serial = if !self.skipped.is_empty() && random.chance(REORDER_PPM / 2) {
            self.skipped.swap_remove(random.below(self.skipped.len() as u64) as usize)
        } else {
            self.highest += 1;
            self.highest
        };
        let window = (!is_old_form).then_some(plan.session_window);
        WriteName::Serial { session: self.lease, serial, window }
    }
}

/// Draws a new idempotency key for the operation `id`.
pub(super) fn draw_key(id: OperationId, plan: &RetryPlan, random: &mut Random) -> WriteName {
    let retention_s = NonZeroU32::new(plan.key_retention_s)
        .filter(|_| !random.chance(ODD_MEMBER_PPM))
        .unwrap_or(NonZeroU32::MIN);
    let limits = KeyLimits { retention_s, max_bytes: plan.key_space_bytes };
    WriteName::Key { number: id.0, limits }
}

/// Picks an item of `items`, usually one of the last few. Returns `None` if there is none.
pub(super) fn pick_recent<T: Copy>(items: &[T], random: &mut Random) -> Option<T> {
    let most = random.pick(&[2, 8, 64, usize::MAX]).min(items.len());
    (most > 0).then(|| random.pick(&items[items.len() - most..]))
}
