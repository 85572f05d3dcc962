//! `tenure serve`: one member as a process, with etcd's flags.
//!
//! This module wraps [`tenure_server::serve`] with what a process needs: configuration, logging, a
//! Tokio runtime and signal handling.

pub(crate) mod arguments;
mod auth_token;
mod backup;
mod config_file;
mod discovery;
mod etcd_flags;
pub(crate) mod flags;
mod go;
mod local_address;
mod log_file;
mod log_json;
mod log_outputs;
mod logging;
pub(crate) mod notify;
mod shutdown;
mod tls;
mod yaml;
mod zookeeper;

use std::io;
use std::num::NonZero;
use std::process::ExitCode;
use std::thread;

use anyhow::Context;
use tenure_server::{IdentityFault, ServeError, StartError, StopError};
use tokio::runtime::{Builder, Runtime};

pub(crate) use backup::open_archive;
pub(crate) use flags::ServeArguments;
use logging::Log;

/// The exit code for invalid flags or environment variables.
pub(crate) const BAD_COMMAND_LINE: u8 = 2;

/// Runs a member until a shutdown is requested or the member fails, and returns the exit code.
pub(crate) fn main(arguments: &ServeArguments) -> ExitCode {
    let outputs = match arguments.log_outputs() {
        Ok(outputs) => outputs,
        Err(why) => {
            eprintln!("{why}");
            return ExitCode::from(BAD_COMMAND_LINE);
        }
    };
    let log = match logging::start(
        &outputs,
        arguments.log_format.unwrap_or(flags::LogFormat::Console),
        arguments.log_level,
    ) {
        Ok(log) => log,
        Err(error) => {
            eprintln!("{error:#}");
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
                Some(ServeError::Config(_)) => ExitCode::from(BAD_COMMAND_LINE),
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
    config.check_access()?;
    let runtime = runtime(arguments.worker_threads).context("cannot start the runtime")?;
    runtime.block_on(arguments.discovery.discover(&mut config))?;
    let stop_with_stdin = arguments.stop_with_stdin;
    let result = runtime.block_on(async {
        let stop = shutdown::requested(stop_with_stdin, log.clone())
            .context("cannot listen for signals")?;
        tenure_server::serve(config, Box::pin(stop), notify::systemd(), log.on_level.clone())
            .await
            .map_err(anyhow::Error::from)
    });
    // The only blocking tasks left are reads that no client waits for.
    runtime.shutdown_background();
    result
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
        builder.worker_threads(threads);
        builder
    };
    builder.enable_all().build()
}

#[cfg(test)]
mod tests;
