//! Recognizes the settings that protect the data against unauthorized access or loss.

/// The parts of the names of such settings. Parts also match a name that is slightly wrong.
const PARTS: [&str; 11] = [
    "-allowed-",
    "audit-log-path",
    "backup-url",
    "client-cert-auth",
    "crl-file",
    "host-whitelist",
    "require-auth",
    "root-password",
    "trusted-ca",
    "zookeeper-client-auth",
    "zookeeper-jaas-file",
];

/// Whether a flag with this name would protect the data.
pub(super) fn is_protection(name: &str) -> bool {
    PARTS.iter().any(|part| name.contains(part))
}

/// Whether a flag with this name and value asks for a protection.
pub(super) fn protects(name: &str, value: &str) -> bool {
    is_protection(name) && !["", "false", "none", "*"].contains(&value)
}
