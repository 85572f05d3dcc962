//! The `tenure` binary: the server, its maintenance tools, and the client commands.
//!
//! This file only dispatches the parsed command to its implementation; see [`cli`] for the parser.

#![forbid(unsafe_code)]
#![warn(missing_docs)]
// The modules `stdout` and `stderr` escape what a terminal would execute.
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod backup;
mod cli;
mod dev;
mod help;
mod manual;
mod migrate;
mod restore;
mod salvage;
mod serve;
mod workbench;
mod zk;

use std::ffi::OsString;
use std::process::ExitCode;

use cli::Command;
use tenure_ctl::{job, stderr, stdout};

/// The global allocator. Memory of all sizes is allocated on one thread and freed on another, which
/// mimalloc handles well.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let words: Vec<OsString> = std::env::args_os().collect();
    if let [_, flag, command @ ..] = &words[..]
        && flag == job::GUARD_FLAG
    {
        return job::run_guard(command);
    }
    let command = match cli::parse(words) {
        Ok(command) => command,
        Err(exit_code) => return exit_code,
    };
    match command {
        Command::Serve(arguments) => serve::main(&arguments),
        Command::Dev(arguments) => dev::main(&arguments),
        Command::Client(command) => {
            tenure_ctl::main(command, |it| Box::pin(restore::restore(it)), restore::usage)
        }
        Command::Workbench(arguments) => workbench::main(&arguments),
        Command::Version(_options) => cli::print_client_version(),
        Command::Backup(command) => backup::main(command),
        Command::Migrate(command) => migrate::main(&command),
        Command::Salvage(arguments) => salvage::main(&arguments),
        Command::Zk(arguments) => zk::main(&arguments),
        Command::Console { arguments, zookeeper } => {
            tenure_console::main(*arguments, zk::for_console(zookeeper))
        }
        Command::Completions { shell } => manual::print_completions(shell),
        Command::Man { directory } => manual::write_pages(&directory),
    }
}
