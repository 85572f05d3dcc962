//! Rewrites flags in the syntax of etcd's parser (Go's `flag`), environment variables and the
//! configuration file into arguments that clap accepts.
//!
//! `-name x`, `--name x` and `--name=x` are equivalent; a boolean flag never consumes the next
//! word; if a flag is repeated, the last value wins. A variable `ETCD_…` or `TENURE_…` sets a flag
//! that is not on the command line. Setting both the flag and its variable is an error, since one
//! of them must be a mistake. A variable that matches no flag only causes a warning, since
//! Kubernetes sets variables that begin with `ETCD_CLIENT_` for a service named `etcd-client`.
//! A setting that would protect the data is never ignored: it takes effect, or is an error.
//!
//! [`etcd_flags`] defines how to treat the etcd flags that Tenure does not have.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::path::Path;

use clap::error::ErrorKind;
use clap::{ArgAction, Command};
use tenure_ctl::text_file;
use tenure_migrate::Layout;

use super::config_file::{self, Settings};
use super::etcd_flags::{self, Effect, EtcdFlag};
use super::go;
use super::protections::{is_protection, protects};

/// The arguments of `serve` in the form that clap accepts, with the warnings to log about them.
#[derive(Debug)]
pub(crate) struct Rewritten {
    pub(crate) words: Vec<OsString>,
    pub(crate) warnings: Vec<String>,
    /// Whether `--version` was given, so that no member is to be started.
    pub(crate) wants_version: bool,
}

/// The prefixes of the environment variables, in order of precedence.
const PREFIXES: [&str; 2] = ["TENURE_", "ETCD_"];
/// An environment variable that Tenure ignores without a warning. In etcd it allows the server to
/// run on untested platforms.
const IGNORED_VARIABLE: &str = "ETCD_UNSUPPORTED_ARCH";

/// A flag's classification by which of the two servers, Tenure and etcd, defines it.
#[derive(Clone, Copy)]
enum FlagSupport {
    /// `serve` defines the flag. `etcds` is etcd's flag of the same name, if there is one.
    Ours { is_switch: bool, etcds: Option<&'static EtcdFlag> },
    /// Only etcd defines the flag.
    Etcds(&'static EtcdFlag),
    /// Neither `serve` nor etcd defines the flag.
    Unknown,
}

impl FlagSupport {
    fn is_switch(self) -> bool {
        match self {
            // A boolean flag that defaults to true takes a value in clap, but not in etcd.
            FlagSupport::Ours { is_switch, etcds } => {
                is_switch || etcds.is_some_and(EtcdFlag::is_switch)
            }
            FlagSupport::Etcds(flag) => flag.is_switch(),
            FlagSupport::Unknown => false,
        }
    }
}

/// Rewrites the words after `serve`, together with the environment, into arguments for clap.
/// `is_elsewhere` recognises the variables that belong to other commands, which are skipped.
pub(crate) fn rewrite(
    serve: &mut Command,
    words: impl IntoIterator<Item = OsString>,
    environment: impl IntoIterator<Item = (OsString, OsString)>,
    is_elsewhere: impl Fn(&str) -> bool,
) -> Result<Rewritten, clap::Error> {
    let mut parser = Parser { serve, values: BTreeMap::new(), warnings: Vec::new() };
    let mut words = words.into_iter();
    while let Some(word) = words.next() {
        match parser.word(word, &mut words)? {
            Next::Flag => {}
            Next::Help(word) => {
                return Ok(Rewritten {
                    words: vec![word],
                    warnings: Vec::new(),
                    wants_version: false,
                });
            }
        }
    }
    let wants_version = parser.values.get("version").is_some_and(|value| value == "true");
    if !wants_version {
        parser.environment(environment, is_elsewhere)?;
        if let Some(path) = parser.values.remove("config-file").filter(|path| !path.is_empty()) {
            parser.file(&path)?;
        }
    }
    parser.finish(wants_version)
}

/// The outcome of parsing one word of the command line.
enum Next {
    Flag,
    /// A request for help, as clap spells it: `-h` or `--help`.
    Help(OsString),
}

struct Parser<'a> {
    serve: &'a mut Command,
    /// The last value given for each flag, in normalised form, by flag name.
    values: BTreeMap<String, String>,
    warnings: Vec<String>,
}

impl Parser<'_> {
    fn word(
        &mut self,
        word: OsString,
        rest: &mut impl Iterator<Item = OsString>,
    ) -> Result<Next, clap::Error> {
        let text = self.utf8(word)?;
        if text == "--" {
            // The end of the flags; nothing may follow.
            return rest
                .next()
                .map_or(Ok(Next::Flag), |word| Err(self.no_flag(&word.to_string_lossy())));
        }
        let Some(flag) = text.strip_prefix('-').filter(|flag| !flag.is_empty()) else {
            return Err(self.no_flag(&text));
        };
        let flag = flag.strip_prefix('-').unwrap_or(flag);
        if flag.starts_with(['-', '=']) {
            return Err(self.error(ErrorKind::UnknownArgument, &format!("bad flag syntax: {text}")));
        }
        let (name, value) = match flag.split_once('=') {
            Some((name, value)) => (name, Some(value.to_owned())),
            None => (flag, None),
        };
        if ["h", "help"].contains(&name) {
            return Ok(Next::Help(if name == "h" { "-h" } else { "--help" }.into()));
        }
        let support = self.support(name);
        let value = match value {
            Some(value) => value,
            None if support.is_switch() => "true".to_owned(),
            None if matches!(support, FlagSupport::Unknown) => String::new(),
            None => {
                let missing = format!("flag needs an argument: --{name}");
                let next =
                    rest.next().ok_or_else(|| self.error(ErrorKind::InvalidValue, &missing))?;
                self.utf8(next)?
            }
        };
        self.flag(name, &value, &format!("--{name}"))?;
        Ok(Next::Flag)
    }

    /// Validates and records a flag's value. `source` names the flag, variable or key that gave it,
    /// for error messages.
    fn flag(&mut self, name: &str, value: &str, source: &str) -> Result<(), clap::Error> {
        let read = match self.support(name) {
            FlagSupport::Ours { etcds: Some(flag), .. } | FlagSupport::Etcds(flag) => {
                flag.read(value)
            }
            FlagSupport::Ours { is_switch: true, .. } => go::boolean(value)
                .map(|value| value.to_string())
                .ok_or_else(|| "expected a boolean".to_owned()),
            FlagSupport::Ours { .. } => Ok(value.to_owned()),
            FlagSupport::Unknown => {
                let message = format!("flag provided but not defined: -{name}");
                return Err(self.error(ErrorKind::UnknownArgument, &message));
            }
        };
        let read = read.map_err(|why| {
            self.error(
                ErrorKind::InvalidValue,
                &format!("invalid value {value:?} for {source}: {why}"),
            )
        })?;
        self.values.insert(name.to_owned(), read);
        Ok(())
    }

    fn environment(
        &mut self,
        environment: impl IntoIterator<Item = (OsString, OsString)>,
        is_elsewhere: impl Fn(&str) -> bool,
    ) -> Result<(), clap::Error> {
        // As in Go, an empty variable counts as not set.
        let variables: Vec<(String, String)> = environment
            .into_iter()
            .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
            .filter(|(_, value)| !value.is_empty())
            .collect();
        let seen: BTreeSet<String> = self.values.keys().cloned().collect();
        let mut taken = BTreeSet::new();
        for prefix in PREFIXES {
            for (variable, value) in &variables {
                let Some(flag) = variable.strip_prefix(prefix).map(flag_of) else { continue };
                if variable == IGNORED_VARIABLE || is_elsewhere(variable) {
                    continue;
                }
                // The scripts of etcd's container images have variables like ETCD_ROOT_PASSWORD.
                let is_unknown = matches!(self.support(&flag), FlagSupport::Unknown);
                if is_unknown && prefix == PREFIXES[0] && protects(&flag, value) {
                    let message = format!(
                        "the variable {variable} matches no flag, so it would protect nothing: \
                         correct its name, or unset it"
                    );
                    return Err(self.error(ErrorKind::UnknownArgument, &message));
                }
                // Container images set ETCD_VERSION to the version that they contain.
                if flag == "version" || is_unknown {
                    self.warnings.push(format!("unrecognized environment variable {variable}"));
                } else if seen.contains(&flag) {
                    let message = format!(
                        "conflicting environment variable is shadowed by corresponding \
                         command-line flag (either unset environment variable or disable flag)): \
                         {variable}"
                    );
                    return Err(self.error(ErrorKind::ArgumentConflict, &message));
                } else if taken.insert(flag.clone()) {
                    self.flag(&flag, value, variable)?;
                }
            }
        }
        Ok(())
    }

    /// Reads all settings from a configuration file. As in etcd, flags and variables are then
    /// ignored.
    fn file(&mut self, path: &str) -> Result<(), clap::Error> {
        let discarded = std::mem::take(&mut self.values);
        if !discarded.is_empty() {
            let ignored: Vec<&str> = discarded.keys().map(String::as_str).collect();
            self.warnings.push(format!(
                "flags and variables are ignored with --config-file: {}",
                ignored.join(", ")
            ));
        }
        let text = text_file::read(path).map_err(|error| error.to_string());
        let is_flag = |name: &str| !matches!(self.support(name), FlagSupport::Unknown);
        let settings = text.and_then(|text| config_file::read(&text, &is_flag));
        let Settings { flags, mut ignored } =
            settings.map_err(|why| self.error(ErrorKind::Io, &format!("{path}: {why}")))?;
        for (name, value) in flags {
            match self.support(&name) {
                // A file is often generated or shared with etcd, so a key for an unsupported
                // feature only causes a warning.
                FlagSupport::Etcds(_) => ignored.push(name),
                _ => self.flag(&name, &value, &format!("{name} in {path}"))?,
            }
        }
        self.check_protections(path, &discarded, &ignored)?;
        if !ignored.is_empty() {
            self.warnings
                .push(format!("these keys in {path} have no effect: {}", ignored.join(", ")));
        }
        // Unlike on the command line, etcd keeps the default advertised URLs even if the listen
        // URLs are set.
        self.values.entry("advertise-client-urls".to_owned()).or_default();
        Ok(())
    }

    /// Fails if the data would lack a protection that one of the `discarded` flags and variables
    /// asks for, or one of the `ignored` keys of the file at `path`.
    fn check_protections(
        &mut self,
        path: &str,
        discarded: &BTreeMap<String, String>,
        ignored: &[String],
    ) -> Result<(), clap::Error> {
        let is_set = |name: &str| self.values.get(name).is_some_and(|it| protects(name, it));
        let lost = discarded.iter().find(|(name, value)| protects(name, value) && !is_set(name));
        // `config_file` has judged the keys in blocks, and those that are named like a flag.
        let misspelt = ignored.iter().find(|key| {
            let is_unknown = matches!(self.support(&key.to_lowercase()), FlagSupport::Unknown);
            is_unknown && !key.contains('.') && is_protection(key)
        });
        let message = match (lost, misspelt) {
            (Some((name, _)), _) => format!(
                "--{name} and its variable have no effect with --config-file: set it in {path}, or \
                 remove it"
            ),
            (None, Some(key)) => {
                format!("the key {key} in {path} is unknown: correct it, or remove it")
            }
            (None, None) => return Ok(()),
        };
        Err(self.error(ErrorKind::ArgumentConflict, &message))
    }

    /// Checks the recorded values against each other, and converts them to arguments for clap.
    /// Flags that only etcd defines are ignored or rejected.
    fn finish(mut self, wants_version: bool) -> Result<Rewritten, clap::Error> {
        let given = std::mem::take(&mut self.values).into_iter();
        let mut values: BTreeMap<_, _> = given
            .map(|(name, value)| (etcd_flags::current_name(&name).to_owned(), value))
            .collect();
        // v2 discovery matters only for bootstrapping, so a member with data can ignore it.
        if values.contains_key("discovery") && has_data(&values) {
            values.remove("discovery");
        }
        if let Some(why) = etcd_flags::contradiction(|name| values.get(name).map(String::as_str)) {
            return Err(self.error(ErrorKind::ValueValidation, &why));
        }
        let mut words = Vec::new();
        for (name, value) in values.iter().filter(|(name, _)| *name != "version") {
            match self.support(name) {
                FlagSupport::Ours { is_switch: true, .. } => {
                    words.extend((value == "true").then(|| format!("--{name}").into()));
                }
                FlagSupport::Ours { .. } => words.push(format!("--{name}={value}").into()),
                FlagSupport::Etcds(flag) => self.without_effect(flag, value)?,
                FlagSupport::Unknown => {}
            }
        }
        Ok(Rewritten { words, warnings: self.warnings, wants_version })
    }

    fn without_effect(&mut self, flag: &EtcdFlag, value: &str) -> Result<(), clap::Error> {
        let EtcdFlag { name, effect, .. } = flag;
        match effect {
            Effect::Ours | Effect::None => {
                self.warnings
                    .push(format!("--{name} is a setting of etcd that has no effect here"));
                Ok(())
            }
            Effect::NoneIf(asks_for_nothing) if asks_for_nothing(value) => Ok(()),
            Effect::NoneIf(_) => {
                let message = format!(
                    "--{name}={value} asks for a feature of etcd that Tenure does not support: \
                     remove the flag if you do not need that feature"
                );
                Err(self.error(ErrorKind::UnknownArgument, &message))
            }
        }
    }

    fn support(&self, name: &str) -> FlagSupport {
        let etcds = EtcdFlag::from_name(name);
        let named = self.serve.get_arguments().find(|argument| argument.get_long() == Some(name));
        let is_switch = named.and_then(|argument| match argument.get_action() {
            ArgAction::SetTrue => Some(true),
            action if action.takes_values() => Some(false),
            // --help is not a setting.
            _ => None,
        });
        match (is_switch, etcds) {
            (Some(is_switch), etcds) => FlagSupport::Ours { is_switch, etcds },
            (None, Some(flag)) => FlagSupport::Etcds(flag),
            (None, None) => FlagSupport::Unknown,
        }
    }

    fn utf8(&mut self, word: OsString) -> Result<String, clap::Error> {
        word.into_string().map_err(|word| {
            self.error(ErrorKind::InvalidUtf8, &format!("{} is not UTF-8", word.display()))
        })
    }

    fn no_flag(&mut self, word: &str) -> clap::Error {
        let message = match word {
            "gateway" | "grpc-proxy" => format!(
                "Tenure does not have etcd's subcommand {word}: run it with etcd's own binary, \
                 which works in front of Tenure"
            ),
            _ => format!("{word:?} is not a valid flag"),
        };
        self.error(ErrorKind::UnknownArgument, &message)
    }

    fn error(&mut self, kind: ErrorKind, message: &str) -> clap::Error {
        self.serve.error(kind, message)
    }
}

/// Whether the member with these flags has already been bootstrapped, by etcd or by Tenure.
fn has_data(values: &BTreeMap<String, String>) -> bool {
    let value = |name: &str| values.get(name).map(String::as_str).filter(|value| !value.is_empty());
    let data_dir = value("data-dir")
        .map_or_else(|| format!("{}.etcd", value("name").unwrap_or("default")), str::to_owned);
    let layout = Layout::new(Path::new(&data_dir), value("wal-dir").map(Path::new));
    layout.belongs_to_etcd() || layout.belongs_to_tenure()
}

/// Converts a variable name without its prefix to a flag name: `INITIAL_CLUSTER` becomes
/// `initial-cluster`.
fn flag_of(variable: &str) -> String {
    variable.to_ascii_lowercase().replace('_', "-")
}

#[cfg(test)]
mod tests {
    use clap::Arg;

    use super::*;

    fn rewritten(words: &str, environment: &[(&str, &str)]) -> Result<Rewritten, String> {
        let mut serve = Command::new("serve").args([
            Arg::new("max-learners").long("max-learners"),
            Arg::new("name").long("name"),
            Arg::new("data-dir").long("data-dir"),
            Arg::new("root-password-file").long("root-password-file"),
            Arg::new("switch").long("switch").action(ArgAction::SetTrue),
            Arg::new("gateway").long("enable-grpc-gateway"),
        ]);
        serve.build();
        let words = words.split_whitespace().map(OsString::from);
        let environment = environment.iter().map(|(name, value)| (name.into(), value.into()));
        let is_elsewhere = |variable: &str| variable == "TENURE_ENDPOINTS";
        rewrite(&mut serve, words, environment, is_elsewhere).map_err(|error| error.to_string())
    }

    fn words(words: &str, environment: &[(&str, &str)]) -> Vec<OsString> {
        rewritten(words, environment).unwrap_or_else(|error| panic!("{words}: {error}")).words
    }

    #[test]
    fn flags_accept_one_or_two_dashes_and_separate_or_attached_values() {
        for same in ["-name a", "--name a", "-name=a", "--name=a"] {
            assert_eq!(words(same, &[]), ["--name=a"], "{same}");
        }
        assert_eq!(
            words("--name --switch", &[]),
            ["--name=--switch"],
            "Go takes the next word, whatever it is"
        );
        assert_eq!(words("-switch --name=x=y", &[]), ["--name=x=y", "--switch"]);
        assert_eq!(words("--name a --", &[]), ["--name=a"], "two dashes end the flags");
        assert_eq!(words("-h", &[]), ["-h"]);
        assert_eq!(words("-help", &[]), ["--help"]);
    }

    #[test]
    fn an_environment_variable_sets_a_flag() {
        assert_eq!(words("", &[("ETCD_DATA_DIR", "d")]), ["--data-dir=d"]);
        assert_eq!(words("--name a", &[("TENURE_DATA_DIR", "d")]), ["--data-dir=d", "--name=a"]);
        let both = [("ETCD_NAME", "theirs"), ("TENURE_NAME", "ours")];
        assert_eq!(words("", &both), ["--name=ours"]);
        assert_eq!(
            words("--name a", &[("ETCD_NAME", "")]),
            ["--name=a"],
            "set to nothing is not set"
        );
    }

    #[test]
    fn setting_both_variable_and_flag_gives_etcds_error() {
        let error = rewritten("--name a", &[("ETCD_NAME", "a")]).expect_err("a conflict");
        let text = "conflicting environment variable is shadowed by corresponding command-line \
            flag (either unset environment variable or disable flag))";
        assert!(error.contains(text) && error.contains("ETCD_NAME"), "{error}");
    }

    #[test]
    fn a_protection_is_never_ignored() {
        let directory = tempfile::tempdir().unwrap();
        let with_file = |content: &str, flags: &str, environment: &[(&str, &str)]| {
            let path = directory.path().join("tenure.yaml");
            std::fs::write(&path, content).unwrap();
            rewritten(&format!("--config-file {} {flags}", path.display()), environment)
        };
        let variable = [("TENURE_ROOT_PASSWORD_FILE", "p")];
        for refused in [
            with_file("name: a", "--root-password-file p", &[]),
            with_file("name: a", "", &variable),
            with_file("root_password_file: p", "", &[]),
            with_file("root-password: secret", "", &[]),
            rewritten("", &[("TENURE_ROOT_PASSWORD", "secret")]),
        ] {
            let error = refused.expect_err("nobody would have to log in");
            assert!(flag_of(&error).contains("root-password"), "{error}");
            assert!(!error.contains("secret"), "{error}");
        }
        with_file("rootPaswordFile: p", "", &[]).expect_err("it is misspelt");
        with_file("name: a", "--initial-cluster-state=existing", &[]).expect_err("it bootstraps");
        with_file("name: a", "--initial-cluster-state=new", &[]).expect("that is the default");
        with_file("root-password-file: q", "", &variable).expect("the file protects the data");
        with_file("name: a", "--client-cert-auth=false", &[("TENURE_DATA_DIR", "d")]).unwrap();
        rewritten("", &[("ETCD_ROOT_PASSWORD", "secret")]).expect("it is an image's variable");
    }

    #[test]
    fn an_unknown_variable_only_warns() {
        let environment = [
            ("ETCD_FROBNICATE", "1"),
            ("ETCD_UNSUPPORTED_ARCH", "arm"),
            ("ETCD_VERSION", "v3.5.0"),
            ("ETCDCTL_API", "3"),
            ("TENURE_ENDPOINTS", "a"),
            ("PATH", "/bin"),
        ];
        let rewritten = rewritten("", &environment).unwrap_or_else(|error| panic!("{error}"));
        assert!(rewritten.words.is_empty());
        let warnings = ["ETCD_FROBNICATE", "ETCD_VERSION"];
        let warnings = warnings.map(|name| format!("unrecognized environment variable {name}"));
        assert_eq!(rewritten.warnings, warnings);
    }

    #[test]
    fn boolean_flags_accept_go_syntax_and_the_last_value_wins() {
        assert_eq!(words("--switch=T", &[]), ["--switch"]);
        assert!(words("--switch --switch=0", &[]).is_empty());
        assert_eq!(words("--switch=false -switch", &[]), ["--switch"]);
        assert!(
            words("--auto-tls --auto-tls=F", &[]).is_empty(),
            "what is taken back is not asked for"
        );
        assert_eq!(words("--enable-grpc-gateway", &[]), ["--enable-grpc-gateway=true"]);
        assert_eq!(words("--enable-grpc-gateway=F", &[]), ["--enable-grpc-gateway=false"]);
        assert!(rewritten("--switch=maybe", &[]).is_err());
        for words in ["--version", "-version", "--version=1", "--name a --version"] {
            let environment = [("ETCD_NAME", "b")];
            assert!(
                rewritten(words, &environment).is_ok_and(|rewritten| rewritten.wants_version),
                "{words}"
            );
        }
        assert!(rewritten("--version=0", &[]).is_ok_and(|rewritten| !rewritten.wants_version));
    }

    #[test]
    fn service_variables_of_kubernetes_only_warn() {
        let environment = [
            ("ETCD_CLIENT_SERVICE_HOST", "10.0.0.1"),
            ("ETCD_CLIENT_SERVICE_PORT", "2379"),
            ("ETCD_CLIENT_PORT", "tcp://10.0.0.1:2379"),
            ("ETCD_CLIENT_PORT_2379_TCP", "tcp://10.0.0.1:2379"),
            ("ETCD_CLIENT_PORT_2379_TCP_PROTO", "tcp"),
            ("ETCD_PEER_ADDR", "10.0.0.1"),
            ("ETCD_PEER_SERVICE_HOST", "10.0.0.1"),
            ("ETCD_DISCOVERY_PORT", "tcp://10.0.0.1:2379"),
            ("ETCD_TLS_PORT", "tcp://10.0.0.1:2379"),
            ("ETCD_LOG_DIR", "/var/log"),
            ("ETCD_PORT", "tcp://10.0.0.1:2379"),
            ("TENURE_PORT", "tcp://10.0.0.1:2379"),
            ("TENURE_SERVICE_HOST", "10.0.0.1"),
        ];
        let rewritten = rewritten("", &environment).unwrap_or_else(|error| panic!("{error}"));
        assert!(rewritten.words.is_empty());
        assert_eq!(rewritten.warnings.len(), environment.len(), "{:?}", rewritten.warnings);
    }

    #[test]
    fn etcd_flags_without_effect_are_accepted() {
        let words = "--backend-batch-limit 9 --experimental-initial-corrupt-check=true \
            --pre-vote -max-wals=5 --name a";
        let rewritten =
            rewritten(words, &[("ETCD_MAX_SNAPSHOTS", "5")]).unwrap_or_else(|e| panic!("{e}"));
        assert_eq!(rewritten.words, ["--name=a"]);
        assert_eq!(rewritten.warnings.len(), 5, "{:?}", rewritten.warnings);
    }

    #[test]
    fn old_flag_names_map_to_current_ones() {
        let words = "--enable-v2=false --proxy off --experimental-enable-lease-checkpoint \
            --experimental-max-learners 3";
        assert_eq!(
            rewritten(words, &[]).unwrap_or_else(|e| panic!("{e}")).words,
            ["--max-learners=3"]
        );
        for words in
            ["--enable-v2", "--proxy on", "--experimental-memory-mlock", "--discovery http://a/b"]
        {
            assert!(
                rewritten(words, &[]).expect_err(words).contains("does not support"),
                "{words}"
            );
        }
    }

    #[test]
    fn unsupported_etcd_flags_are_refused() {
        for words in ["--memory-mlock", "--memory-mlock=false --memory-mlock"] {
            let error = rewritten(words, &[]).expect_err(words);
            assert!(error.contains("does not support"), "{words}: {error}");
        }
        assert!(rewritten("", &[("ETCD_MEMORY_MLOCK", "true")]).is_err());
    }

    #[test]
    fn an_unknown_flag_is_refused() {
        for (words, text) in [
            ("--frob", "flag provided but not defined: -frob"),
            ("serve", "\"serve\" is not a valid flag"),
            ("grpc-proxy start", "does not have etcd's subcommand grpc-proxy"),
            ("gateway start --endpoints a", "does not have etcd's subcommand gateway"),
            ("--name a b", "\"b\" is not a valid flag"),
            ("-", "\"-\" is not a valid flag"),
            ("-- x", "\"x\" is not a valid flag"),
            ("---name=x", "bad flag syntax: ---name=x"),
            ("--=x", "bad flag syntax: --=x"),
            ("--auto-tls false", "\"false\" is not a valid flag"),
            ("--auto-tls=no", "invalid value \"no\" for --auto-tls"),
            ("--max-wals -1", "invalid value \"-1\" for --max-wals"),
            ("--name", "flag needs an argument: --name"),
        ] {
            let error = rewritten(words, &[]).expect_err(words);
            assert!(error.contains(text), "{words}: {error}");
        }
    }
}
