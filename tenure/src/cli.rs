//! The definition and parser of the command line.
//!
//! `serve` takes etcd's flags in all their forms, which [`arguments`](crate::serve::arguments)
//! rewrites first. The client commands take etcdctl's arguments, so that existing scripts still
//! work. Forms that etcdctl's parser accepts and clap does not (options before the command,
//! `--flag=true`) are rewritten by [`arguments`](tenure_ctl::arguments) first.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::error::ErrorKind;
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use clap_complete::Shell;
use tenure_console::ConsoleArguments;
use tenure_ctl::{ClientCommand, exit};

use crate::dev::DevArguments;
use crate::serve::arguments::Rewritten;
use crate::serve::{self, BAD_COMMAND_LINE, ServeArguments};
use crate::{help, stderr, stdout, workbench};

/// A replicated, strictly serializable key-value store that speaks the etcd v3 API.
#[derive(Debug, Parser)]
#[command(
    name = "tenure",
    version = tenure_server::VERSION,
    max_term_width = help::MAX_COLUMNS,
    args_override_self = true,
    arg_required_else_help = true
)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

/// The subcommands of `tenure`.
#[derive(Debug, Subcommand)]
#[expect(clippy::large_enum_variant, reason = "there is one of it")]
pub(crate) enum Command {
    /// Run one member of a cluster, with etcd's flags
    #[command(after_help = SERVE_ENVIRONMENT)]
    Serve(Box<ServeArguments>),
    /// Run a local three-member cluster for development
    Dev(DevArguments),
    #[command(flatten)]
    Client(ClientCommand),
    /// Print the version of etcdctl that the client commands match, and Tenure's version
    Version(Box<tenure_ctl::options::Options>),
    /// List and verify the continuous backup, and restore to a point in time
    #[command(subcommand)]
    Backup(crate::backup::BackupCommand),
    /// Check an etcd data directory before a migration, clean up afterwards, or export back to etcd
    #[command(subcommand)]
    Migrate(crate::migrate::MigrateCommand),
    /// Save the readable data of a stopped member as a snapshot, and list the keys whose values are
    /// lost
    Salvage(crate::salvage::SalvageArguments),
    /// Read and change znodes, or import ZooKeeper's data
    Zk(crate::zk::ZkArguments),
    /// Open the web console, to inspect a running cluster and edit its keys
    Console {
        #[command(flatten)]
        arguments: Box<ConsoleArguments>,
        /// ZooKeeper addresses (HOST:PORT) for browsing znodes without credentials, separated by
        /// commas
        #[arg(long, value_name = "ADDRESSES", value_delimiter = ',', help_heading = None)]
        zookeeper: Vec<tenure_zookeeper::Address>,
    },
    /// A command line for the workbench, without the program's name.
    #[command(skip)]
    Workbench(Vec<OsString>),
    /// Print the completion script of a shell: `source <(tenure completions bash)`
    Completions {
        /// The shell
        shell: Shell,
    },
    /// Write the man pages of all commands into a directory
    #[command(hide = true)]
    Man {
        /// The output directory; created if it does not exist
        directory: PathBuf,
    },
}

const SERVE_ENVIRONMENT: &str = "Every flag has an environment variable: TENURE_DATA_DIR or \
    ETCD_DATA_DIR for --data-dir. If a flag is repeated, the last value wins. With \
    --config-file FILE, etcd's YAML configuration is read instead of all flags and variables. \
    Those that protect the data are then an error, unless the file sets them too.";

/// Parses the arguments into a command.
///
/// If they request the help or the version, or are invalid, prints the corresponding text and
/// returns the exit code as the error.
pub(crate) fn parse(arguments: impl IntoIterator<Item = OsString>) -> Result<Command, ExitCode> {
    let words: Vec<OsString> = arguments.into_iter().collect();
    match try_parse(words.clone()) {
        Ok(Parsed::Command(command)) => Ok(*command),
        Ok(Parsed::Version) => Err(print(version_lines())),
        Err(error) => {
            // Nothing can be done if even the error cannot be printed.
            let _ = error.print();
            if let Some(usage) = missing_usage(&error, &words) {
                stderr::print_line(&format!("\n{usage}"));
            }
            Err(ExitCode::from(exit_code(&error, &words)))
        }
    }
}

/// The result of parsing the command line: a command to run, or a request for the version.
#[derive(Debug)]
enum Parsed {
    Command(Box<Command>),
    Version,
}

/// Whether the binary was invoked through a link named `etcd`, in which case it runs `serve`. A
/// link named `etcdctl` needs no special handling.
fn is_called_etcd(words: &[OsString]) -> bool {
    words.first().is_some_and(|path| Path::new(path).file_name() == Some("etcd".as_ref()))
}

fn try_parse(mut words: Vec<OsString>) -> Result<Parsed, clap::Error> {
    let is_etcd = is_called_etcd(&words);
    if is_etcd {
        words.insert(1, "serve".into());
    }
    if words
        .get(1)
        .is_some_and(|word| ["--version", "-version", "-V"].iter().any(|version| word == version))
    {
        return Ok(Parsed::Version);
    }
    let mut definition = tenure_ctl::options::with_environment(definition());
    definition.build();
    let mut warnings = Vec::new();
    if words.get(1).is_some_and(|word| word == "serve") {
        let rewritten = rewrite_serve(&mut definition, words.split_off(2))?;
        if rewritten.wants_version {
            return Ok(Parsed::Version);
        }
        words.extend(rewritten.words);
        warnings = rewritten.warnings;
    }
    let arguments = tenure_ctl::arguments::rewrite(&definition, words);
    if let Some(arguments) = arguments.get(1..)
        && workbench::handles(arguments)
    {
        return Ok(Parsed::Command(Box::new(Command::Workbench(arguments.to_vec()))));
    }
    // Grouping renders the list of commands, so it is left out unless the help may be printed.
    let mut matches = definition
        .clone()
        .try_get_matches_from(&arguments)
        .or_else(|_| help::with_groups(definition.clone()).try_get_matches_from(&arguments))?;
    for line in tenure_ctl::options::debug_lines(&matches) {
        stderr::print_line(&line);
    }
    let cli =
        Cli::from_arg_matches_mut(&mut matches).map_err(|error| error.format(&mut definition))?;
    let mut command = cli.command;
    if let Command::Serve(serve) = &mut command {
        serve.warnings = warnings;
        serve.log_format = serve.log_format.or(is_etcd.then_some(serve::values::LogFormat::Json));
    }
    Ok(Parsed::Command(Box::new(command)))
}

fn print(text: String) -> ExitCode {
    if stdout::write(text).is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Runs `version`, which prints etcdctl's lines, followed by Tenure's own version.
pub(crate) fn print_client_version() -> ExitCode {
    use tenure_server::{API_VERSION, VERSION};
    let (api, _patch) = API_VERSION.rsplit_once('.').expect("a version has three numbers");
    print(format!(
        "etcdctl version: {API_VERSION}\nAPI version: {api}\nTenure version: {VERSION}\n"
    ))
}

/// Returns the output of `--version`: etcd's lines, which other programs parse, followed by
/// Tenure's own version.
fn version_lines() -> String {
    let os = std::env::consts::OS;
    let architecture = std::env::consts::ARCH;
    // etcd prints Go's names for the architectures.
    let architecture = match architecture {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    };
    // Set by `packaging/build`. A build script that queries Git would relink the binary after every
    // commit.
    let commit = option_env!("TENURE_GIT_SHA").unwrap_or("none");
    format!(
        "etcd Version: {}\nGit SHA: {commit}\nGo Version: none\n\
         Go OS/Arch: {os}/{architecture}\nTenure Version: {}\n",
        tenure_server::API_VERSION,
        tenure_server::VERSION
    )
}

/// Rewrites the flags of `serve` and its environment variables into arguments that clap accepts.
fn rewrite_serve(
    definition: &mut clap::Command,
    flags: Vec<OsString>,
) -> Result<Rewritten, clap::Error> {
    let serve = definition.find_subcommand_mut("serve").expect("it is defined above");
    let is_elsewhere = tenure_ctl::options::is_variable;
    serve::arguments::rewrite(serve, flags, std::env::vars_os(), is_elsewhere)
}

/// Returns the exit code for a clap error. Client commands use etcdctl's codes. Commands such as
/// `serve` and `backup` use the conventional code 2, as etcd does.
fn exit_code(error: &clap::Error, words: &[OsString]) -> u8 {
    const OTHERS: [&str; 7] = ["serve", "backup", "salvage", "zk", "dev", "completions", "man"];
    let is_other = words.get(1).is_some_and(|word| OTHERS.iter().any(|other| word == other));
    match error.kind() {
        ErrorKind::DisplayHelp
        | ErrorKind::DisplayVersion
        | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => exit::SUCCESS,
        _ if is_other => BAD_COMMAND_LINE,
        ErrorKind::InvalidValue => exit::BAD_FEATURE,
        ErrorKind::MissingRequiredArgument => exit::BAD_ARGUMENTS,
        _ => exit::ERROR,
    }
}

/// Returns the usage of the subcommand that `words` names, unless the error already contains a
/// usage or is only help text.
fn missing_usage(error: &clap::Error, words: &[OsString]) -> Option<String> {
    if !error.use_stderr() || error.to_string().contains("Usage:") {
        return None;
    }
    let mut definition = Cli::command();
    definition.build();
    let mut command = &mut definition;
    for word in words.iter().skip(1).filter_map(|word| word.to_str()) {
        if command.find_subcommand(word).is_some() {
            command = command.find_subcommand_mut(word).expect("it was there");
        }
    }
    Some(command.render_usage().to_string())
}

/// Returns the definition of all commands. Those of the workbench lack their options.
fn definition() -> clap::Command {
    Cli::command().subcommands(workbench::summaries())
}

/// Returns the definition of all commands and options, from which the man pages and completion
/// scripts are generated. It has the options of the workbench only if that is installed.
pub(crate) fn full_definition() -> std::io::Result<clap::Command> {
    Ok(Cli::command().subcommands(workbench::definitions()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_words(words: &str) -> Result<Command, clap::Error> {
        try_parse(words.split(' ').map(OsString::from).collect()).map(|parsed| match parsed {
            Parsed::Command(command) => *command,
            Parsed::Version => panic!("{words}: the version"),
        })
    }

    #[test]
    fn the_definition_is_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn the_help_lists_each_command_in_one_group() {
        for words in ["tenure", "tenure --help", "tenure -h", "tenure help"] {
            let help = parse_words(words).expect_err("it prints the help").to_string();
            assert!(help.contains("Run a cluster:\n  serve "), "{words}: {help}");
            for command in definition().get_subcommands().filter(|it| !it.is_hide_set()) {
                let name = command.get_name();
                assert_eq!(help.matches(&format!("\n  {name} ")).count(), 1, "{name}: {help}");
            }
        }
    }

    #[test]
    fn the_help_of_every_command_is_wrapped() {
        let mut root = definition();
        root.build();
        let mut commands = vec![help::with_groups(root)];
        while let Some(mut command) = commands.pop() {
            for line in command.render_long_help().to_string().lines() {
                assert!(line.chars().count() <= help::MAX_COLUMNS, "{command}: {line}");
            }
            commands.extend(command.get_subcommands().cloned());
        }
    }

    #[test]
    fn options_may_come_before_or_after_the_command() {
        for words in [
            "tenure --endpoints 127.0.0.1:1 put -w json k v",
            "tenure put k v --endpoints=127.0.0.1:1 --write-out json",
            "tenure -w=json --endpoints=127.0.0.1:1 put k v",
            "tenure -wjson put --endpoints 127.0.0.1:7 k v --endpoints 127.0.0.1:1",
        ] {
            let Command::Client(ClientCommand::Put(put)) = parse_words(words).expect(words) else {
                panic!("{words}: another command");
            };
            assert_eq!(
                put.options.endpoints.last().map(String::as_str),
                Some("127.0.0.1:1"),
                "{words}"
            );
            assert_eq!(put.options.write_out, tenure_ctl::Format::Json, "{words}");
            assert_eq!(put.arguments.key_and_value, ["k", "v"], "{words}");
        }
    }

    #[test]
    fn boolean_flags_accept_true_or_false() {
        for (words, expected) in [
            ("tenure get k --prefix", true),
            ("tenure get k --prefix=true", true),
            ("tenure get --prefix=false k", false),
            ("tenure get --prefix --prefix=true k", true),
            ("tenure get --prefix --prefix=false k", false),
            ("tenure get --prefix=false --prefix k", true),
            ("tenure get k", false),
        ] {
            let Command::Client(ClientCommand::Get(get)) = parse_words(words).expect(words) else {
                panic!("{words}: another command");
            };
            assert_eq!(get.arguments.prefix, expected, "{words}");
        }
    }

    #[test]
    fn options_are_parsed_as_in_etcdctl() {
        for (words, expected) in [
            ("tenure --rev 2 --prefix get k", "rev: 2"),
            ("tenure user add --interactive ann", "name: \"ann\""),
            ("tenure user passwd ann --interactive=0", "interactive: false"),
            ("tenure get k --insecure-transport=false", "insecure_transport: false"),
            (
                "tenure get k --insecure-skip-tls-verify --insecure-skip-tls-verify=F",
                "insecure_skip_tls_verify: false",
            ),
            ("tenure make-mirror a:1", "dest_insecure_transport: true"),
            ("tenure get k -d a.org", "domain: \"a.org\""),
            ("tenure member add n --peer-urls a --peer-urls b,c", "peer_urls: [\"b\", \"c\"]"),
        ] {
            let command = format!("{:?}", parse_words(words).expect(words));
            assert!(command.contains(expected), "{words}: {command}");
        }
    }

    #[test]
    fn an_option_takes_the_next_word_whatever_it_looks_like() {
        for words in ["tenure get k --limit -1 --rev -2", "tenure get --limit=-1 k --rev=-2"] {
            let command = format!("{:?}", parse_words(words).expect(words));
            assert!(
                command.contains("limit: -1") && command.contains("rev: -2"),
                "{words}: {command}"
            );
        }
        let Err(error) = parse_words("tenure get k --limit --prefix") else {
            panic!("--prefix is no number")
        };
        assert!(error.to_string().contains("'--prefix' for '--limit"), "{error}");
    }

    #[test]
    fn keys_and_values_may_be_non_ascii() {
        let Ok(Command::Client(ClientCommand::Put(put))) = parse_words("tenure put é=w ü=true")
        else {
            panic!("not a put");
        };
        assert_eq!(put.arguments.key_and_value, ["é=w", "ü=true"]);
    }

    #[test]
    fn a_value_that_looks_like_a_flag_follows_two_dashes() {
        let Ok(Command::Client(ClientCommand::Put(put))) =
            parse_words("tenure put k -- --prefix=true")
        else {
            panic!("not a put");
        };
        assert_eq!(put.arguments.key_and_value, ["k", "--prefix=true"]);
    }

    #[test]
    fn usage_errors_have_etcdctl_exit_codes() {
        for (words, code) in [
            ("tenure", exit::SUCCESS),
            ("tenure --help", exit::SUCCESS),
            ("tenure --endpoints 127.0.0.1:1", exit::SUCCESS),
            ("tenure -w json member", exit::SUCCESS),
            ("tenure --endpoints 127.0.0.1:1 --frobnicate", exit::ERROR),
            ("tenure get --help", exit::SUCCESS),
            ("tenure frobnicate", exit::ERROR),
            ("tenure get --frobnicate k", exit::ERROR),
            ("tenure get k --limit x", exit::ERROR),
            ("tenure get k --order x", exit::BAD_FEATURE),
            ("tenure get k --consistency x", exit::BAD_FEATURE),
            ("tenure get k -w xml", exit::BAD_FEATURE),
            ("tenure member remove", exit::BAD_ARGUMENTS),
            ("tenure member add n", exit::BAD_ARGUMENTS),
            ("tenure --endpoints a completions bash", exit::ERROR),
            ("tenure serve --help", exit::SUCCESS),
            ("tenure serve --frobnicate", BAD_COMMAND_LINE),
            ("tenure serve --max-wals x", BAD_COMMAND_LINE),
            ("tenure serve --max-txn-ops", BAD_COMMAND_LINE),
            ("tenure serve --listen-peer-urls x", BAD_COMMAND_LINE),
            ("tenure dev --frobnicate", BAD_COMMAND_LINE),
        ] {
            let error = parse_words(words).expect_err(words);
            let list: Vec<OsString> = words.split(' ').map(OsString::from).collect();
            assert_eq!(exit_code(&error, &list), code, "{words}: {error}");
            let usage = missing_usage(&error, &list).unwrap_or_else(|| error.to_string());
            assert!(usage.contains("Usage: tenure"), "{words}: {usage}");
        }
    }

    #[test]
    fn the_workbench_gets_its_command_lines() {
        for (words, expected) in [
            ("tenure sim --help", "sim --help"),
            ("tenure help lab test", "help lab test"),
            ("tenure lab test -- node -- -x", "lab test -- node -- -x"),
            ("tenure --endpoints a:1 bench put", "bench --endpoints a:1 put"),
        ] {
            let Command::Workbench(arguments) = parse_words(words).expect(words) else {
                panic!("{words}: another command");
            };
            assert_eq!(arguments, expected.split(' ').collect::<Vec<_>>());
        }
        assert!(matches!(parse_words("tenure get sim"), Ok(Command::Client(_))));
    }

    #[test]
    fn version_output_has_etcd_and_tenure_versions() {
        for words in [
            "tenure --version",
            "tenure -version",
            "tenure -V",
            "tenure serve --version",
            "tenure serve -version",
        ] {
            let words = words.split(' ').map(OsString::from).collect();
            assert!(matches!(try_parse(words), Ok(Parsed::Version)));
        }
        let text = version_lines();
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(lines[0], format!("etcd Version: {}", tenure_server::API_VERSION));
        assert_eq!(lines[4], format!("Tenure Version: {}", tenure_server::VERSION));
    }

    #[test]
    fn etcdctl_command_names_are_accepted() {
        for (words, same) in [
            ("tenure endpoint status --cluster", "Endpoint(Status"),
            ("tenure endpoint --cluster hashkv --rev 7", "Endpoint(Hash"),
            ("tenure endpoint health -w table --cluster", "Endpoint(Health"),
            ("tenure member list", "Member(List"),
            ("tenure compaction 5", "Compact("),
        ] {
            let command = format!("{:?}", parse_words(words).expect(words));
            assert!(command.contains(same), "{words}: {command}");
        }
    }
}
