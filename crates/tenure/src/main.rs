//! The `tenure` binary: the server, the simulator and other tools, and the client commands.
//!
//! This file only passes the command line to the code that does the work; see [`cli`] for the
//! parser.

#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod cli;
mod console;
mod dev;
mod lab;
mod local_page;
mod manual;
mod restore;
mod serve;
mod sim;

use std::process::ExitCode;

use cli::Command;
use tenure_ctl::stdout;

/// Memory of all sizes is freed on other threads than it was allocated on, which this allocator
/// handles well.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let command = match cli::parse(std::env::args_os()) {
        Ok(command) => command,
        Err(exit_code) => return exit_code,
    };
    match command {
        Command::Serve(arguments) => serve::main(&arguments),
        Command::Dev(arguments) => dev::main(&arguments),
        Command::Client(command) => tenure_ctl::main(command, |it| Box::pin(restore::restore(it))),
        Command::Bench(command) => tenure_bench::main(command),
        Command::Sim(arguments) => sim::main(&arguments),
        Command::Lab(arguments) => lab::main(&arguments),
        Command::Console(arguments) => console::main(*arguments),
        Command::Completions { shell } => manual::print_completions(shell),
        Command::Man { folder } => manual::write_pages(&folder),
    }
}
