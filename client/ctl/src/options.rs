//! The options that all client commands share. They come from the command line, or else from the
//! environment.

use std::env;
use std::path::PathBuf;
use std::sync::OnceLock;
use std::time::Duration;

use clap::{ArgMatches, Args, Command, FromArgMatches};

use crate::boolean::GoBool;
use crate::discovery::DiscoveryOptions;
use crate::prompt;
use crate::tls::TlsOptions;
use crate::{Failure, duration, stderr, text_file};

/// The id of each option, and the environment variables that can set it. Tenure's variable takes
/// precedence over etcdctl's.
const ENVIRONMENT: [(&str, [&str; 2]); 21] = [
    ("endpoints", ["TENURE_ENDPOINTS", "ETCDCTL_ENDPOINTS"]),
    ("discovery_srv", ["TENURE_DISCOVERY_SRV", "ETCDCTL_DISCOVERY_SRV"]),
    ("discovery_srv_name", ["TENURE_DISCOVERY_SRV_NAME", "ETCDCTL_DISCOVERY_SRV_NAME"]),
    ("insecure_discovery", ["TENURE_INSECURE_DISCOVERY", "ETCDCTL_INSECURE_DISCOVERY"]),
    ("user", ["TENURE_USER", "ETCDCTL_USER"]),
    ("password", ["TENURE_PASSWORD", "ETCDCTL_PASSWORD"]),
    ("password_file", ["TENURE_PASSWORD_FILE", "ETCDCTL_PASSWORD_FILE"]),
    ("tls_cacert", ["TENURE_CACERT", "ETCDCTL_CACERT"]),
    ("tls_cert", ["TENURE_CERT", "ETCDCTL_CERT"]),
    ("tls_key", ["TENURE_KEY", "ETCDCTL_KEY"]),
    ("tls_insecure_transport", ["TENURE_INSECURE_TRANSPORT", "ETCDCTL_INSECURE_TRANSPORT"]),
    (
        "tls_insecure_skip_tls_verify",
        ["TENURE_INSECURE_SKIP_TLS_VERIFY", "ETCDCTL_INSECURE_SKIP_TLS_VERIFY"],
    ),
    ("write_out", ["TENURE_WRITE_OUT", "ETCDCTL_WRITE_OUT"]),
    ("debug", ["TENURE_DEBUG", "ETCDCTL_DEBUG"]),
    ("hex", ["TENURE_HEX", "ETCDCTL_HEX"]),
    ("dial_timeout", ["TENURE_DIAL_TIMEOUT", "ETCDCTL_DIAL_TIMEOUT"]),
    ("command_timeout", ["TENURE_COMMAND_TIMEOUT", "ETCDCTL_COMMAND_TIMEOUT"]),
    ("keepalive_time", ["TENURE_KEEPALIVE_TIME", "ETCDCTL_KEEPALIVE_TIME"]),
    ("keepalive_timeout", ["TENURE_KEEPALIVE_TIMEOUT", "ETCDCTL_KEEPALIVE_TIMEOUT"]),
    ("max_request_bytes", ["TENURE_MAX_REQUEST_BYTES", "ETCDCTL_MAX_REQUEST_BYTES"]),
    ("max_recv_bytes", ["TENURE_MAX_RECV_BYTES", "ETCDCTL_MAX_RECV_BYTES"]),
];

/// `--endpoints` and the other common options.
#[derive(Clone, Debug, clap::Args)]
#[command(next_help_heading = "Options of all client commands \
                               (or TENURE_… or ETCDCTL_… in the environment)")]
pub struct Options {
    /// Endpoints, separated by commas; the first that responds is used
    #[arg(long, value_name = "ADDRESSES", value_delimiter = ',', default_value = "127.0.0.1:2379")]
    pub endpoints: Vec<String>,
    #[command(flatten)]
    pub(crate) discovery: DiscoveryOptions,
    /// The user to authenticate as: NAME, or NAME:PASSWORD
    #[arg(long, value_name = "NAME[:PASSWORD]", default_value = "")]
    pub(crate) user: String,
    /// The user's password; with it, --user is the name alone
    #[arg(long, value_name = "PASSWORD", default_value = "", hide_default_value = true)]
    pub(crate) password: String,
    /// A file with the user's password, in place of --password; a final line end is ignored
    #[arg(id = "password_file", long = "password-file")]
    #[arg(value_name = "FILE", value_parser = read_password)]
    pub(crate) password_from_file: Option<String>,
    /// The password that was entered at the prompt.
    #[arg(skip)]
    pub(crate) prompted_password: OnceLock<String>,
    /// The token of the first login, if the following requests reuse it.
    #[arg(skip)]
    pub(crate) shared_token: Option<OnceLock<tenure_connection::Token>>,
    #[command(flatten)]
    pub(crate) tls: TlsOptions,
    /// Format of the output (table: for status, members, hash, endpoint health and snapshot status)
    #[arg(long, short, value_name = "FORMAT", default_value = "simple")]
    pub write_out: Format,
    /// Print in hexadecimal: keys and values with -w simple, and ids in some other formats
    #[arg(long, go_bool = false)]
    pub(crate) hex: bool,
    /// Print these options, and each connection and login, to standard error
    #[arg(long, go_bool = false)]
    pub(crate) debug: bool,
    /// Timeout for connecting to an endpoint, once its name is resolved
    #[arg(long, value_name = "DURATION", default_value = "2s", value_parser = duration::parse)]
    pub(crate) dial_timeout: Duration,
    /// Timeout for a request, once connected
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = duration::parse)]
    pub command_timeout: Duration,
    /// Send a ping on an idle connection after this time, but no earlier than after 10s; 0 for
    /// never
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = duration::parse)]
    pub(crate) keepalive_time: Duration,
    /// Close a connection if a ping is not acknowledged within this time
    #[arg(long, value_name = "DURATION", default_value = "6s", value_parser = duration::parse)]
    pub(crate) keepalive_timeout: Duration,
    /// Largest put, delete or transaction to send, in bytes; 0 for 2 MiB
    #[arg(long, value_name = "BYTES", default_value_t = 0)]
    pub(crate) max_request_bytes: usize,
    /// Largest response with keys, leases, users or roles to accept, in bytes; 0 for 2 GiB
    #[arg(long, value_name = "BYTES", default_value_t = 0)]
    pub(crate) max_recv_bytes: usize,
}

impl Options {
    /// The size limit for requests if `--max-request-bytes` is 0, as in etcdctl.
    const DEFAULT_MAX_REQUEST_BYTES: usize = 2 * 1024 * 1024;
    /// The size limit for responses if `--max-recv-bytes` is 0, as in etcdctl.
    const DEFAULT_MAX_RECV_BYTES: usize = i32::MAX as usize;

    /// The default options, ignoring the environment.
    pub fn from_defaults() -> Options {
        let matches = Options::augment_args(Command::new("usual")).get_matches_from(["usual"]);
        Options::from_arg_matches(&matches).expect("every option has a default")
    }

    /// Returns the endpoints from DNS discovery if there are any, and otherwise those of
    /// `--endpoints`. Fails if the discovery fails.
    pub fn endpoints(&self) -> Result<&[String], Failure> {
        let discovered = self.discovery.endpoints()?;
        Ok(if discovered.is_empty() { &self.endpoints } else { discovered })
    }

    /// The files of `--cacert`, `--cert` and `--key`, in this order, as far as they are set.
    pub fn tls_files(&self) -> [Option<PathBuf>; 3] {
        [&self.tls.authorities, &self.tls.certificate, &self.tls.key]
            .map(|file| (!file.is_empty()).then(|| file.into()))
    }

    /// The user name and password to authenticate with; `None` if no user is named. Prompts once
    /// for a missing password.
    pub fn credentials(&self) -> Option<(&str, &str)> {
        let Options { user, password, prompted_password, .. } = self;
        if user.is_empty() {
            return None;
        }
        let password = self.password_from_file.as_ref().unwrap_or(password);
        if !password.is_empty() {
            return Some((user, password));
        }
        let asked = || {
            (
                user.as_str(),
                prompted_password
                    .get_or_init(|| prompt::ask("Password: ").unwrap_or_default())
                    .as_str(),
            )
        };
        Some(user.split_once(':').unwrap_or_else(asked))
    }

    /// Prints a line to standard error if `--debug` is set.
    pub(crate) fn trace(&self, line: std::fmt::Arguments<'_>) {
        if self.debug {
            stderr::print_line(&format!("debug: {line}"));
        }
    }

    /// The maximum size of a request, in bytes.
    pub(crate) fn send_limit_bytes(&self) -> usize {
        if self.max_request_bytes == 0 {
            Self::DEFAULT_MAX_REQUEST_BYTES
        } else {
            self.max_request_bytes
        }
    }

    /// The maximum size of a response, in bytes.
    pub(crate) fn receive_limit_bytes(&self) -> usize {
        if self.max_recv_bytes == 0 { Self::DEFAULT_MAX_RECV_BYTES } else { self.max_recv_bytes }
    }
}

/// Makes the client commands in `definition` take the options that are not on the command line from
/// the environment. Empty variables are ignored.
pub fn with_environment(definition: Command) -> Command {
    with_variables(definition, &|variable| {
        env::var_os(variable).is_some_and(|value| !value.is_empty())
    })
}

fn read_password(path: &str) -> std::io::Result<String> {
    Ok(text_file::read(path)?.trim_end_matches(['\r', '\n']).to_owned())
}

/// Returns the lines with which `--debug` lists the options of a parsed client command, or none
/// without that flag. They have etcdctl's form, but passwords are masked.
pub fn debug_lines(matches: &ArgMatches) -> Vec<String> {
    if let Some((_, inner)) = matches.subcommand() {
        return debug_lines(inner);
    }
    if !matches!(matches.try_get_one("debug"), Ok(Some(true))) {
        return Vec::new();
    }
    let mut lines = ENVIRONMENT.map(|(id, [_, variable])| {
        let values = matches.try_get_raw(id).ok().flatten().into_iter().flatten();
        let value = values.map(|value| value.to_string_lossy()).collect::<Vec<_>>().join(",");
        match (id, value.split_once(':')) {
            ("password", _) if !value.is_empty() => format!("{variable}=***"),
            ("user", Some((name, _))) => format!("{variable}={name}:***"),
            ("endpoints", _) => format!("{variable}=[{value}]"),
            _ => format!("{variable}={value}"),
        }
    });
    lines.sort();
    lines.into()
}

/// Whether `name` is an environment variable that sets an option of the client commands.
pub fn is_variable(name: &str) -> bool {
    ENVIRONMENT.iter().any(|(_, variables)| variables.contains(&name))
}

fn with_variables(mut definition: Command, is_set: &dyn Fn(&str) -> bool) -> Command {
    let has = |id| definition.get_arguments().any(|argument| argument.get_id() == id);
    // A client command is recognized by having all these options: `bench` also has `--endpoints`.
    if ENVIRONMENT.iter().all(|(id, _)| has(*id)) {
        for (id, variables) in ENVIRONMENT {
            if let Some(variable) = variables.into_iter().find(|variable| is_set(variable)) {
                definition =
                    definition.mut_arg(id, |argument| argument.env(variable).hide_env(true));
            }
        }
    }
    definition.mut_subcommands(|command| with_variables(command, is_set))
}

/// The output format of a client command: the value of `--write-out`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
#[expect(missing_docs, reason = "clap would print them in the help of every command")]
pub enum Format {
    Simple,
    Json,
    Fields,
    Table,
    Protobuf,
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn definition() -> Command {
        Command::new("client").subcommand(Options::augment_args(Command::new("get")))
    }

    #[test]
    fn every_option_has_environment_variables() {
        let options = Options::augment_args(Command::new("options"));
        let ids: BTreeSet<_> =
            options.get_arguments().map(|option| option.get_id().to_string()).collect();
        let known: BTreeSet<_> = ENVIRONMENT.iter().map(|(id, _)| (*id).to_owned()).collect();
        assert_eq!(ids, known);
        for (id, variables) in ENVIRONMENT {
            let name = id.trim_start_matches("tls_").to_uppercase();
            assert_eq!(variables, [format!("TENURE_{name}"), format!("ETCDCTL_{name}")]);
        }
    }

    #[test]
    fn non_client_commands_ignore_environment_variables() {
        let bench = Command::new("bench").arg(clap::Arg::new("endpoints").long("endpoints"));
        let bench = with_variables(bench, &|_| true);
        let mut options = bench.get_arguments();
        assert!(options.all(|option| option.get_env().is_none()));
    }

    #[test]
    fn tenure_variables_override_etcdctl_variables() {
        let variable_of_endpoints = |set: &[&str]| {
            let definition = with_variables(definition(), &|variable| set.contains(&variable));
            let get = definition.find_subcommand("get").expect("the subcommand");
            let option = get.get_arguments().find(|argument| argument.get_id() == "endpoints");
            let variable = option.expect("the option").get_env();
            variable.map(|variable| variable.to_string_lossy().into_owned())
        };
        assert_eq!(variable_of_endpoints(&[]), None);
        assert_eq!(
            variable_of_endpoints(&["ETCDCTL_ENDPOINTS"]).as_deref(),
            Some("ETCDCTL_ENDPOINTS")
        );
        let both = ["ETCDCTL_ENDPOINTS", "TENURE_ENDPOINTS"];
        assert_eq!(variable_of_endpoints(&both).as_deref(), Some("TENURE_ENDPOINTS"));
    }
}
