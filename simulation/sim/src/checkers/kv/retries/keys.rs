//! The executions of writes with idempotency keys.

use std::collections::BTreeMap;

use tenure_replica::{KEY_BYTES, KeyLimits};

use super::{Entry, Past};
use crate::workload::OperationId;

const SECOND_US: u64 = 1_000_000;

#[derive(Clone, Debug)]
struct Execution {
    operation: OperationId,
    index: u64,
    user: Option<String>,
    time_us: u64,
    expires_us: u64,
    bytes: u64,
}

/// The space that keys take, in bytes: all of them, and those of one user.
#[derive(Clone, Copy, Default)]
struct Usage {
    all: u64,
    own: u64,
}

/// All executions of writes with a key.
#[derive(Clone, Default, Debug)]
pub(super) struct KeyRecord {
    /// The executions, in the order of the log.
    executions: Vec<Execution>,
    /// The positions of each key's executions.
    by_number: BTreeMap<u32, Vec<usize>>,
    longest_retention_us: u64,
}

impl KeyRecord {
    pub(super) fn add(
        &mut self,
        operation: OperationId,
        number: u32,
        limits: KeyLimits,
        entry: &Entry,
        kept_bytes: u64,
    ) {
        let retention_us = u64::from(limits.retention_s.get()) * SECOND_US;
        self.longest_retention_us = self.longest_retention_us.max(retention_us);
        self.by_number.entry(number).or_default().push(self.executions.len());
        self.executions.push(Execution {
            operation,
            index: entry.index,
            user: entry.user.clone(),
            time_us: entry.time_us,
            expires_us: entry.time_us + retention_us,
            bytes: KEY_BYTES + kept_bytes,
        });
    }

    /// Examines the executions before `entry` for an attempt of `operation`.
    pub(super) fn past(
        &self,
        operation: OperationId,
        number: u32,
        KeyLimits { max_bytes, .. }: KeyLimits,
        entry: &Entry,
    ) -> Past {
        let (least, most) = self.usage(entry);
        // A user may take four fifths of the space, and may be refused once that much is in use.
        let is_share = |bytes: u64| 5 * bytes >= 4 * max_bytes;
        let mut past = Past {
            is_full: least.all >= max_bytes || is_share(least.own),
            may_be_full: most.all >= max_bytes || most.own > 0 && is_share(most.all),
            ..Past::default()
        };
        let positions = self.by_number.get(&number).into_iter().flatten();
        for it in positions.map(|&at| &self.executions[at]).filter(|it| it.index < entry.index) {
            let is_live = entry.time_us < it.expires_us;
            // All attempts of an operation come from one user, with or without authentication.
            if it.operation == operation {
                past.was_executed = true;
                past.is_protected |= is_live;
            } else if it.user == entry.user {
                past.was_taken = true;
                past.is_taken |= is_live;
            }
        }
        past
    }

    /// Returns the least and the most space that the keys may take at `entry`. An expired key may
    /// keep its space for as long as an older key lives.
    fn usage(&self, entry: &Entry) -> (Usage, Usage) {
        let before = self.executions.iter().rev().skip_while(|it| it.index >= entry.index);
        let (mut least, mut most) = (Usage::default(), Usage::default());
        for it in before.take_while(|it| entry.time_us < it.time_us + self.longest_retention_us) {
            let own = if it.user.is_some() && it.user == entry.user { it.bytes } else { 0 };
            most = Usage { all: most.all + it.bytes, own: most.own + own };
            if entry.time_us < it.expires_us {
                least = Usage { all: least.all + it.bytes, own: least.own + own };
            }
        }
        (least, most)
    }
}
