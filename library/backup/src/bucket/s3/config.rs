//! The settings of the AWS CLI: environment variables, and the profiles in its two files.
//!
//! A value is validated before a library sees it. An error names the variable or the profile's key,
//! but omits the value, which may be a secret.

use std::collections::BTreeMap;
use std::error::Error;
use std::fmt::Display;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use reqwest::Url;
use tokio::sync::Mutex;

use super::ini::{self, Section};
use crate::point::SettingError;

/// The maximum size of a file with profiles, certificates or a token.
const MAX_FILE_BYTES: u64 = 16 << 20;
const MAX_URL_BYTES: usize = 2048;
const MAX_LABEL_BYTES: usize = 63;

/// A value that is not empty, and the place where it was set.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Setting {
    pub(super) origin: String,
    pub(super) value: String,
}

impl Setting {
    fn new(origin: String, value: &str) -> Option<Setting> {
        let value = value.trim();
        (!value.is_empty()).then(|| Setting { origin, value: value.to_owned() })
    }

    /// Returns an error that consists of the setting's name and `predicate`.
    pub(super) fn error(&self, predicate: impl Display) -> SettingError {
        SettingError::new(format!("{} {predicate}", self.origin))
    }

    /// Returns the value if it can be sent in an HTTP header.
    pub(super) fn word(self) -> Result<String, SettingError> {
        if is_word(&self.value) {
            Ok(self.value)
        } else {
            Err(self.error("must be one word of printable ASCII"))
        }
    }

    pub(super) fn region(self) -> Result<String, SettingError> {
        if is_region(&self.value) {
            Ok(self.value)
        } else {
            Err(self.error("must be a name such as eu-central-1"))
        }
    }

    pub(super) fn boolean(self) -> Result<bool, SettingError> {
        // The AWS CLI takes every other value as false, even "1". That is hardly ever meant.
        match self.value.to_ascii_lowercase().as_str() {
            "true" => Ok(true),
            "false" | "0" | "no" | "off" => Ok(false),
            _ => Err(self.error("must be true or false")),
        }
    }

    pub(super) fn url(&self) -> Result<Url, SettingError> {
        parse_url(&self.value)
            .ok_or_else(|| self.error("must be a URL such as https://HOST or http://HOST:PORT"))
    }
}

pub(super) fn is_word(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_graphic())
}

/// Whether `text` has only the characters that stores allow in the names of buckets and regions.
pub(super) fn is_name(text: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_alphanumeric())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}

pub(super) fn is_region(text: &str) -> bool {
    is_name(text) && text.len() <= MAX_LABEL_BYTES
}

/// Parses and normalizes an `http` or `https` URL. It must be valid for both the `url` crate and
/// the `http` crate, because the clients use both.
pub(super) fn parse_url(text: &str) -> Option<Url> {
    let url = Url::parse(text).ok()?;
    let is_valid = text.len() <= MAX_URL_BYTES
        && matches!(url.scheme(), "http" | "https")
        && text.parse::<http::Uri>().is_ok_and(|uri| uri.scheme().is_some())
        && url.as_str().parse::<http::Uri>().is_ok();
    is_valid.then_some(url)
}

/// Formats an error with all of its causes, on one line.
pub(super) fn with_causes(error: &dyn Error) -> String {
    let mut text = error.to_string();
    for cause in std::iter::successors(error.source(), |&cause| cause.source()) {
        let cause = cause.to_string();
        if !text.contains(&cause) {
            text = format!("{text}: {cause}");
        }
    }
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

pub(super) fn read_file(path: &Path) -> io::Result<String> {
    let mut bytes = Vec::new();
    if File::open(path)?.take(MAX_FILE_BYTES).read_to_end(&mut bytes)? as u64 == MAX_FILE_BYTES {
        return Err(io::ErrorKind::FileTooLarge.into());
    }
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// A runner of file reads on a blocking thread, so that a timeout can fire while a mount hangs. It
/// runs one at a time, so abandoned reads do not use up the threads.
#[derive(Default)]
pub(super) struct FileReader(Arc<Mutex<()>>);

impl FileReader {
    pub(super) async fn run<T: Send + 'static>(
        &self,
        read: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        let busy = |_| io::Error::other("an earlier read has not returned");
        let guard = Arc::clone(&self.0).try_lock_owned().map_err(busy)?;
        let task = tokio::task::spawn_blocking(move || {
            let _guard = guard;
            read()
        });
        Ok(task.await?)
    }
}

/// The environment variables. An empty variable counts as unset.
#[derive(Clone)]
pub(super) struct Variables(pub(super) BTreeMap<String, String>);

impl Variables {
    pub(super) fn of_process() -> Variables {
        let text = |text: std::ffi::OsString| text.to_string_lossy().into_owned();
        Variables(std::env::vars_os().map(|(name, value)| (text(name), text(value))).collect())
    }

    pub(super) fn get(&self, name: &str) -> Option<Setting> {
        Setting::new(name.to_owned(), self.0.get(name)?)
    }

    /// Returns the first of these variables that is set.
    pub(super) fn first(&self, names: &[&str]) -> Option<Setting> {
        names.iter().find_map(|name| self.get(name))
    }

    /// Replaces `$NAME` and `${NAME}` by the variable's value, if it is set.
    fn substitute(&self, text: &str) -> String {
        let mut parts = text.split('$');
        let mut result = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let end = part.find(|it: char| !it.is_ascii_alphanumeric() && it != '_');
            let braced = part.strip_prefix('{').and_then(|rest| rest.split_once('}'));
            let (name, rest) = braced.unwrap_or(part.split_at(end.unwrap_or(part.len())));
            result.extend(self.0.get(name).map_or(["$", part], |value| [value, rest]));
        }
        result
    }

    /// Replaces the variables in a path, and a leading `~` by the home directory.
    pub(super) fn expand(&self, path: &str) -> PathBuf {
        let path = self.substitute(path);
        let home = || self.get("HOME").map(|home| home.value.into()).or_else(std::env::home_dir);
        let expanded = path.strip_prefix("~/").and_then(|rest| Some(home()?.join(rest)));
        expanded.unwrap_or_else(|| path.into())
    }
}

/// The contents of the config file and of the credentials file.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Files {
    config: Setting,
    credentials: Setting,
}

impl Files {
    pub(super) fn read(variables: &Variables) -> Result<Files, SettingError> {
        let read = |variable: &str, default: &str| {
            let named = variables.get(variable);
            let path = variables.expand(named.as_ref().map_or(default, |named| &named.value));
            let origin = format!("{variable} ({})", path.display());
            match read_file(&path) {
                Err(error) if named.is_some() && error.kind() != io::ErrorKind::NotFound => {
                    Err(SettingError::new(format!("{origin} cannot be read: {error}")))
                }
                // Another process may write the file later, and a sandbox may hide the home
                // directory.
                result => Ok(Setting { origin, value: result.unwrap_or_default() }),
            }
        };
        Ok(Files {
            config: read("AWS_CONFIG_FILE", "~/.aws/config")?,
            credentials: read("AWS_SHARED_CREDENTIALS_FILE", "~/.aws/credentials")?,
        })
    }

    fn parse(&self) -> Result<Sections, SettingError> {
        let [config, credentials] = [&self.config, &self.credentials].map(|file| {
            ini::parse(&file.value).map_err(|line| file.error(format!("is invalid in line {line}")))
        });
        let mut sections = Sections::new();
        for (header, section) in config? {
            let header = if header == "default" { "profile default" } else { header };
            if let Some([kind, name]) = shlex::split(header).as_deref() {
                sections.entry((kind.clone(), name.clone())).or_default().extend(section);
            }
        }
        for (name, section) in credentials? {
            sections.entry(("profile".to_owned(), name.to_owned())).or_default().extend(section);
        }
        Ok(sections)
    }
}

/// The sections of both files, by their kind (such as `profile`) and their name.
type Sections = BTreeMap<(String, String), Section>;

/// The variables and the profiles, at one moment.
#[derive(Clone)]
pub(super) struct Config {
    pub(super) variables: Variables,
    pub(super) files: Files,
    /// The name of the selected profile.
    pub(super) profile: String,
    sections: Sections,
}

impl Config {
    pub(super) fn new(variables: Variables, files: Files) -> Result<Config, SettingError> {
        let selected = variables.first(&["AWS_PROFILE", "AWS_DEFAULT_PROFILE"]);
        let profile = selected.as_ref().map_or("default", |selected| &selected.value).to_owned();
        let config = Config { sections: files.parse()?, variables, files, profile };
        if let Some(selected) = selected {
            config.require_profile(&selected)?;
        }
        Ok(config)
    }

    fn section(&self, kind: &str, name: &str) -> Option<&Section> {
        self.sections.get(&(kind.to_owned(), name.to_owned()))
    }

    /// Checks that the profile to which `name` refers exists.
    pub(super) fn require_profile(&self, name: &Setting) -> Result<(), SettingError> {
        match self.section("profile", &name.value) {
            Some(_) => Ok(()),
            None => Err(name.error(format!("must name a profile of {}", self.file_names()))),
        }
    }

    pub(super) fn file_names(&self) -> String {
        format!("{} or {}", self.files.config.origin, self.files.credentials.origin)
    }

    /// Returns a variable, or else a key of the selected profile.
    pub(super) fn get(&self, variable: &str, key: &str) -> Option<Setting> {
        self.variables.get(variable).or_else(|| self.key(&self.profile, key))
    }

    pub(super) fn key(&self, profile: &str, key: &str) -> Option<Setting> {
        let value = self.section("profile", profile)?.get(key)?;
        Setting::new(format!("{key} of the profile {profile}"), value)
    }

    /// Returns a key that is nested below `s3` in the selected profile.
    pub(super) fn s3_key(&self, key: &str) -> Option<Setting> {
        let nested = self.key(&self.profile, "s3")?;
        let value = ini::nested(&nested.value, key)?;
        Setting::new(format!("s3.{key} of the profile {}", self.profile), value)
    }

    pub(super) fn sso_key(&self, session: &str, key: &str) -> Option<Setting> {
        let value = self.section("sso-session", session)?.get(key)?;
        Setting::new(format!("{key} of the sso-session {session}"), value)
    }

    /// Returns the configured endpoint of a service, such as `s3` or `sts`.
    pub(super) fn endpoint_url(&self, service: &str) -> Result<Option<Url>, SettingError> {
        let ignore =
            self.get("AWS_IGNORE_CONFIGURED_ENDPOINT_URLS", "ignore_configured_endpoint_urls");
        if ignore.map_or(Ok(false), Setting::boolean)? {
            return Ok(None);
        }
        let specific = format!("AWS_ENDPOINT_URL_{}", service.to_ascii_uppercase());
        let setting = match self.variables.first(&[&specific, "AWS_ENDPOINT_URL"]) {
            Some(variable) => Some(variable),
            None => self.endpoint_in_services(service)?.or(self.key(&self.profile, "endpoint_url")),
        };
        let Some(setting) = setting else { return Ok(None) };
        let url = setting.url()?;
        if url.authority().contains('@') || url.query().is_some() || url.fragment().is_some() {
            return Err(setting.error("must be a URL without a user, a query or a fragment"));
        }
        Ok(Some(url))
    }

    fn endpoint_in_services(&self, service: &str) -> Result<Option<Setting>, SettingError> {
        let Some(name) = self.key(&self.profile, "services") else { return Ok(None) };
        let Some(section) = self.section("services", &name.value) else {
            return Err(name.error(format!("must name a section of {}", self.files.config.origin)));
        };
        let origin = format!("{service}.endpoint_url of the services {}", name.value);
        let url = section.get(service).and_then(|value| ini::nested(value, "endpoint_url"));
        Ok(url.and_then(|url| Setting::new(origin, url)))
    }
}
