//! Recognizes the settings that must never be ignored, because they protect the data against
//! unauthorized access or loss, or decide which data a member starts with.

/// The parts of the names of such settings, without hyphens. They also match a name that is
/// slightly wrong.
const PARTS: [&str; 17] = [
    "allowedcn",
    "allowedhostname",
    "auditlogpath",
    "backupurl",
    "bootstrapdespite",
    "bootstrapwith",
    "clientcertauth",
    "crlfile",
    "forcenewcluster",
    "hostwhitelist",
    "initialclusterstate",
    "requireauth",
    "rootpas",
    "skipv2keys",
    "trustedca",
    "zookeeperclientauth",
    "zookeeperjaasfile",
];

/// The values with which such a setting asks for nothing.
const NO_REQUEST: [&str; 5] = ["", "*", "false", "new", "none"];

/// Whether a flag, a variable or a key with this name would protect the data.
pub(super) fn is_protection(name: &str) -> bool {
    let letters = name.to_ascii_lowercase().replace(['-', '_'], "");
    PARTS.iter().any(|part| letters.contains(part))
}

/// Whether a setting with this name and value asks for a protection.
pub(super) fn protects(name: &str, value: &str) -> bool {
    is_protection(name) && !NO_REQUEST.contains(&value)
}
