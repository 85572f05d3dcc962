//! Slows down a tenant whose history would otherwise fill the cluster.
//!
//! The history of a prefix does not count towards its quota, because a tenant cannot compact it.
//! Instead, the rate at which a prefix with a quota may grow the state falls as its own history
//! displaces the free space. A tenant with little history keeps a high rate. Every member counts
//! the history in its own copy of the state, so writes through other members count too.

use std::collections::BTreeMap;
use std::ops::Bound::{Included, Unbounded};

use bytes::Bytes;
use tenure_kv::{KvReplica, Replica};
use tenure_net::LogThrottle;
use tenure_store::{RECORD_OVERHEAD_BYTES, Snapshot, is_movable};
use tenure_usage::escape;
use tokio::time::{Duration, sleep};

use crate::service::Service;

/// Interval at which the history is counted, and the rates are adjusted.
const INTERVAL: Duration = Duration::from_millis(250);
/// The time in which one member lets a prefix use up its remaining allowance, in seconds. It is
/// long enough that all members together do not overshoot within an [`INTERVAL`].
const HORIZON_S: u64 = 10;
/// The history that a prefix may have, as a multiple of the free space.
const HISTORY_PER_FREE_BYTE: u64 = 3;
/// The time in which one member lets a prefix without an allowance use up the free space, in
/// seconds. The tenant can thus still take locks, and the free space never runs out.
const TRICKLE_HORIZON_S: u64 = 24 * 3600;

/// The history of the prefixes that have a quota, up to one revision.
#[derive(Default)]
struct History {
    /// The bytes of each prefix that count towards the storage quota, and the memory budget.
    bytes: BTreeMap<Bytes, [u64; 2]>,
    revision: i64,
    /// The compact revision and the hash of the quotas for which `bytes` is valid.
    basis: Option<(i64, u64)>,
}

impl History {
    /// Counts the changes since the last call. After a compaction, counts the remaining history.
    fn update(&mut self, state: &Snapshot) {
        let basis = Some((state.compact_revision(), state.quotas().limits_hash()));
        if std::mem::replace(&mut self.basis, basis) != basis {
            self.bytes = state.quotas().prefixes().map(|(it, _)| (it.clone(), [0, 0])).collect();
            self.revision = state.compact_revision();
        }
        for (key, value_bytes) in state.history_sizes_after(self.revision) {
            let last = self.bytes.range_mut::<[u8], _>((Unbounded, Included(key))).next_back();
            if let Some((_, [stored, in_memory])) = last.filter(|(it, _)| key.starts_with(it)) {
                let record_bytes = RECORD_OVERHEAD_BYTES + key.len() as u64;
                let inline_bytes = if is_movable(value_bytes, false) { 0 } else { value_bytes };
                *stored += record_bytes + value_bytes as u64;
                *in_memory += record_bytes + inline_bytes as u64;
            }
        }
        self.revision = state.revision();
    }

    /// Returns the bytes per second by which `prefix` may grow the state. There is no limit in a
    /// cluster that is unlimited, or is full and so rejects the writes anyway.
    fn rate(&self, prefix: &Bytes, free: [Option<u64>; 2]) -> Option<u64> {
        let own = self.bytes.get(prefix)?;
        let rates = own.iter().zip(free).filter_map(|(own, free)| {
            let free = free.filter(|&free| free > 0)?;
            let allowance = free.saturating_sub(own / HISTORY_PER_FREE_BYTE);
            Some((allowance / HORIZON_S).max(free / TRICKLE_HORIZON_S).max(1))
        });
        rates.min()
    }

    /// Returns the prefix with the most history, if that history exceeds the free space.
    fn largest_offender(&self, free: [Option<u64>; 2]) -> Option<(&Bytes, u64)> {
        let exceeds = |own: &[u64; 2]| {
            own.iter().zip(free).any(|(&own, free)| free.is_some_and(|free| own > free))
        };
        let offenders = self.bytes.iter().filter(|(_, own)| exceeds(own));
        offenders.map(|(prefix, own)| (prefix, own[0])).max_by_key(|&(_, bytes)| bytes)
    }
}

/// Adjusts the growth rates until the member stops.
pub(crate) async fn run(service: Service) {
    let writes = &service.shared.writes;
    let mut history = History::default();
    let mut warnings = LogThrottle::default();
    loop {
        while !writes.has_prefixes() {
            writes.quotas_changed.notified().await;
        }
        let snapshot = |replica: &Replica| replica.store().snapshot();
        let Ok(state) = service.member().inspect(snapshot).await else { return };
        let free = state.free_bytes();
        let count = service.pool().run_promptly(move || {
            history.update(&state);
            history
        });
        let Ok(counted) = count.await else { return };
        history = counted;
        writes.set_growth_rates(|prefix| history.rate(prefix, free));
        if let Some((prefix, history_bytes)) = history.largest_offender(free)
            && warnings.record().is_some()
        {
            tracing::warn!(
                prefix = %escape(prefix),
                history_bytes,
                "the history of a prefix exceeds the free space; slowing down its writes. \
                 Compact, or lower the tenant's write rate"
            );
        }
        sleep(INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use tenure_store::{ClusterCommand, Command, PutRequest, QuotaCommand, QuotaLimits, Store};

    use super::*;

    fn apply(store: &mut Store, command: &Command) {
        store.apply(store.applied_index() + 1, command).result.expect("there is space");
    }

    #[test]
    fn a_tenant_at_its_rate_never_fills_the_cluster_and_a_compaction_restores_its_rate() {
        const QUOTA_BYTES: u64 = 1_000_000;
        let mut store = Store::new();
        apply(&mut store, &Command::Cluster(ClusterCommand::SetQuota(Some(QUOTA_BYTES))));
        let [noisy, quiet] = ["/noisy/", "/quiet/"].map(Bytes::from);
        for prefix in [&noisy, &quiet] {
            let limits = QuotaLimits { count: Some(1), bytes: None };
            apply(&mut store, &Command::Quotas(QuotaCommand::SetQuota(prefix.clone(), limits)));
        }
        let mut history = History::default();
        let mut rate_of = |store: &Store, prefix| {
            history.update(&store.snapshot());
            history.rate(prefix, store.snapshot().free_bytes()).expect("there is a limit")
        };
        // Five members admit writes, for five minutes.
        for _ in 0..1200 {
            let value = vec![0; rate_of(&store, &noisy) as usize * 5 / 4].into();
            let put = PutRequest { key: noisy.clone(), value, ..PutRequest::default() };
            if put.value.len() >= RECORD_OVERHEAD_BYTES as usize {
                apply(&mut store, &Command::put(put));
            }
        }
        assert!((QUOTA_BYTES / 2..QUOTA_BYTES * 4 / 5).contains(&store.size_bytes()));
        assert!(rate_of(&store, &noisy) < 200 && rate_of(&store, &quiet) > 20_000);
        let compact = Command::compact(store.revision());
        apply(&mut store, &compact);
        assert!(rate_of(&store, &noisy) > 90_000);
    }
}
