//! The limits with which this member proposes idempotency keys.

use std::num::NonZeroU32;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use tenure_replica::KeyLimits;
use tenure_store::Store;

/// The default space for keys is the smallest memory budget of all members, divided by this number.
const BUDGET_DIVISOR: u64 = 16;
/// The default space in a cluster whose members have no memory budget, in bytes.
const UNBUDGETED_BYTES: u64 = 1 << 30;

/// The settings for idempotency keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct KeyOptions {
    /// The time for which a key is remembered. It is rounded up to whole seconds.
    pub retention: Duration,
    /// The memory that all keys may take, in bytes; `None` for a share of the memory budget.
    pub max_bytes: Option<u64>,
}

impl Default for KeyOptions {
    fn default() -> KeyOptions {
        KeyOptions { retention: Duration::from_mins(10), max_bytes: None }
    }
}

/// The retention of idempotency keys, and the space that they currently have.
pub(crate) struct KeySpace {
    options: KeyOptions,
    default_bytes: AtomicU64,
}

impl KeySpace {
    pub(crate) fn new(options: KeyOptions) -> KeySpace {
        KeySpace { options, default_bytes: UNBUDGETED_BYTES.into() }
    }

    /// Follows the memory budgets that the members have published in `store`.
    pub(crate) fn update(&self, store: &Store) {
        let smallest = store.memory_budgets().values().min();
        self.default_bytes
            .store(smallest.map_or(UNBUDGETED_BYTES, |it| it / BUDGET_DIVISOR), Relaxed);
    }

    pub(crate) fn limits(&self) -> KeyLimits {
        let seconds = self.options.retention.as_nanos().div_ceil(1_000_000_000);
        let seconds = u32::try_from(seconds).unwrap_or(u32::MAX);
        KeyLimits {
            retention_s: NonZeroU32::new(seconds).unwrap_or(NonZeroU32::MIN),
            max_bytes: self.options.max_bytes.unwrap_or_else(|| self.default_bytes.load(Relaxed)),
        }
    }
}
