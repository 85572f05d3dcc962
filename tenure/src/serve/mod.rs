//! `tenure serve`: one member as a process, with etcd's flags.
//!
//! This module wraps [`tenure_server::serve`] with what a process needs: configuration, logging, a
//! Tokio runtime and signal handling.

pub(crate) mod arguments;
mod auth_token;
mod backup;
mod config_file;
mod declared;
mod discovery;
mod etcd_flags;
mod flags;
mod go;
mod local_address;
mod log_outputs;
mod logging;
pub(crate) mod notify;
mod protections;
mod shutdown;
mod tls;
mod traces;
pub(crate) mod values;
mod yaml;
mod zookeeper;

use std::io;
use std::num::NonZero;
use std::path::Path;
use std::process::ExitCode;
use std::thread;

use anyhow::{Context, anyhow, ensure};
use clap::{Args, Command, FromArgMatches};
use tenure_migrate::MigrateError;
use tenure_server::{Config, IdentityFault, ServeError, StartError, StopError};
use tenure_supervisor::{SupervisorError, supervise};
use tokio::runtime::{Builder, Runtime};
use tokio::task::LocalSet;

pub(crate) use backup::open_archive;
pub(crate) use flags::ServeArguments;
use logging::Log;

use crate::stderr;

/// The exit code for flags or environment variables with which the member must not be restarted.
pub(crate) const BAD_COMMAND_LINE: u8 = 2;

/// Runs a member until a shutdown is requested or the member fails, and returns the exit code.
pub(crate) fn main(arguments: &ServeArguments) -> ExitCode {
    let outputs = match arguments.log_outputs() {
        Ok(outputs) => outputs,
        Err(why) => {
            stderr::print_line(&why);
            return ExitCode::from(BAD_COMMAND_LINE);
        }
    };
    let log = match logging::start(
        &outputs,
        arguments.log_format.unwrap_or(values::LogFormat::Console),
        arguments.log_level,
    ) {
        Ok(log) => log,
        Err(error) => {
            stderr::print_line(&format!("{error:#}"));
            return ExitCode::FAILURE;
        }
    };
    for warning in &arguments.warnings {
        tracing::warn!("{warning}");
    }
    for option in arguments.unknown_token_options() {
        tracing::warn!(option, "unknown option of --auth-token");
    }
    let exit_code = main_logged(arguments, &log);
    log.flush();
    exit_code
}

/// Passes a configuration file, and the files that it names, through the parser and the checks of a
/// new member. Binds no address, and does not touch the data directory.
pub(crate) fn check_file(path: &Path) -> anyhow::Result<()> {
    // The rest of clap's message is the usage of `serve`.
    let first_line = |error: clap::Error| {
        let text = error.to_string();
        anyhow!("{}", text.lines().next().unwrap_or_default().trim_start_matches("error: "))
    };
    let mut command = ServeArguments::augment_args(Command::new("serve").no_binary_name(true));
    command.build();
    let words = ["--config-file".into(), path.into()];
    let rewritten = arguments::rewrite(&mut command, words, [], |_| false).map_err(first_line)?;
    ensure!(rewritten.warnings.is_empty(), "{}", rewritten.warnings.join("; "));
    let matches = command.try_get_matches_from(rewritten.words).map_err(first_line)?;
    let config = ServeArguments::from_arg_matches(&matches).map_err(first_line)?.config()?;
    config.check()?;
    tls::check_restrictions(&config)?;
    config.check_bootstrap()?;
    Ok(config.check_tls_files()?)
}

fn main_logged(arguments: &ServeArguments, log: &Log) -> ExitCode {
    match run(arguments, log) {
        Ok(()) => {
            tracing::info!("stopped");
            ExitCode::SUCCESS
        }
        Err(error) => {
            tracing::error!("{error:#}");
            match error.downcast_ref() {
                // As in etcd, a removed member exits with success, so that its supervisor does not
                // restart it.
                Some(
                    ServeError::Stopped(StopError::Removed { .. })
                    | ServeError::Start(StartError::Refused {
                        fault: IdentityFault::Removed(_), ..
                    }),
                ) => ExitCode::SUCCESS,
                // A supervisor must not repeat a refused `--force-new-cluster`: it would succeed in
                // the next network partition, and supersede a healthy cluster.
                Some(ServeError::Config(_) | ServeError::Start(StartError::OthersRun { .. })) => {
                    ExitCode::from(BAD_COMMAND_LINE)
                }
                // After a move, a restart would find no data, and might bootstrap an empty cluster.
                // Each take-over would lock etcd's database, while the operator may be starting it.
                Some(
                    ServeError::Moved { .. }
                    | ServeError::Migrate(
                        MigrateError::Unsupported { .. } | MigrateError::Damaged { .. },
                    ),
                ) => ExitCode::from(BAD_COMMAND_LINE),
                _ if error.is::<tls::UnusedRestriction>() => ExitCode::from(BAD_COMMAND_LINE),
                _ => ExitCode::FAILURE,
            }
        }
    }
}

fn run(arguments: &ServeArguments, log: &Log) -> anyhow::Result<()> {
    let mut config = match arguments.config() {
        Ok(config) => config,
        Err(why) => return Err(ServeError::from(why).into()),
    };
    config.check().map_err(ServeError::from)?;
    tls::check_restrictions(&config)?;
    config.check_access()?;
    let audit = arguments.audit.start(&config.name)?;
    config.records.audit = audit.as_ref().map(|thread| thread.log.clone());
    #[cfg(feature = "otlp")]
    let _exporter =
        traces::start(&arguments.traces, &mut config).context("cannot export traces")?;
    let runtime = runtime(arguments.worker_threads).context("cannot start the runtime")?;
    let result = LocalSet::new().block_on(&runtime, Box::pin(serve(arguments, config, log)));
    // The only blocking tasks left are reads that no client waits for.
    runtime.shutdown_background();
    result
}

async fn serve(arguments: &ServeArguments, mut config: Config, log: &Log) -> anyhow::Result<()> {
    // The handlers are installed before anything waits: in a container the member is process 1,
    // which ignores a signal that has no handler.
    let stop = shutdown::requested(arguments.stop_with_stdin, log.clone());
    let mut stop = Box::pin(stop.context("cannot listen for signals")?);
    let on_phase = notify::systemd().context("cannot start a thread")?;
    let on_log_level = log.on_level.clone();
    if let Some(platform) = arguments.declared.platform(&config, &arguments.backup)? {
        let status_port = arguments.declared.declared_cluster_port;
        let options =
            tenure_supervisor::Options { config, status_port, platform, on_phase, on_log_level };
        return match supervise(options, stop).await {
            Err(SupervisorError::Member(error)) => Err(error.into()),
            result => Ok(result?),
        };
    }
    tokio::select! {
        biased;
        result = arguments.discovery.discover(&mut config) => result?,
        () = &mut stop => return Ok(()),
    }
    Ok(tenure_server::serve(config, stop, on_phase, on_log_level).await?)
}

/// Builds the Tokio runtime, by default with one worker thread for every two cores.
///
/// On two cores, a second worker would only take CPU time from the WAL thread. A larger machine
/// shares its cores with other processes.
fn runtime(worker_threads: Option<u16>) -> io::Result<Runtime> {
    let cores = thread::available_parallelism().map_or(1, NonZero::get);
    let threads = worker_threads.map_or(cores / 2, usize::from);
    let mut builder = if threads <= 1 {
        Builder::new_current_thread()
    } else {
        let mut builder = Builder::new_multi_thread();
        builder.worker_threads(threads).thread_name("worker");
        builder
    };
    builder.enable_all().build()
}

#[cfg(test)]
mod tests;
