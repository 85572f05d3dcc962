//! Translates the settings of a ZooKeeper server into the configuration of a member.
//!
//! Each setting is translated, listed as unnecessary, or listed as not carried over. Where the
//! defaults differ, ZooKeeper's is written out.

mod security;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use super::ensemble::{Ensemble, Server};
use super::settings::Settings;
use super::{SiteError, ZooCfg, error_at, read_myid};

/// The distance between the ports of members that share a host.
const PORT_STEP: u16 = 10;

/// The name of the file with the password of the user root.
const ROOT_PASSWORD_FILE: &str = "root.password";

/// The names of the settings that tune ZooKeeper's own storage, replication or threads. A name that
/// ends with a dot is a prefix.
const UNNECESSARY: [&str; 30] = [
    "autopurge.",
    "cnxTimeout",
    "commitProcessor.",
    "dataDir",
    "dataLogDir",
    "digest.enabled",
    "electionAlg",
    "electionPortBindRetry",
    "extendedTypesEnabled",
    "fips-mode",
    "forceSync",
    "globalOutstandingLimit",
    "initLimit",
    "jaasLoginRenew",
    "leaderServes",
    "log.",
    "nio.",
    "peerType",
    "preAllocSize",
    "quorum.cnxn.threads.size",
    "quorumListenOnAllIPs",
    "root.logger",
    "serverCnxnFactory",
    "snapCount",
    "snapSizeLimitInKb",
    "snapshot.",
    "standaloneEnabled",
    "syncEnabled",
    "syncLimit",
    "version",
];

/// Advice for settings that are not carried over, by the beginning of their names.
const ADVICE: [(&str, &str); 11] = [
    ("-Djava.security.krb5.conf", "set KRB5_CONFIG in the member's environment"),
    ("audit.", "see --audit-log-path, which writes JSON"),
    ("group.", "a quorum is a majority of the voters"),
    ("jute.maxbuffer", "ZooKeeper ignores it there; it needs -Djute.maxbuffer"),
    ("localSessions", "all sessions are replicated, and local ones do not survive the migration"),
    ("metricsProvider.", "see --listen-metrics-urls, whose metrics have other names"),
    ("quorum.auth.", "members authenticate each other with certificates (--peer-client-cert-auth)"),
    ("readonlymode.enabled", "ZooKeeper ignores it there; it needs -Dreadonlymode.enabled"),
    ("reconfigEnabled", "use `tenure member`"),
    ("ssl.", "see the TLS flags of `tenure serve`"),
    ("weight.", "a quorum is a majority of the voters"),
];

/// The choices that ZooKeeper's files leave open.
#[derive(Clone, Debug)]
pub struct Target {
    /// The absolute path of the directory that will have the configuration and the certificates.
    pub directory: PathBuf,
    /// The member's data directory.
    pub data_dir: PathBuf,
    /// The server's id; `None` to read it from `myid` in the `dataDir`.
    pub id: Option<u64>,
    /// The host at which the other members reach this one; `None` for that of its line `server.ID`.
    pub host: Option<String>,
    /// The port for the other members.
    pub peer_port: u16,
    /// The loopback port for etcd's API, through which the cluster is administered.
    pub etcd_port: u16,
    /// The loopback port that accepts the migration.
    pub import_port: u16,
}

/// The configuration of a member that is equivalent to a ZooKeeper server's.
#[derive(Default)]
pub struct Conversion {
    /// The keys of the configuration file with their values. A dot separates a block from its key.
    pub keys: Vec<(&'static str, String)>,
    /// The names and contents of the certificates, private keys and passwords that the keys name.
    pub files: Vec<(String, String)>,
    /// The names of the settings that were not carried over, each with a reason or advice.
    pub dropped: Vec<(String, String)>,
    /// The names of the settings that a member has no need for.
    pub unnecessary: Vec<String>,
    /// Further steps that the operator has to take.
    pub notes: Vec<String>,
}

struct Converter<'a> {
    settings: Settings,
    properties: &'a BTreeMap<String, String>,
    target: &'a Target,
    out: Conversion,
}

impl ZooCfg {
    /// Translates the configuration. `properties` are the system properties of the server's JVM.
    ///
    /// # Errors
    ///
    /// Fails if a setting is malformed, or if `myid`, the JAAS file or a key store cannot be read
    /// as ZooKeeper reads it.
    pub fn convert(
        &self,
        properties: &BTreeMap<String, String>,
        target: &Target,
    ) -> Result<Conversion, SiteError> {
        let mut ensemble = self.ensemble()?;
        let id = self.own_id(&ensemble, target)?;
        if let Some((server, host)) = ensemble.servers.get_mut(&id).zip(target.host.as_ref()) {
            server.host.clone_from(host);
        }
        let settings = Settings::new(&self.entries, properties);
        let mut converter = Converter { settings, properties, target, out: Conversion::default() };
        converter.convert(&ensemble, id).map_err(|why| error_at(&self.path, &why))?;
        Ok(converter.out)
    }

    fn own_id(&self, ensemble: &Ensemble, target: &Target) -> Result<u64, SiteError> {
        let id = match (target.id, self.entries.get("dataDir")) {
            (Some(id), _) => id,
            _ if ensemble.servers.len() <= 1 => ensemble.servers.keys().next().map_or(1, |id| *id),
            (None, Some(data_dir)) => read_myid(Path::new(data_dir))?,
            (None, None) => return Err(error_at(&self.path, &"dataDir is not set")),
        };
        if !ensemble.servers.is_empty() && !ensemble.servers.contains_key(&id) {
            return Err(error_at(&self.path, &format!("there is no line server.{id}")));
        }
        Ok(id)
    }
}

/// Returns the port of server `id`, if the first server on each host has the port `first`.
fn port_of(ensemble: &Ensemble, id: u64, first: u16) -> u16 {
    let host = ensemble.servers.get(&id).map(|server| &server.host);
    let earlier = ensemble.servers.range(..id).filter(|(_, it)| Some(&it.host) == host).count();
    first.saturating_add(PORT_STEP.saturating_mul(earlier as u16))
}

/// Returns `HOST:PORT`. The default host is the wildcard address.
fn socket_address(host: Option<&str>, port: &str) -> String {
    match host.unwrap_or("0.0.0.0") {
        host if host.contains(':') && !host.starts_with('[') => format!("[{host}]:{port}"),
        host => format!("{host}:{port}"),
    }
}

impl Converter<'_> {
    fn convert(&mut self, ensemble: &Ensemble, id: u64) -> Result<(), String> {
        self.members(ensemble, id)?;
        self.client_ports(ensemble.servers.get(&id))?;
        let import_port = port_of(ensemble, id, self.target.import_port);
        self.set("listen-zookeeper-import-url", format!("tcp://127.0.0.1:{import_port}"));
        self.admin_server()?;
        self.limits()?;
        self.authentication()?;
        self.root_password(ensemble, id)?;
        self.list_the_rest();
        Ok(())
    }

    fn set(&mut self, key: &'static str, value: impl Into<String>) {
        self.out.keys.push((key, value.into()));
    }

    /// Sets `key` to the value of a setting, if there is one.
    fn copy(&mut self, name: &str, key: &'static str) {
        if let Some(value) = self.settings.take(name) {
            self.set(key, value);
        }
    }

    /// Sets `key` to true if a setting is.
    fn copy_bool(&mut self, name: &str, key: &'static str) {
        if self.settings.take_bool(name) {
            self.set(key, "true");
        }
    }

    fn members(&mut self, ensemble: &Ensemble, id: u64) -> Result<(), String> {
        self.settings.take_all(|name| name.starts_with("server."));
        let has_tls = self.settings.take_bool("sslQuorum");
        let scheme = if has_tls { "https" } else { "http" };
        let own = ensemble.servers.get(&id);
        let url = |host: &str, id| {
            format!("{scheme}://{host}:{}", port_of(ensemble, id, self.target.peer_port))
        };
        let host = own.map_or("127.0.0.1", |server| &server.host);
        let own_url = url(host, id);
        let is_address = host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
        let listen_url = url(if is_address { host } else { "0.0.0.0" }, id);
        let mut cluster = Vec::from_iter(own.is_none().then(|| format!("zk{id}={own_url}")));
        for (&other, server) in &ensemble.servers {
            if ["0.0.0.0", "[::]"].contains(&&*server.host) {
                return Err(format!(
                    "server.{other} has no host that others can reach: pass --host"
                ));
            }
            let url = url(&server.host, other);
            if server.is_observer {
                let command =
                    format!("tenure member add zk{other} --read-replica --peer-urls {url}");
                let advice = format!("add the observer once the voters run: `{command}`");
                self.out.dropped.push((format!("server.{other}"), advice));
            }
            if !server.is_observer || other == id {
                cluster.push(format!("zk{other}={url}"));
            }
        }
        self.set("name", format!("zk{id}"));
        self.set("data-dir", self.target.data_dir.to_string_lossy());
        self.set("initial-cluster", cluster.join(","));
        if own.is_some_and(|server| server.is_observer) {
            self.set("initial-cluster-state", "existing");
        }
        self.set("initial-advertise-peer-urls", own_url);
        self.set("listen-peer-urls", listen_url);
        let etcd_url = format!("http://127.0.0.1:{}", port_of(ensemble, id, self.target.etcd_port));
        self.set("listen-client-urls", &etcd_url);
        self.set("advertise-client-urls", etcd_url);
        if has_tls { self.peer_tls() } else { Ok(()) }
    }

    /// Gives the first voter a generated password for root, without which nobody could save a
    /// snapshot or add a member once a znode is protected. That member enables authentication for
    /// the whole cluster. Each host is converted alone, so the others could not get the same one.
    fn root_password(&mut self, ensemble: &Ensemble, id: u64) -> Result<(), String> {
        let voter = ensemble.servers.iter().find(|(_, server)| !server.is_observer);
        let first = voter.map_or(id, |(&first, _)| first);
        let mut file = ROOT_PASSWORD_FILE.to_owned();
        let advice = if first == id {
            let mut random = [0; 16];
            getrandom::fill(&mut random).map_err(|error| format!("no random password: {error}"))?;
            self.out.files.push((file.clone(), format!("{:032x}\n", u128::from_be_bytes(random))));
            file = self.target.directory.join(file).to_string_lossy().into_owned();
            self.set("root-password-file", &file);
            "No other server gets this file, so keep a copy".to_owned()
        } else {
            format!("The conversion of server.{first} writes that file")
        };
        self.out.notes.push(format!(
            "commands at the etcd port, such as `tenure snapshot save` and `tenure member add`, \
             need `--user root --password-file {file}`. {advice}"
        ));
        Ok(())
    }

    fn client_ports(&mut self, own: Option<&Server>) -> Result<(), String> {
        let plain = self.address("clientPort", own.and_then(|it| it.client_address.as_deref()))?;
        let listed = own.and_then(|server| server.secure_client_address.as_deref());
        let secure = self.address("secureClientPort", listed)?;
        let is_unified = self.settings.take_bool("client.portUnification");
        let unified = plain.as_ref().filter(|_| is_unified);
        let mut urls: Vec<_> = plain.iter().map(|address| format!("tcp://{address}")).collect();
        urls.extend(unified.into_iter().chain(&secure).map(|address| format!("tls://{address}")));
        if urls.is_empty() {
            return Err("there is no clientPort and no secureClientPort".to_owned());
        }
        self.set("listen-zookeeper-urls", urls.join(","));
        if unified.is_some() || secure.is_some() { self.client_tls() } else { Ok(()) }
    }

    /// Returns the address of the port `name`. `listed` is its `[HOST:]PORT` in the line
    /// `server.ID`.
    fn address(&mut self, name: &str, listed: Option<&str>) -> Result<Option<String>, String> {
        let host = self.settings.take(&format!("{name}Address"));
        let port = self.settings.take_number(name)?.filter(|&port| port != 0);
        Ok(match (listed.map(|it| it.rsplit_once(':').ok_or(it)), port) {
            (Some(Ok((host, port))), _) => Some(socket_address(Some(host), port)),
            (Some(Err(port)), _) => Some(socket_address(host.as_deref(), port)),
            (None, port) => port.map(|port| socket_address(host.as_deref(), &port.to_string())),
        })
    }

    fn admin_server(&mut self) -> Result<(), String> {
        let is_enabled = self.settings.take("admin.enableServer").is_none_or(|it| it != "false");
        let host = self.settings.take("admin.serverAddress");
        let port = self.settings.take_number("admin.serverPort")?.unwrap_or(8080);
        if self.settings.take_bool("admin.forceHttps") && is_enabled {
            let advice = "the AdminServer is off; see --listen-zookeeper-admin-urls";
            self.out.dropped.push(("admin.forceHttps".to_owned(), advice.to_owned()));
        } else if is_enabled {
            let address = socket_address(host.as_deref(), &port.to_string());
            self.set("listen-zookeeper-admin-urls", format!("http://{address}"));
        }
        Ok(())
    }

    fn limits(&mut self) -> Result<(), String> {
        let tick_ms = self.settings.take_number("tickTime")?.unwrap_or(3_000);
        for (name, key, ticks) in [
            ("minSessionTimeout", "zookeeper-min-session-timeout", 2),
            ("maxSessionTimeout", "zookeeper-max-session-timeout", 20),
        ] {
            let timeout_ms = self.settings.take_number(name)?.filter(|&ms| ms != -1);
            self.set(key, timeout_ms.unwrap_or(tick_ms.saturating_mul(ticks)).to_string());
        }
        let connections = self.settings.take_number("maxClientCnxns")?.unwrap_or(60);
        self.set("zookeeper-max-client-connections", connections.max(0).to_string());
        let words = self.settings.take("4lw.commands.whitelist").filter(|it| !it.is_empty());
        self.set("zookeeper-4lw-whitelist", words.unwrap_or_else(|| "srvr".to_owned()));
        self.copy("-Djute.maxbuffer", "zookeeper-max-request-bytes");
        self.copy_bool("enforceQuota", "zookeeper-enforce-quota");
        self.copy_bool("-Dreadonlymode.enabled", "zookeeper-read-only-mode");
        Ok(())
    }

    fn list_the_rest(&mut self) {
        for (name, value) in self.settings.take_all(|_| true) {
            let is_listed = |it: &&str| name == *it || it.ends_with('.') && name.starts_with(it);
            // These switches are off by default, and only their features are missing.
            let is_off = ["reconfigEnabled", "audit.enable", "portUnification"].contains(&&*name)
                || name.starts_with("localSessions")
                || name.starts_with("quorum.auth.");
            if UNNECESSARY.iter().any(is_listed) || is_off && value.eq_ignore_ascii_case("false") {
                self.out.unnecessary.push(name);
                continue;
            }
            let advice = ADVICE.iter().find(|(start, _)| name.starts_with(start));
            let advice = advice.map_or("Tenure has no such setting", |(_, advice)| advice);
            self.out.dropped.push((name, advice.to_owned()));
        }
    }
}

#[cfg(test)]
mod tests;
