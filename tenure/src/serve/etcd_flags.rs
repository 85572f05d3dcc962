//! The flags of etcd 3.4 to 3.7, with the formats of their values, and the treatment of the flags
//! that Tenure does not implement.
//!
//! A flag that has no effect in Tenure is accepted, so that existing manifests work. Its value is
//! still validated, so that a typo is an error with either server. A flag for an unsupported
//! feature (the v2 API, say) is rejected if its value enables the feature: starting
//! without the feature would be worse than not starting. Such a flag is accepted if its value
//! enables nothing, or selects what Tenure does anyway.

use super::go;
use super::log_outputs::{self, DEFAULT_OUTPUTS, DEFAULT_ROTATION};

/// An etcd flag: its name, the format of its value, and its effect in Tenure.
pub(crate) struct EtcdFlag {
    pub(crate) name: &'static str,
    pub(crate) kind: Kind,
    pub(crate) effect: Effect,
}

/// The format of a flag's value.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Kind {
    /// A boolean. The value is optional, and must be attached with `=`.
    Bool,
    /// A switch that accepts any value, or none. Used for the flags that etcd itself ignores.
    Anything,
    Text,
    Unsigned {
        bits: u32,
    },
    Signed,
    Duration,
    /// URLs, separated by commas. An empty value keeps the default.
    Urls,
    /// One of the given words.
    Word(&'static [&'static str]),
    /// One or more of the given words, separated by commas.
    Words(&'static [&'static str]),
    /// Feature gates as `name=boolean`, separated by commas.
    FeatureGates,
}

/// The effect of an etcd flag in Tenure.
#[derive(Clone, Copy)]
pub(crate) enum Effect {
    /// Tenure implements the flag.
    Ours,
    /// The flag is accepted and ignored: it tunes etcd's internals, or cannot enable an unsupported
    /// feature.
    None,
    /// The flag is ignored if the predicate holds for its value, and rejected otherwise.
    NoneIf(fn(&str) -> bool),
}

const fn flag(name: &'static str, kind: Kind, effect: Effect) -> EtcdFlag {
    EtcdFlag { name, kind, effect }
}

const UINT: Kind = Kind::Unsigned { bits: 64 };
const OFF: Effect = Effect::NoneIf(|value| go::boolean(value) == Some(false));
const TLS_VERSIONS: &[&str] = &["", "TLS1.2", "TLS1.3"];

/// The flags of etcd 3.7, in the order in which etcd lists them.
const FLAGS: &[EtcdFlag] = &[
    // Member.
    flag("data-dir", Kind::Text, Effect::Ours),
    flag("wal-dir", Kind::Text, Effect::Ours),
    flag("listen-peer-urls", Kind::Urls, Effect::Ours),
    flag("listen-client-urls", Kind::Urls, Effect::Ours),
    flag("listen-client-http-urls", Kind::Urls, Effect::Ours),
    flag("listen-metrics-urls", Kind::Urls, Effect::Ours),
    flag("max-snapshots", UINT, Effect::None),
    flag("max-wals", UINT, Effect::None),
    flag("name", Kind::Text, Effect::Ours),
    flag("snapshot-count", UINT, Effect::Ours),
    flag("heartbeat-interval", UINT, Effect::Ours),
    flag("election-timeout", UINT, Effect::Ours),
    flag("initial-election-tick-advance", Kind::Bool, Effect::Ours),
    flag("quota-backend-bytes", Kind::Signed, Effect::Ours),
    flag("backend-bbolt-freelist-type", Kind::Text, Effect::None),
    flag("backend-batch-interval", Kind::Duration, Effect::None),
    flag("backend-batch-limit", Kind::Signed, Effect::None),
    flag("max-txn-ops", UINT, Effect::Ours),
    flag("max-request-bytes", UINT, Effect::Ours),
    flag("grpc-keepalive-min-time", Kind::Duration, Effect::None),
    flag("grpc-keepalive-interval", Kind::Duration, Effect::Ours),
    flag("grpc-keepalive-timeout", Kind::Duration, Effect::Ours),
    flag("socket-reuse-port", Kind::Bool, Effect::Ours),
    // SO_REUSEADDR is always set.
    flag("socket-reuse-address", Kind::Bool, Effect::None),
    flag("max-concurrent-streams", Kind::Unsigned { bits: 32 }, Effect::Ours),
    flag("raft-read-timeout", Kind::Duration, Effect::None),
    flag("raft-write-timeout", Kind::Duration, Effect::None),
    // Clustering.
    flag("initial-advertise-peer-urls", Kind::Urls, Effect::Ours),
    flag("advertise-client-urls", Kind::Urls, Effect::Ours),
    flag("discovery-endpoints", Kind::Text, Effect::Ours),
    flag("discovery-token", Kind::Text, Effect::Ours),
    flag("discovery-dial-timeout", Kind::Duration, Effect::Ours),
    flag("discovery-request-timeout", Kind::Duration, Effect::Ours),
    flag("discovery-keepalive-time", Kind::Duration, Effect::Ours),
    flag("discovery-keepalive-timeout", Kind::Duration, Effect::Ours),
    flag("discovery-insecure-transport", Kind::Bool, Effect::Ours),
    flag("discovery-insecure-skip-tls-verify", Kind::Bool, Effect::Ours),
    flag("discovery-cert", Kind::Text, Effect::Ours),
    flag("discovery-key", Kind::Text, Effect::Ours),
    flag("discovery-cacert", Kind::Text, Effect::Ours),
    flag("discovery-user", Kind::Text, Effect::Ours),
    flag("discovery-password", Kind::Text, Effect::Ours),
    flag(
        "discovery-fallback",
        Kind::Word(&["exit", "proxy"]),
        Effect::NoneIf(|value| value == "exit"),
    ),
    flag("discovery-srv", Kind::Text, Effect::Ours),
    flag("discovery-srv-name", Kind::Text, Effect::Ours),
    flag("initial-cluster", Kind::Text, Effect::Ours),
    flag("initial-cluster-state", Kind::Word(&["new", "existing"]), Effect::Ours),
    flag("initial-cluster-token", Kind::Text, Effect::Ours),
    flag("strict-reconfig-check", Kind::Bool, Effect::None),
    flag("pre-vote", Kind::Bool, Effect::None),
    // Security.
    flag("cert-file", Kind::Text, Effect::Ours),
    flag("key-file", Kind::Text, Effect::Ours),
    flag("client-cert-file", Kind::Text, Effect::Ours),
    flag("client-key-file", Kind::Text, Effect::Ours),
    flag("client-cert-auth", Kind::Bool, Effect::Ours),
    flag("client-crl-file", Kind::Text, Effect::Ours),
    flag("client-cert-allowed-hostname", Kind::Text, Effect::Ours),
    flag("trusted-ca-file", Kind::Text, Effect::Ours),
    flag("auto-tls", Kind::Bool, Effect::Ours),
    flag("peer-cert-file", Kind::Text, Effect::Ours),
    flag("peer-key-file", Kind::Text, Effect::Ours),
    flag("peer-client-cert-file", Kind::Text, Effect::Ours),
    flag("peer-client-key-file", Kind::Text, Effect::Ours),
    flag("peer-client-cert-auth", Kind::Bool, Effect::Ours),
    flag("peer-trusted-ca-file", Kind::Text, Effect::Ours),
    flag("peer-auto-tls", Kind::Bool, Effect::Ours),
    flag("self-signed-cert-validity", UINT, Effect::None),
    flag("peer-crl-file", Kind::Text, Effect::Ours),
    flag("peer-cert-allowed-cn", Kind::Text, Effect::Ours),
    flag("peer-cert-allowed-hostname", Kind::Text, Effect::Ours),
    flag("cipher-suites", Kind::Text, Effect::Ours),
    // With this flag, a member's certificate is accepted from any address.
    flag("peer-skip-client-san-verification", Kind::Bool, Effect::Ours),
    flag("tls-min-version", Kind::Word(TLS_VERSIONS), Effect::Ours),
    flag("tls-max-version", Kind::Word(TLS_VERSIONS), Effect::Ours),
    flag("cors", Kind::Text, Effect::Ours),
    flag("host-whitelist", Kind::Text, Effect::Ours),
    // Logging.
    flag("logger", Kind::Word(&["zap", "capnslog"]), Effect::None),
    flag("log-outputs", Kind::Text, Effect::Ours),
    flag("log-level", Kind::Text, Effect::Ours),
    flag("log-format", Kind::Text, Effect::Ours),
    flag("enable-log-rotation", Kind::Bool, Effect::Ours),
    flag("log-rotation-config-json", Kind::Text, Effect::Ours),
    // History.
    flag("auto-compaction-retention", Kind::Text, Effect::Ours),
    flag("auto-compaction-mode", Kind::Word(&["periodic", "revision"]), Effect::Ours),
    // Profiling and metrics.
    flag("enable-pprof", Kind::Bool, Effect::None),
    flag("metrics", Kind::Text, Effect::Ours),
    flag("enable-distributed-tracing", Kind::Bool, Effect::Ours),
    flag("distributed-tracing-address", Kind::Text, Effect::Ours),
    flag("distributed-tracing-service-name", Kind::Text, Effect::Ours),
    flag("distributed-tracing-instance-id", Kind::Text, Effect::Ours),
    flag("distributed-tracing-sampling-rate", Kind::Signed, Effect::Ours),
    // Users.
    flag("auth-token", Kind::Text, Effect::Ours),
    flag("bcrypt-cost", UINT, Effect::Ours),
    flag("auth-token-ttl", UINT, Effect::Ours),
    // Other flags.
    flag("enable-grpc-gateway", Kind::Bool, Effect::Ours),
    flag("corrupt-check-time", Kind::Duration, Effect::Ours),
    flag("compact-hash-check-time", Kind::Duration, Effect::None),
    flag("compaction-batch-limit", Kind::Signed, Effect::None),
    flag("compaction-sleep-interval", Kind::Duration, Effect::None),
    flag("watch-progress-notify-interval", Kind::Duration, Effect::Ours),
    flag("downgrade-check-time", Kind::Duration, Effect::None),
    flag("warning-apply-duration", Kind::Duration, Effect::None),
    flag("warning-unary-request-duration", Kind::Duration, Effect::Ours),
    flag("memory-mlock", Kind::Bool, OFF),
    flag("bootstrap-defrag-threshold-megabytes", UINT, Effect::None),
    flag("max-learners", Kind::Signed, Effect::Ours),
    flag("snapshot-catchup-entries", UINT, Effect::Ours),
    // Every acknowledged write is synced, with or without this flag.
    flag("unsafe-no-fsync", Kind::Bool, Effect::None),
    flag("force-new-cluster", Kind::Bool, Effect::Ours),
    flag("feature-gates", Kind::FeatureGates, Effect::Ours),
    flag("config-file", Kind::Text, Effect::Ours),
    flag("v2-deprecation", Kind::Words(V2_STAGES), Effect::None),
    flag("version", Kind::Bool, Effect::Ours),
    // Flags that etcd itself ignores.
    flag("cluster-active-size", Kind::Anything, Effect::None),
    flag("cluster-remove-delay", Kind::Anything, Effect::None),
    flag("cluster-sync-interval", Kind::Anything, Effect::None),
    flag("config", Kind::Anything, Effect::None),
    flag("force", Kind::Anything, Effect::None),
    flag("max-result-buffer", Kind::Anything, Effect::None),
    flag("max-retry-attempts", Kind::Anything, Effect::None),
    flag("peer-heartbeat-interval", Kind::Anything, Effect::None),
    flag("peer-election-timeout", Kind::Anything, Effect::None),
    flag("retry-interval", Kind::Anything, Effect::None),
    flag("snapshot", Kind::Anything, Effect::None),
    flag("v", Kind::Anything, Effect::None),
    flag("vv", Kind::Anything, Effect::None),
    flag("test.coverprofile", Kind::Anything, Effect::None),
    flag("test.outputdir", Kind::Anything, Effect::None),
];

/// The flags of earlier versions that etcd 3.7 does not have under any name.
pub(crate) const DROPPED: &[EtcdFlag] = &[
    flag("debug", Kind::Bool, Effect::None),
    // Ignored on a member that already has data: see `arguments`.
    flag("discovery", Kind::Text, Effect::NoneIf(str::is_empty)),
    flag("discovery-proxy", Kind::Text, Effect::None),
    flag("enable-v2", Kind::Bool, OFF),
    flag("experimental-compact-hash-check-enabled", Kind::Bool, Effect::None),
    flag("experimental-enable-lease-checkpoint", Kind::Bool, Effect::None),
    flag("experimental-enable-lease-checkpoint-persist", Kind::Bool, Effect::None),
    flag("experimental-enable-v2v3", Kind::Text, Effect::NoneIf(str::is_empty)),
    flag("experimental-initial-corrupt-check", Kind::Bool, Effect::None),
    flag("experimental-stop-grpc-service-on-defrag", Kind::Bool, Effect::None),
    flag("experimental-txn-mode-write-with-shared-buffer", Kind::Bool, Effect::None),
    flag("log-output", Kind::Text, Effect::None),
    flag("log-package-levels", Kind::Text, Effect::None),
    flag("proxy", Kind::Word(&["off", "readonly", "on"]), Effect::NoneIf(|value| value == "off")),
    flag("proxy-dial-timeout", UINT, Effect::None),
    flag("proxy-failure-wait", UINT, Effect::None),
    flag("proxy-read-timeout", UINT, Effect::None),
    flag("proxy-refresh-interval", UINT, Effect::None),
    flag("proxy-write-timeout", UINT, Effect::None),
];

/// The flags that had the prefix `experimental-` before etcd 3.6. They are accepted with or without
/// it.
const GRADUATED: [&str; 19] = [
    "backend-bbolt-freelist-type",
    "bootstrap-defrag-threshold-megabytes",
    "compact-hash-check-time",
    "compaction-batch-limit",
    "compaction-sleep-interval",
    "corrupt-check-time",
    "distributed-tracing-address",
    "distributed-tracing-instance-id",
    "distributed-tracing-sampling-rate",
    "distributed-tracing-service-name",
    "downgrade-check-time",
    "enable-distributed-tracing",
    "max-learners",
    "memory-mlock",
    "peer-skip-client-san-verification",
    "snapshot-catchup-entries",
    "warning-apply-duration",
    "warning-unary-request-duration",
    "watch-progress-notify-interval",
];

/// Returns a flag's name in etcd 3.7, by removing `experimental-` from the flags in `GRADUATED`.
pub(crate) fn current_name(name: &str) -> &str {
    name.strip_prefix("experimental-").filter(|name| GRADUATED.contains(name)).unwrap_or(name)
}

const V2_STAGES: &[&str] =
    &["not-yet", "write-only", "write-only-skip-check", "write-only-drop-data", "gone"];

/// The names of etcd 3.7's feature gates, and `NonBlockingDefrag` of 3.8. Only `SetMemberLocalAddr`
/// has a visible effect; the other gates choose between equivalent implementations, or enable
/// checks that Tenure always makes.
const FEATURES: [&str; 12] = [
    "AllAlpha",
    "AllBeta",
    "CompactHashCheck",
    "FastLeaseKeepAlive",
    "InitialCorruptCheck",
    "LeaseCheckpoint",
    "LeaseCheckpointPersist",
    "NonBlockingDefrag",
    "PriorityRequest",
    LOCAL_ADDRESS,
    "StopGRPCServiceOnDefrag",
    "TxnModeWriteWithSharedBuffer",
];
/// The feature gate that makes a member connect to peers from its advertised address.
pub(super) const LOCAL_ADDRESS: &str = "SetMemberLocalAddr";

impl EtcdFlag {
    /// Looks up an etcd flag by its current or former name.
    pub(crate) fn from_name(name: &str) -> Option<&'static EtcdFlag> {
        FLAGS.iter().chain(DROPPED).find(|flag| flag.name == current_name(name))
    }

    /// Whether the flag needs no value, and so never consumes the next word.
    pub(crate) fn is_switch(&self) -> bool {
        matches!(self.kind, Kind::Bool | Kind::Anything)
    }

    /// Validates a value of this flag. Returns it in normalised form, or the reason why it is
    /// invalid.
    pub(crate) fn read(&self, value: &str) -> Result<String, String> {
        let same = |is_one: bool, why: &str| {
            if is_one { Ok(value.to_owned()) } else { Err(why.to_owned()) }
        };
        match self.kind {
            // URLs are validated later, by the parsers of the flags of `serve`.
            Kind::Anything | Kind::Text | Kind::Urls => Ok(value.to_owned()),
            Kind::Bool => match go::boolean(value) {
                Some(value) => Ok(value.to_string()),
                None => Err("expected a boolean: true or false, 1 or 0, t or f".to_owned()),
            },
            Kind::Unsigned { bits } => match go::unsigned(value, bits) {
                Some(number) => Ok(number.to_string()),
                None => Err("expected a non-negative number within the allowed range".to_owned()),
            },
            Kind::Signed => match go::signed(value) {
                Some(number) => Ok(number.to_string()),
                None => Err("expected a number".to_owned()),
            },
            Kind::Duration => same(
                tenure_ctl::duration::parse_ns(value).is_some(),
                "expected a duration such as 300ms, 1.5h or 2h45m",
            ),
            Kind::Word(words) => {
                same(words.contains(&value), &format!("expected one of {words:?}"))
            }
            Kind::Words(words) => same(
                value.split(',').all(|word| words.contains(&word)),
                &format!("expected some of {words:?}"),
            ),
            Kind::FeatureGates => features(value).map(|_| value.to_owned()),
        }
    }
}

/// Parses `--feature-gates` into the gates that it names, each with whether it is enabled. If a
/// gate is repeated, the last value wins.
fn features(text: &str) -> Result<Vec<(&str, bool)>, String> {
    let mut features: Vec<(&str, bool)> = Vec::new();
    for part in text.split(',').filter(|part| !part.is_empty()) {
        let (name, value) = part
            .split_once('=')
            .ok_or_else(|| format!("missing bool value for {}", part.trim()))?;
        let name = name.trim();
        let value = value.trim();
        let value = go::boolean(value).ok_or_else(|| format!("invalid value of {name}={value}"))?;
        if !FEATURES.contains(&name) {
            return Err(format!("unrecognized feature gate: {name}"));
        }
        features.retain(|(known, _)| *known != name);
        features.push((name, value));
    }
    Ok(features)
}

/// Whether the value `text` of `--feature-gates` enables the alpha feature `gate`.
pub(super) fn is_enabled(text: &str, gate: &str) -> bool {
    let features = features(text).unwrap_or_default();
    let said =
        |name: &str| features.iter().find(|(known, _)| *known == name).map(|(_, value)| *value);
    said(gate).or(said("AllAlpha")).unwrap_or(false)
}

/// Checks the constraints that go beyond the format of a single value, and returns a message for
/// the first violation. `value_of` returns the value given for a flag.
pub(crate) fn contradiction<'a>(value_of: impl Fn(&str) -> Option<&'a str>) -> Option<String> {
    let is_positive = |value| tenure_ctl::duration::parse_ns(value).is_none_or(|ns| ns > 0);
    if let Some(value) = value_of("compact-hash-check-time").filter(|value| !is_positive(value)) {
        return Some(format!("--compact-hash-check-time must be >0 (set to {value})"));
    }
    let gates = value_of("feature-gates").unwrap_or_default();
    if is_enabled(gates, "LeaseCheckpointPersist") && !is_enabled(gates, "LeaseCheckpoint") {
        return Some("--feature-gates: LeaseCheckpointPersist requires LeaseCheckpoint".to_owned());
    }
    let min = value_of("tls-min-version").unwrap_or("TLS1.2");
    let max = value_of("tls-max-version").unwrap_or("");
    if !max.is_empty() && min > max {
        return Some(format!("min version ({min}) is greater than max version ({max})"));
    }
    // As in etcd, the rotation settings are validated only if rotation is enabled.
    let rotation = (value_of("enable-log-rotation") == Some("true"))
        .then(|| value_of("log-rotation-config-json").unwrap_or(DEFAULT_ROTATION));
    log_outputs::outputs(value_of("log-outputs").unwrap_or(DEFAULT_OUTPUTS), rotation).err()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_flag_that_is_not_implemented_is_documented() {
        let document = include_str!("../../../docs/reference/flags.md");
        let mut exceptions = 0;
        for EtcdFlag { name, effect, .. } in FLAGS.iter().chain(DROPPED) {
            let here = match effect {
                Effect::Ours => continue,
                Effect::None => "no effect",
                Effect::NoneIf(_) => "refused",
            };
            assert!(document.contains(&format!("| `--{name}` | {here} |")), "{name}: {here}");
            exceptions += 1;
        }
        assert_eq!(document.matches("| `--").count(), exceptions);
        for name in GRADUATED {
            assert!(
                EtcdFlag::from_name(name).is_some() && document.contains(&format!("`{name}`")),
                "{name}"
            );
        }
    }

    #[test]
    fn there_are_no_duplicate_flags() {
        let mut names: Vec<_> = FLAGS.iter().chain(DROPPED).map(|flag| flag.name).collect();
        names.sort_unstable();
        assert!(names.windows(2).all(|pair| pair[0] != pair[1]), "{names:?}");
    }
}
