//! The settings of a ZooKeeper server, from `zoo.cfg` and from Java's system properties.

use std::collections::BTreeMap;

/// The keys that ZooKeeper reads from `zoo.cfg` itself, and that Tenure has a use for. ZooKeeper
/// turns any key that it does not know into the system property `zookeeper.KEY`.
const FILE_KEYS: [&str; 15] = [
    "clientPort",
    "clientPortAddress",
    "dataDir",
    "localSessionsEnabled",
    "localSessionsUpgradingEnabled",
    "maxClientCnxns",
    "maxSessionTimeout",
    "minSessionTimeout",
    "quorumListenOnAllIPs",
    "reconfigEnabled",
    "secureClientPort",
    "secureClientPortAddress",
    "sslQuorum",
    "standaloneEnabled",
    "tickTime",
];

/// The settings that have not been used yet. A key of `zoo.cfg` has its name there, and so has the
/// system property `zookeeper.KEY`. Any other system property has the name `-DPROPERTY`.
pub(super) struct Settings(BTreeMap<String, String>);

impl Settings {
    pub(super) fn new(
        zoo_cfg: &BTreeMap<String, String>,
        properties: &BTreeMap<String, String>,
    ) -> Settings {
        let named = |(property, value): (&String, &String)| {
            let key = property.strip_prefix("zookeeper.").filter(|key| !FILE_KEYS.contains(key));
            (key.map_or_else(|| format!("-D{property}"), str::to_owned), value.clone())
        };
        // As in ZooKeeper, the file overrides a property.
        Settings(properties.iter().map(named).chain(zoo_cfg.clone()).collect())
    }

    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    /// Whether a setting is `true` in any case, as in Java.
    pub(super) fn is_true(&self, name: &str) -> bool {
        self.get(name).is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
    }

    pub(super) fn take(&mut self, name: &str) -> Option<String> {
        self.0.remove(name)
    }

    /// Takes a setting for which an empty value is none.
    pub(super) fn take_text(&mut self, name: &str) -> Option<String> {
        self.take(name).filter(|value| !value.is_empty())
    }

    /// Takes a setting that is on or off; `None` if it is not set.
    pub(super) fn take_switch(&mut self, name: &str) -> Option<bool> {
        let is_on = self.is_true(name);
        self.take(name).map(|_| is_on)
    }

    /// Takes a setting that is off by default.
    pub(super) fn take_bool(&mut self, name: &str) -> bool {
        self.take_switch(name) == Some(true)
    }

    /// Takes a number as Java's `Integer.getInteger` does: it may be hexadecimal or octal, and a
    /// malformed one counts as not set.
    pub(super) fn take_property_number(&mut self, name: &str) -> Option<i32> {
        let text = self.take(name)?;
        let hexadecimal = ["0x", "0X", "#"].iter().find_map(|prefix| text.strip_prefix(prefix));
        let radix = if text.starts_with('0') { 8 } else { 10 };
        let (digits, radix) = hexadecimal.map_or((&*text, radix), |digits| (digits, 16));
        i32::from_str_radix(digits, radix).ok()
    }

    pub(super) fn take_number(&mut self, name: &str) -> Result<Option<i32>, String> {
        let parse = |value: String| value.parse().map_err(|_| format!("{name} is not a number"));
        self.take(name).map(parse).transpose()
    }

    /// Takes all settings whose names `matches` accepts.
    pub(super) fn take_all(&mut self, matches: impl Fn(&str) -> bool) -> Vec<(String, String)> {
        self.0.extract_if(.., |name, _| matches(name)).collect()
    }
}
