//! The running statistics that the four-letter words report.

use std::collections::BTreeMap;

use hashbrown::HashMap;
use tokio::time::Instant;

/// The maximum number of top-level znodes for which quotas or traffic are reported.
pub(super) const MAX_NAMESPACES: usize = 1_000;
/// The maximum length of the name of such a znode, in bytes.
const MAX_NAMESPACE_BYTES: usize = 255;

/// A summary of a series of measurements.
#[derive(Clone, Copy, Default)]
pub(super) struct Summary {
    pub(super) count: u64,
    pub(super) sum: u64,
    pub(super) min: u64,
    pub(super) max: u64,
    pub(super) last: u64,
}

impl Summary {
    pub(super) fn record(&mut self, value: u64) {
        self.append(Summary { count: 1, sum: value, min: value, max: value, last: value });
    }

    /// Adds the measurements of a later series.
    pub(super) fn append(&mut self, later: Summary) {
        if later.count > 0 {
            *self = Summary {
                count: self.count + later.count,
                sum: self.sum.saturating_add(later.sum),
                min: if self.count == 0 { later.min } else { self.min.min(later.min) },
                max: self.max.max(later.max),
                last: later.last,
            };
        }
    }

    pub(super) fn average(&self) -> u64 {
        self.sum / self.count.max(1)
    }
}

/// The statistics of a member's ZooKeeper port, since the member's start or the last `srst`.
#[derive(Clone, Default)]
pub(super) struct Statistics {
    pub(super) received: u64,
    pub(super) sent: u64,
    /// The times from a request's arrival to its result.
    pub(super) latency_us: Summary,
    pub(super) read_latency_us: Summary,
    pub(super) update_latency_us: Summary,
    pub(super) response_bytes: Summary,
    /// The approximate sizes of the batches that this member has proposed.
    pub(super) proposal_bytes: Summary,
    /// The periods in which this member has known no leader.
    pub(super) election_us: Summary,
    /// The time at which this member learned of the current leader.
    pub(super) leader_since: Option<Instant>,
    pub(super) failed_logins: u64,
    /// The number of writes that hard limits have rejected, by [`namespace`].
    pub(super) over_quota: BTreeMap<String, u64>,
    /// The sizes of the successful writes, by [`namespace`].
    pub(super) written: HashMap<Box<[u8]>, Summary>,
}

impl Statistics {
    /// Begins the statistics of clients again.
    pub(super) fn reset(&mut self) {
        let Statistics { election_us, leader_since, .. } = *self;
        *self = Statistics { election_us, leader_since, ..Statistics::default() };
    }

    /// Counts the bytes of a successful write for the top-level znode of its path.
    pub(super) fn on_write(&mut self, path: &[u8], bytes: u64) {
        let Some(name @ [_, ..]) = path.split(|&byte| byte == b'/').nth(1) else { return };
        if let Some(summary) = self.written.get_mut(name) {
            summary.record(bytes);
        } else if self.written.len() < MAX_NAMESPACES && namespace(path).is_some() {
            self.written.entry(name.into()).or_default().record(bytes);
        }
    }

    /// Records the end of an election.
    pub(super) fn on_elected(&mut self, began: Instant) {
        self.election_us.record(began.elapsed().as_micros() as u64);
        self.leader_since = Some(Instant::now());
    }

    /// Counts a write that the quota of `path` has rejected.
    pub(super) fn on_over_quota(&mut self, path: &[u8]) {
        if let Some(name) = namespace(path)
            && (self.over_quota.len() < MAX_NAMESPACES || self.over_quota.contains_key(name))
        {
            *self.over_quota.entry(name.to_owned()).or_default() += 1;
        }
    }
}

/// Returns the first component of `path`, by which ZooKeeper groups its statistics;
/// `None` if it is not fit to be part of a key.
pub(super) fn namespace(path: &[u8]) -> Option<&str> {
    let name =
        path.split(|&byte| byte == b'/').nth(1).filter(|it| it.len() <= MAX_NAMESPACE_BYTES)?;
    std::str::from_utf8(name).ok().filter(|name| !name.contains(char::is_whitespace))
}
