//! The executable `tenure-workbench`: the simulator, the laboratory and the load generator.
//!
//! Users type `tenure sim`, `tenure lab` or `tenure bench`, and `tenure` passes the command line on
//! to this executable. So the server links none of this code.

#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod lab;
mod sim;

use std::ffi::OsString;
use std::process::ExitCode;

use clap::error::ErrorKind;
use clap::{CommandFactory, Parser};
use tenure_ctl::{arguments, description, stdout};

/// The global allocator, which is the server's: the simulator runs the server's code.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The exit code for an invalid command line.
const BAD_COMMAND_LINE: u8 = 2;

/// The simulator, the laboratory and the load generator of Tenure.
#[derive(Debug, Parser)]
#[command(name = "tenure", bin_name = "tenure", version)]
#[command(max_term_width = 100, args_override_self = true)]
enum Command {
    /// Benchmark servers that implement the etcd v3 API
    #[command(subcommand)]
    Bench(Box<tenure_bench::BenchCommand>),
    /// Run the simulator: the server's code under crashes, partitions and power loss, from a seed
    Sim(Box<sim::SimArguments>),
    /// Open the laboratory: an interactive visualization of Raft with fault injection, and a tester
    /// for your own Raft
    Lab(Box<lab::LabArguments>),
    /// Print these commands as JSON, for the man pages and completion scripts of `tenure`
    #[command(hide = true)]
    Describe,
}

fn main() -> ExitCode {
    match parse(std::env::args_os()) {
        Ok(Command::Bench(command)) => tenure_bench::main(*command),
        Ok(Command::Sim(arguments)) => sim::main(&arguments),
        Ok(Command::Lab(arguments)) => lab::main(&arguments),
        Ok(Command::Describe) => {
            stdout::print_line(&description::to_json(&Command::command()));
            ExitCode::SUCCESS
        }
        Err(error) => {
            // Nothing can be done if even the error cannot be printed.
            let _ = error.print();
            ExitCode::from(exit_code(&error))
        }
    }
}

/// Parses a command line. Accepts the same forms of options as the client commands.
fn parse(words: impl IntoIterator<Item = OsString>) -> Result<Command, clap::Error> {
    let mut definition = Command::command();
    definition.build();
    Command::try_parse_from(arguments::rewrite(&definition, words))
}

fn exit_code(error: &clap::Error) -> u8 {
    let is_help = error.kind() == ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand;
    if error.use_stderr() && !is_help { BAD_COMMAND_LINE } else { 0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the long help of `command` and of all its visible subcommands.
    fn all_help(mut command: clap::Command) -> Vec<String> {
        let mut texts = vec![command.render_long_help().to_string()];
        for subcommand in command.get_subcommands().filter(|it| !it.is_hide_set()) {
            texts.extend(all_help(subcommand.clone()));
        }
        texts
    }

    #[test]
    fn the_definition_is_consistent_and_its_help_is_wrapped() {
        Command::command().debug_assert();
        for line in all_help(Command::command()).concat().lines() {
            assert!(line.chars().count() <= 100, "{line}");
        }
    }

    #[test]
    fn the_description_has_all_that_the_help_shows() {
        let described = description::subcommands(description::to_json(&Command::command()));
        let described = described.expect("valid JSON");
        let original = Command::command();
        assert_eq!(described.len(), 3);
        for (copy, original) in described.into_iter().zip(original.get_subcommands()) {
            assert_eq!(all_help(copy), all_help(original.clone()));
        }
    }

    #[test]
    fn usage_errors_have_the_conventional_exit_code() {
        for (words, code) in [
            ("tenure bench", 0),
            ("tenure help sim", 0),
            ("tenure sim --seed x", BAD_COMMAND_LINE),
            ("tenure bench --frobnicate", BAD_COMMAND_LINE),
        ] {
            let error = parse(words.split(' ').map(OsString::from)).expect_err(words);
            assert_eq!(exit_code(&error), code, "{words}: {error}");
        }
    }
}
