//! The commands that the executable `tenure-workbench` implements: `bench`, `sim` and `lab`.
//!
//! That executable is installed beside this one. This one knows only the names of its commands, so
//! a change to a simulator, the laboratory or the load generator does not change the server.

use std::ffi::OsString;
use std::io;
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};

const PROGRAM: &str = "tenure-workbench";

/// The commands of the workbench, each with its line in `tenure --help`.
const COMMANDS: [(&str, &str); 3] = [
    ("bench", "Benchmark servers that implement the etcd v3 API"),
    ("sim", "Run the simulator: the server's code under crashes, partitions and power loss"),
    ("lab", "Open the laboratory: watch and break Raft in a browser, or test a Raft of your own"),
];

/// Returns the commands of the workbench without their options, for the list of all commands.
pub(crate) fn summaries() -> impl Iterator<Item = clap::Command> {
    COMMANDS.into_iter().map(|(name, about)| clap::Command::new(name).about(about))
}

/// Returns the commands of the workbench with their options, or only their summaries if it is not
/// installed. Fails if it is installed, but cannot describe them.
pub(crate) fn definitions() -> io::Result<Vec<clap::Command>> {
    let output = match command()?.arg("describe").output() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(summaries().collect()),
        output => output?,
    };
    tenure_ctl::description::subcommands(output.stdout)
        .ok_or_else(|| io::Error::other(format!("{PROGRAM} does not describe its commands")))
}

/// Whether `arguments`, without the program's name, run a command of the workbench or ask for its
/// help.
pub(crate) fn handles(arguments: &[OsString]) -> bool {
    let name = arguments.iter().find(|word| *word != "help");
    name.is_some_and(|name| COMMANDS.iter().any(|(known, _)| name == known))
}

/// Replaces this process with the workbench, which so gets its signals. Returns only on an error.
pub(crate) fn main(arguments: &[OsString]) -> ExitCode {
    let error = match command() {
        Ok(mut command) => command.args(arguments).exec(),
        Err(error) => error,
    };
    eprintln!(
        "Error: cannot run {PROGRAM}: {error}\n\
         This command needs that executable in the same directory as `tenure`. The packages include \
         it. From source, run `cargo build`, or `cargo install --locked --path workbench`."
    );
    ExitCode::FAILURE
}

fn command() -> io::Result<Command> {
    tenure_launcher::sibling_program(PROGRAM).map(Command::new)
}
