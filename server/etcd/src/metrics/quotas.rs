//! The usage and the limits of the quotas of prefixes and of znodes.
//!
//! There can be many thousands of quotas, so only the fullest ones have samples. A scraper does
//! not log in, so a quota whose name is protected is labelled with its position in `quota list`. A
//! hash of the name would let the scraper confirm a guess.

use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use tenure_store::Snapshot;
use tenure_store::znodes::Limit;
use tenure_usage::escape;

/// The maximum number of quotas of each kind that have samples.
const MAX_EXPORTED: usize = 100;
/// The length to which the path of a subtree is cut, in bytes. No prefix is longer.
const MAX_NAME_BYTES: usize = 256;

/// The kinds of quota whose names a scraper may see.
#[derive(Clone, Copy, Default)]
pub(crate) struct PublicNames {
    pub(crate) prefixes: bool,
    pub(crate) subtrees: bool,
}

/// The usage of one resource, and its limit if it has one.
#[derive(Clone, Copy)]
struct Resource {
    used: u64,
    limit: Option<u64>,
}

/// The usage of a prefix or a subtree.
struct Usage<'a> {
    /// The prefix or path, if the scraper may see it.
    name: Option<&'a [u8]>,
    /// The position among the quotas of its kind, from 1.
    position: usize,
    keys: Resource,
    bytes: Resource,
}

impl Usage<'_> {
    /// The used share of the limit that is closest. A limit of zero needs no warning.
    fn share(&self) -> f64 {
        let share = |Resource { used, limit }| match limit {
            Some(limit @ 1..) => used as f64 / limit as f64,
            Some(0) | None => 0.0,
        };
        share(self.keys).max(share(self.bytes))
    }

    fn label(&self) -> String {
        let Some(name) = self.name else { return format!("hidden-{}", self.position) };
        // In OpenMetrics, `#` begins an exemplar.
        escape(&name[..name.len().min(MAX_NAME_BYTES)]).replace('#', "%23")
    }
}

/// Returns the fullest quotas, the fullest of all last.
fn fullest<'a>(quotas: impl Iterator<Item = Usage<'a>>) -> impl Iterator<Item = Usage<'a>> {
    let mut quotas: Vec<_> = quotas.collect();
    quotas.sort_by(|a, b| b.share().total_cmp(&a.share()));
    quotas.into_iter().take(MAX_EXPORTED).rev()
}

/// Registers the gauges of the fullest quotas in `state`.
pub(super) fn register(registry: &mut Registry, state: &Snapshot, public: PublicNames) {
    let prefixes = state.quotas().prefixes().zip(1..).map(|((name, quota), position)| Usage {
        name: public.prefixes.then_some(&name[..]),
        position,
        keys: Resource { used: quota.keys, limit: quota.limits.count },
        bytes: Resource { used: quota.bytes, limit: quota.limits.bytes },
    });
    let resource = |used: i64, limit: Option<Limit>| Resource {
        used: used as u64,
        limit: limit.map(|limit| limit.max as u64),
    };
    let subtrees = state.tree().quotas().zip(1..).map(|(quota, position)| Usage {
        name: public.subtrees.then_some(&quota.path[..]),
        position,
        keys: resource(quota.usage.count, quota.count_limit),
        bytes: resource(quota.usage.bytes, quota.byte_limit),
    });
    let prefixes = fullest(prefixes).map(|it| ("prefix", it));
    let subtrees = fullest(subtrees).map(|it| ("subtree", it));
    let families = [
        ("tenure_quota_used_keys", "Keys or znodes that count towards a quota"),
        ("tenure_quota_limit_keys", "A quota's limit on keys or znodes"),
        ("tenure_quota_used_bytes", "Bytes that count towards a quota"),
        ("tenure_quota_limit_bytes", "A quota's limit on bytes"),
    ]
    .map(|(name, help)| {
        let family = Family::<[(&str, String); 2], Gauge>::default();
        registry.register(name, help, family.clone());
        family
    });
    for (kind, usage) in prefixes.chain(subtrees) {
        let labels = [("kind", kind.to_owned()), ("name", usage.label())];
        let Usage { keys, bytes, .. } = usage;
        let values = [Some(keys.used), keys.limit, Some(bytes.used), bytes.limit];
        for (family, value) in families.iter().zip(values) {
            if let Some(value) = value {
                family.get_or_create(&labels).set(value.try_into().unwrap_or(i64::MAX));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn usage(name: &[u8], used: u64) -> Usage<'_> {
        let keys = Resource { used, limit: Some(10_000) };
        Usage { name: Some(name), position: 1, keys, bytes: Resource { used: 1, limit: None } }
    }

    #[test]
    fn only_the_fullest_quotas_are_exported() {
        let exported = fullest((0..1000).map(|used| usage(b"", used)));
        assert!(exported.map(|it| it.keys.used).eq(900..1000));
    }

    #[test]
    fn no_name_can_break_a_sample() {
        assert_eq!(usage(b"\"\\\n # {", 0).label(), "%22%5C%0A %23 {");
    }
}
