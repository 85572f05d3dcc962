//! `--config-file`: translates etcd's configuration file into flags.
//!
//! Most keys are the names of flags; some flags are in nested blocks instead, and some cannot be
//! set in a file. As in etcd, keys are case-insensitive and an unknown key is not an error, but
//! Tenure logs a warning for it. But a key that may be meant to restrict access is an error if it
//! has no effect: a misplaced one, or an unknown one in a block of TLS settings.

use super::etcd_flags::{DROPPED, EtcdFlag, Kind};
use super::yaml::{self, Value};

/// The dotted paths of the keys in nested blocks, each with the flag that it sets.
const NESTED: [(&str, &str); 41] = [
    ("client-transport-security.cert-file", "cert-file"),
    ("client-transport-security.key-file", "key-file"),
    ("client-transport-security.client-cert-file", "client-cert-file"),
    ("client-transport-security.client-key-file", "client-key-file"),
    ("client-transport-security.client-cert-auth", "client-cert-auth"),
    ("client-transport-security.trusted-ca-file", "trusted-ca-file"),
    ("client-transport-security.auto-tls", "auto-tls"),
    ("client-transport-security.allowed-cn", "client-cert-allowed-cn"),
    ("client-transport-security.allowed-hostname", "client-cert-allowed-hostname"),
    ("peer-transport-security.cert-file", "peer-cert-file"),
    ("peer-transport-security.key-file", "peer-key-file"),
    ("peer-transport-security.client-cert-file", "peer-client-cert-file"),
    ("peer-transport-security.client-key-file", "peer-client-key-file"),
    ("peer-transport-security.client-cert-auth", "peer-client-cert-auth"),
    ("peer-transport-security.trusted-ca-file", "peer-trusted-ca-file"),
    ("peer-transport-security.auto-tls", "peer-auto-tls"),
    ("peer-transport-security.allowed-cn", "peer-cert-allowed-cn"),
    ("peer-transport-security.allowed-hostname", "peer-cert-allowed-hostname"),
    ("peer-transport-security.skip-client-san-verification", "peer-skip-client-san-verification"),
    // Fields of etcd's configuration that have no YAML name. They are the only way to set a CRL in
    // a file.
    ("clienttlsinfo.crlfile", "client-crl-file"),
    ("clienttlsinfo.allowedcn", "client-cert-allowed-cn"),
    ("clienttlsinfo.allowedhostname", "client-cert-allowed-hostname"),
    ("peertlsinfo.crlfile", "peer-crl-file"),
    ("peertlsinfo.allowedcn", "peer-cert-allowed-cn"),
    ("peertlsinfo.allowedhostname", "peer-cert-allowed-hostname"),
    ("peertlsinfo.servername", "peer-server-name"),
    ("socket-options.reuse-port", "socket-reuse-port"),
    ("socket-options.reuse-address", "socket-reuse-address"),
    ("discovery-config.token", "discovery-token"),
    ("discovery-config.client.endpoints", "discovery-endpoints"),
    ("discovery-config.client.dial-timeout", "discovery-dial-timeout"),
    ("discovery-config.client.request-timeout", "discovery-request-timeout"),
    ("discovery-config.client.keepalive-time", "discovery-keepalive-time"),
    ("discovery-config.client.keepalive-timeout", "discovery-keepalive-timeout"),
    ("discovery-config.client.secure.cert", "discovery-cert"),
    ("discovery-config.client.secure.key", "discovery-key"),
    ("discovery-config.client.secure.cacert", "discovery-cacert"),
    ("discovery-config.client.secure.insecure-transport", "discovery-insecure-transport"),
    (
        "discovery-config.client.secure.insecure-skip-tls-verify",
        "discovery-insecure-skip-tls-verify",
    ),
    ("discovery-config.client.auth.username", "discovery-user"),
    ("discovery-config.client.auth.password", "discovery-password"),
];

/// The flags that etcd accepts on the command line but not in a configuration file.
const ONLY_FLAGS: [&str; 6] = [
    "config-file",
    "discovery-fallback",
    "raft-read-timeout",
    "raft-write-timeout",
    "v2-deprecation",
    "version",
];

/// The parts of the names of the flags that restrict who may connect.
const RESTRICTIONS: [&str; 4] = ["client-cert-auth", "trusted-ca-file", "crl-file", "-allowed-"];

/// The blocks of TLS settings.
const TLS_BLOCKS: [&str; 4] =
    ["client-transport-security.", "peer-transport-security.", "clienttlsinfo.", "peertlsinfo."];

/// The keys in TLS blocks that many files have from the samples of etcd's old releases. They
/// restrict nothing more than a `trusted-ca-file` in the same block does.
const OLD_TLS_KEYS: [&str; 2] = ["ca-file", "peer-client-cert-auth"];

/// The separator for lists of allowed certificate names from a configuration file. Such a list is
/// joined into one flag value, with this character before each name.
///
/// A comma would not do, because a name may be empty or contain one. NUL cannot occur on a command
/// line.
pub(super) const EXACT_ITEM: char = '\0';

/// The contents of a configuration file, translated into flags.
#[derive(Default, PartialEq, Eq, Debug)]
pub(super) struct Settings {
    /// The flags that the file sets, as pairs of name and value.
    pub(super) flags: Vec<(String, String)>,
    /// The keys in the file that have no effect.
    pub(super) ignored: Vec<String>,
}

/// Parses the text of a configuration file. `is_flag` returns whether Tenure or etcd has a flag of
/// a given name.
pub(super) fn read(text: &str, is_flag: &dyn Fn(&str) -> bool) -> Result<Settings, String> {
    let mut settings = Settings::default();
    let file = yaml::parse(text)?;
    settings.block("", &file, is_flag)?;
    settings.check_restrictions(&file)?;
    Ok(settings)
}

impl Settings {
    /// Adds the settings of a YAML mapping. `prefix` is empty at the top level, or else the
    /// mapping's path followed by a dot.
    fn block(
        &mut self,
        prefix: &str,
        block: &Value,
        is_flag: &dyn Fn(&str) -> bool,
    ) -> Result<(), String> {
        let pairs = match block {
            Value::Null => return Ok(()),
            Value::Map(pairs) => pairs,
            _ if prefix.is_empty() => {
                return Err("the file must consist of lines `key: value`".to_owned());
            }
            _ => {
                return Err(format!(
                    "{} must consist of lines `key: value`",
                    prefix.trim_end_matches('.')
                ));
            }
        };
        for (key, value) in pairs.iter() {
            let path = format!("{prefix}{}", key.to_lowercase());
            let inner = format!("{path}.");
            let flag = flag_of(&path).filter(|flag| is_flag(flag) && !key.contains('.'));
            if let Some(flag) = flag {
                let is_null = matches!(value, Value::Null);
                let value =
                    text_of(flag, value).ok_or_else(|| format!("invalid value of {path}"))?;
                if is_null || is_default(flag, &value) {
                    continue;
                }
                // Reject a second list of allowed names: ignoring either list could drop the
                // stricter one.
                if flag.contains("-allowed-")
                    && self.flags.iter().any(|(earlier, _)| earlier == flag)
                {
                    return Err(format!(
                        "{path} and another key both set --{flag}; they are mutually exclusive"
                    ));
                }
                self.flags.push((flag.to_owned(), value));
            } else if NESTED.iter().any(|(nested, _)| nested.starts_with(&inner))
                && !key.contains('.')
            {
                self.block(&inner, value, is_flag)?;
            } else if TLS_BLOCKS.contains(&prefix) && is_set(value) && !is_redundant(key, block) {
                return Err(unknown_tls_key(prefix, key));
            } else {
                self.ignored.push(format!("{prefix}{key}"));
            }
        }
        Ok(())
    }

    /// Fails if a flag that restricts access is only at the top level of `file`, where it has no
    /// effect. The member would admit those whom the operator has meant to keep out.
    fn check_restrictions(&self, file: &Value) -> Result<(), String> {
        let Value::Map(pairs) = file else { return Ok(()) };
        for (key, value) in pairs.iter() {
            let flag = key.to_lowercase();
            let Some((path, _)) = NESTED.iter().find(|(_, name)| *name == flag) else { continue };
            let restricts = RESTRICTIONS.iter().any(|part| flag.contains(part)) && is_set(value);
            if restricts && self.flags.iter().all(|(name, _)| *name != flag) {
                let (block, nested) = path.split_once('.').expect("the path is nested");
                return Err(format!(
                    "{key} has no effect at the top level, so it would keep nobody out: make it \
                     the key {nested} of the block {block}, or remove it"
                ));
            }
        }
        Ok(())
    }
}

/// Whether `value` is anything but empty or false.
fn is_set(value: &Value) -> bool {
    match value {
        Value::Null => false,
        Value::List(values) => !values.is_empty(),
        value => value.text().is_none_or(|text| !text.is_empty() && text != "false"),
    }
}

/// Whether `key` is one of the [`OLD_TLS_KEYS`], and `block` requires certificates without it.
fn is_redundant(key: &str, block: &Value) -> bool {
    let Value::Map(pairs) = block else { return false };
    OLD_TLS_KEYS.contains(&&*key.to_lowercase())
        && pairs.iter().any(|(key, it)| key.eq_ignore_ascii_case("trusted-ca-file") && is_set(it))
}

fn unknown_tls_key(prefix: &str, key: &str) -> String {
    let known: Vec<_> = NESTED.iter().filter_map(|(path, _)| path.strip_prefix(prefix)).collect();
    format!(
        "{prefix}{key} is unknown, so it would keep nobody out: correct it, or remove it. The keys \
         of this block are {}",
        known.join(", ")
    )
}

/// Returns the name of the flag that the configuration key with the dotted `path` would set, or
/// `None` if etcd does not read that flag from this key. Does not check that such a flag exists.
fn flag_of(path: &str) -> Option<&str> {
    if let Some((_, flag)) = NESTED.iter().find(|(nested, _)| *nested == path) {
        return Some(flag);
    }
    let is_elsewhere = NESTED.iter().any(|(_, flag)| *flag == path) || ONLY_FLAGS.contains(&path);
    let is_obsolete = path.starts_with("experimental-")
        || DROPPED.iter().any(|flag| flag.name == path)
        || EtcdFlag::from_name(path).is_some_and(|flag| matches!(flag.kind, Kind::Anything));
    (!is_elsewhere && !is_obsolete).then_some(path)
}

/// Whether `value`, given for `flag` in a configuration file, means "use the default", as an empty
/// string usually does.
fn is_default(flag: &str, value: &str) -> bool {
    match flag {
        "auth-token" => false,
        _ if value.is_empty() => true,
        "max-concurrent-streams" | "max-request-bytes" | "max-txn-ops" => value == "0",
        "bcrypt-cost" => value.parse().is_ok_and(|cost: u64| !(4..=31).contains(&cost)),
        _ => false,
    }
}

/// Formats a YAML value as the command-line value of `flag`. Returns `None` for a mapping, or for a
/// list with nested collections.
fn text_of(flag: &str, value: &Value) -> Option<String> {
    let kind = EtcdFlag::from_name(flag).map(|flag| flag.kind);
    // In the file, a duration is a number of nanoseconds.
    let unit = if matches!(kind, Some(Kind::Duration)) { "ns" } else { "" };
    match value {
        Value::Null => Some(String::new()),
        Value::Integer(number) => Some(format!("{number}{unit}")),
        // Helm and other tools that convert through JSON write large integers as floats.
        Value::Float(number) if !matches!(kind, Some(Kind::Text)) => {
            Some(format!("{number}{unit}"))
        }
        Value::Text(name) if flag.contains("-allowed-") && !name.is_empty() => {
            Some(format!("{EXACT_ITEM}{name}"))
        }
        Value::List(names) if flag.contains("-allowed-") => Some(
            names
                .iter()
                .flat_map(|name| [EXACT_ITEM.to_string(), name.text().unwrap_or_default()])
                .collect(),
        ),
        Value::List(values) => {
            let texts = values.iter().filter(|value| **value != Value::Null).map(Value::text);
            Some(texts.collect::<Option<Vec<_>>>()?.join(","))
        }
        value => value.text(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(text: &str) -> Result<Settings, String> {
        read(text, &|flag| EtcdFlag::from_name(flag).is_some())
    }

    #[test]
    fn keys_become_flags_and_empty_ones_are_left_out() {
        let text = "
Name: 1.10
data-dir:
cors: ''
quota-backend-bytes: 4.294967296e+09
strict-reconfig-check: no
log-outputs: [stderr]
watch-progress-notify-interval: 5e9
socket-options: {reuse-port: true}
client-transport-security:
  cert-file: server.pem
peer-transport-security:
  allowed-cn: ['a, b', '']
ClientTLSInfo: {CRLFile: revoked.crl}
discovery-config: {client: {auth: {username: ann}}}
";
        let expected = [
            ("client-crl-file", "revoked.crl"),
            ("name", "1.1"),
            ("cert-file", "server.pem"),
            ("discovery-user", "ann"),
            ("log-outputs", "stderr"),
            ("peer-cert-allowed-cn", "\0a, b\0"),
            ("quota-backend-bytes", "4294967296"),
            ("socket-reuse-port", "true"),
            ("strict-reconfig-check", "false"),
            ("watch-progress-notify-interval", "5000000000ns"),
        ];
        let flags =
            expected.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect();
        assert_eq!(settings(text), Ok(Settings { flags, ignored: Vec::new() }));
    }

    #[test]
    fn keys_that_etcd_ignores_are_ignored_and_reported() {
        let text = "{1: 2, auto-tls: true, debug: {a: [b]}, discovery-fallback: proxy, \
            socket-options: {frob: 1}}";
        let ignored = ["1", "auto-tls", "debug", "discovery-fallback", "socket-options.frob"];
        assert_eq!(
            settings(text),
            Ok(Settings { flags: Vec::new(), ignored: ignored.map(String::from).into() })
        );
    }

    #[test]
    fn an_unknown_key_in_a_tls_block_is_refused_unless_it_loses_nothing() {
        for (text, is_accepted) in [
            ("client-transport-security: {client-cert-auht: true}", false),
            ("client-transport-security: {trusted-ca-file: a, crl-file: b}", false),
            ("client-transport-security: {ca-file: a, trusted-ca-file: ''}", false),
            ("peer-transport-security: {peer-client-cert-auth: true}", false),
            ("PeerTLSInfo: {AllowedCNs: [a]}", false),
            ("client-transport-security: {ca-file: , client-cert-auht: false}", true),
            ("client-transport-security: {ca-file: a, trusted-ca-file: a}", true),
            ("peer-transport-security: {peer-client-cert-auth: true, trusted-ca-file: a}", true),
        ] {
            assert_eq!(settings(text).is_ok(), is_accepted, "{text}");
        }
    }

    #[test]
    fn an_invalid_configuration_file_is_refused() {
        let two_lists = "{PeerTLSInfo: {AllowedCN: a}, peer-transport-security: {allowed-cn: [b]}}";
        for text in ["- a", "text", "name: {b: c}", "a: [", "peer-transport-security: 1", two_lists]
        {
            assert!(settings(text).is_err(), "{text}");
        }
        assert_eq!(settings(""), Ok(Settings::default()));
    }
}
