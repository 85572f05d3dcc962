//! Translates the settings of a ZooKeeper server into the configuration of a member.
//!
//! The result is an equivalent member, or nothing. Each setting is translated, or is [known] to be
//! unnecessary. Any other is a loss, which the operator must accept by its name. Where the defaults
//! differ, that of the server's release is written out.

mod addresses;
mod known;
mod logins;
mod protocols;
mod tls;

use std::collections::BTreeMap;
use std::fmt::Write;
use std::path::PathBuf;

use self::addresses::Place;
pub use self::protocols::TLS13_SUITES;
use super::settings::Settings;
use super::{SiteError, Version, ZooCfg, error_at};
use crate::options::Options;

/// The four-letter words that ZooKeeper 3.4 allows by default, since 3.4.10.
const WORDS_OF_3_4: &str = "conf,cons,crst,dump,envi,gtmk,isro,mntr,ruok,srst,srvr,stat,stmk,wchs";

/// The choices that ZooKeeper's files leave open.
#[derive(Clone, Debug)]
pub struct Target {
    /// The absolute path of the directory that will have the configuration and the certificates.
    pub directory: PathBuf,
    /// The member's data directory.
    pub data_dir: PathBuf,
    /// The server's id; `None` to read it from `myid` in the `dataDir`.
    pub id: Option<u64>,
    /// The server's release; `None` to ask the running server.
    pub version: Option<Version>,
    /// The host at which the other members reach this one; `None` for that of its line `server.ID`.
    pub host: Option<String>,
    /// The port for the other members.
    pub peer_port: u16,
    /// The host of `etcd_port`.
    pub etcd_host: String,
    /// The port for etcd's API, through which the cluster is administered.
    pub etcd_port: u16,
    /// The loopback port that accepts the migration.
    pub import_port: u16,
    /// The names of the settings that may be lost.
    pub accepted_losses: Vec<String>,
}

/// The configuration of a member that is equivalent to a ZooKeeper server's.
#[derive(Default)]
pub struct Conversion {
    /// The keys of the configuration file with their values. A dot separates a block from its key.
    pub keys: Vec<(&'static str, String)>,
    /// The certificates, private keys and passwords.
    pub files: Vec<ConvertedFile>,
    /// The names of the settings whose loss has been accepted, each with the consequence.
    pub dropped: Vec<(String, String)>,
    /// The names of the settings that a member has no need for.
    pub unnecessary: Vec<String>,
    /// Further steps that the operator has to take.
    pub notes: Vec<String>,
}

/// A file beside the configuration file.
#[derive(PartialEq, Eq)]
pub struct ConvertedFile {
    /// The key of the configuration file whose value is this file's path.
    pub key: &'static str,
    /// The name of the file.
    pub name: &'static str,
    /// The text of the file.
    pub content: String,
}

struct Converter<'a> {
    settings: Settings,
    properties: &'a BTreeMap<String, String>,
    target: &'a Target,
    version: Version,
    out: Conversion,
}

impl ZooCfg {
    /// Translates the configuration. `properties` are the system properties of the server's JVM.
    /// Unless `target` has a version, this connects to the server's client port and AdminServer.
    ///
    /// # Errors
    ///
    /// Fails if a setting would be lost that `target` does not accept, if one is malformed, if the
    /// version is unknown, or if `myid`, the JAAS file or a key store cannot be read as ZooKeeper
    /// reads it.
    pub fn convert(
        &self,
        properties: &BTreeMap<String, String>,
        target: &Target,
    ) -> Result<Conversion, SiteError> {
        let at_path = |why: String| error_at(&self.path, &why);
        let place = Place::of(self, target)?;
        let version = target.version.map_or_else(|| place.ask_version(), Ok).map_err(at_path)?;
        let settings = Settings::new(&self.entries, properties);
        let out = Conversion::default();
        let mut converter = Converter { settings, properties, target, version, out };
        converter.convert(place).map_err(at_path)?;
        Ok(converter.out)
    }
}

impl Converter<'_> {
    fn convert(&mut self, mut place: Place) -> Result<(), String> {
        self.skip_unread();
        let peer_host = self.members(&mut place)?;
        let has_client_tls = self.client_ports(&place)?;
        self.admin_server()?;
        self.wildcards();
        self.tls(has_client_tls, peer_host.as_deref())?;
        self.limits()?;
        self.four_letter_words();
        self.authentication()?;
        self.root_password(&place)?;
        self.judge_the_rest();
        self.refuse_losses()
    }

    /// Whether the server runs in FIPS mode, which has other rules for hosts and logins.
    fn is_fips(&self) -> bool {
        let is_default = self.settings.get("fips-mode").is_none();
        self.settings.is_true("fips-mode") || is_default && self.version.has(&[(9, 0)])
    }

    fn set(&mut self, key: &'static str, value: impl Into<String>) {
        self.out.keys.push((key, value.into()));
    }

    fn add_file(&mut self, key: &'static str, name: &'static str, content: String) {
        self.out.files.push(ConvertedFile { key, name, content });
    }

    fn note(&mut self, note: impl Into<String>) {
        self.out.notes.push(note.into());
    }

    /// Records that the setting `name` cannot be honoured.
    fn lose(&mut self, name: &str, consequence: impl Into<String>) {
        self.out.dropped.push((name.to_owned(), consequence.into()));
    }

    /// Lists all remaining settings whose names `matches` accepts as unnecessary.
    fn skip(&mut self, matches: impl Fn(&str) -> bool) {
        self.out.unnecessary.extend(self.settings.take_all(matches).into_iter().map(|it| it.0));
    }

    /// Sets `key` to the value of a setting, if there is one.
    fn copy(&mut self, name: &str, key: &'static str) {
        if let Some(value) = self.settings.take_text(name) {
            self.set(key, value);
        }
    }

    /// Sets `key` to true if a setting is.
    fn copy_bool(&mut self, name: &str, key: &'static str) {
        if self.settings.take_bool(name) {
            self.set(key, "true");
        }
    }

    /// Sets `key` to the number from `min` to `max` that is nearest to the `value` of a setting.
    fn set_nearest(&mut self, name: &str, key: &'static str, value: i64, min: u32, max: u32) {
        let nearest = value.clamp(min.into(), max.into());
        if nearest != value {
            self.note(format!("{name} is {value}, and the nearest that a member has is {nearest}"));
        }
        self.set(key, nearest.to_string());
    }

    fn limits(&mut self) -> Result<(), String> {
        let tick_ms = self.settings.take_number("tickTime")?.unwrap_or(3_000);
        for (name, key, ticks) in [
            ("minSessionTimeout", "zookeeper-min-session-timeout", 2),
            ("maxSessionTimeout", "zookeeper-max-session-timeout", 20),
        ] {
            let timeout_ms = self.settings.take_number(name)?.filter(|&ms| ms != -1);
            let timeout_ms = timeout_ms.unwrap_or(tick_ms.saturating_mul(ticks));
            self.set_nearest(name, key, timeout_ms.into(), Options::MIN_TIMEOUT_MS, u32::MAX);
        }
        let connections = self.settings.take_number("maxClientCnxns")?.unwrap_or(60);
        self.set("zookeeper-max-client-connections", connections.max(0).to_string());
        if let Some(bytes) = self.settings.take_property_number("-Djute.maxbuffer") {
            let (min, max) = Options::REQUEST_BYTES.into_inner();
            let key = "zookeeper-max-request-bytes";
            self.set_nearest("jute.maxbuffer", key, bytes.into(), min, max);
        }
        self.copy_bool("enforceQuota", "zookeeper-enforce-quota");
        self.copy_bool("-Dreadonlymode.enabled", "zookeeper-read-only-mode");
        Ok(())
    }

    fn four_letter_words(&mut self) {
        let words = match self.settings.take("4lw.commands.whitelist") {
            Some(words) if !words.is_empty() => words,
            None if !self.version.has(&[(4, 10), (5, 3)]) => "*".to_owned(),
            None if !self.version.has(&[(5, 0)]) => WORDS_OF_3_4.to_owned(),
            Some(_) | None => "srvr".to_owned(),
        };
        self.set("zookeeper-4lw-whitelist", words);
    }

    /// Fails if the operator has not accepted every loss.
    fn refuse_losses(&self) -> Result<(), String> {
        let mut lines = String::new();
        for (name, consequence) in &self.out.dropped {
            if !self.target.accepted_losses.contains(name) {
                let _ = write!(lines, "\n  {name}: {consequence}");
            }
        }
        if lines.is_empty() {
            return Ok(());
        }
        Err(format!(
            "a member cannot honour these settings, so nothing was written:{lines}\nTo do without \
             one of them, pass --accept-loss=NAME"
        ))
    }
}

#[cfg(test)]
mod tests;
