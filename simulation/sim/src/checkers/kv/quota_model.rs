//! A minimal reference model of the quotas of prefixes. It keeps only the limits, and
//! counts each usage from scratch.

use std::collections::BTreeMap;

use bytes::Bytes;
use tenure_store::{PrefixQuota, QuotaLimits, QuotaRejection};

/// The limits and the usage of each prefix that has a quota.
pub(crate) type Usage = BTreeMap<Bytes, PrefixQuota>;

/// The limits of each prefix.
#[derive(Clone, Default, Debug)]
pub(crate) struct QuotaModel(BTreeMap<Bytes, QuotaLimits>);

impl QuotaModel {
    /// Sets or removes a quota, unless its prefix overlaps that of another.
    pub(crate) fn set(&mut self, prefix: &Bytes, limits: QuotaLimits) {
        self.0.remove(prefix);
        let overlaps = self.0.keys().any(|it| it.starts_with(prefix) || prefix.starts_with(it));
        if !overlaps && limits != QuotaLimits::default() {
            self.0.insert(prefix.clone(), limits);
        }
    }

    /// Counts the usage of `pairs`, which are all current keys with the lengths of their values.
    pub(crate) fn count(&self, pairs: &(impl Iterator<Item = (Bytes, usize)> + Clone)) -> Usage {
        let count = |(prefix, &limits): (&Bytes, &QuotaLimits)| {
            let within = pairs.clone().filter(|(key, _)| key.starts_with(prefix));
            let sizes: Vec<u64> = within.map(|(key, len)| (key.len() + len) as u64).collect();
            let quota = PrefixQuota { limits, keys: sizes.len() as u64, bytes: sizes.iter().sum() };
            (prefix.clone(), quota)
        };
        self.0.iter().map(count).collect()
    }
}

/// Returns the rejection of a write that would change the usage from `before` to `after`, if any.
pub(crate) fn rejection(before: &Usage, after: &Usage) -> Option<QuotaRejection> {
    before.values().zip(after.values()).find_map(|(before, after)| {
        let max_keys = before.limits.count.unwrap_or(u64::MAX).max(before.keys);
        let max_bytes = before.limits.bytes.unwrap_or(u64::MAX).max(before.bytes);
        let by_keys = (after.keys > max_keys).then_some(QuotaRejection::KeysExceeded);
        by_keys.or((after.bytes > max_bytes).then_some(QuotaRejection::BytesExceeded))
    })
}
