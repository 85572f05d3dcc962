//! The settings of a ZooKeeper server, from `zoo.cfg` and from Java's system properties.

use std::collections::BTreeMap;

/// The keys that ZooKeeper reads from `zoo.cfg` itself, and that Tenure has a use for. ZooKeeper
/// turns any key that it does not know into the system property `zookeeper.KEY`.
const FILE_KEYS: [&str; 11] = [
    "clientPort",
    "clientPortAddress",
    "dataDir",
    "localSessionsEnabled",
    "maxClientCnxns",
    "maxSessionTimeout",
    "minSessionTimeout",
    "secureClientPort",
    "secureClientPortAddress",
    "sslQuorum",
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

    pub(super) fn take(&mut self, name: &str) -> Option<String> {
        self.0.remove(name)
    }

    /// Takes a setting that is on if it is `true` in any case, as in Java.
    pub(super) fn take_bool(&mut self, name: &str) -> bool {
        self.take(name).is_some_and(|value| value.eq_ignore_ascii_case("true"))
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
