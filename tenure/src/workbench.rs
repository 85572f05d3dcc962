//! The commands that the executable `tenure-workbench` implements: `bench`, `sim` and `lab`.
//!
//! That executable is installed beside this one. This one knows only the names of its commands, so
//! a change to a simulator, the laboratory or the load generator does not change the server.

use std::ffi::OsString;
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};
use std::{env, fs, io};

use crate::stderr;

const PROGRAM: &str = "tenure-workbench";

/// The exit code if the workbench cannot be run. With 1, it reports that a seed or a test failed.
const CANNOT_RUN: u8 = 2;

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
    let output = match command().and_then(|mut command| command.arg("describe").output()) {
        Ok(output) => output,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(summaries().collect()),
        Err(error) => return Err(io::Error::other(format!("cannot run {PROGRAM}: {error}"))),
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
    stderr::print_line(&format!(
        "Error: cannot run {PROGRAM}: {error}\n\
         This command needs that executable in the same directory as `tenure`. The packages include \
         it. From source, run `cargo build`, or `cargo install --locked --path workbench`."
    ));
    ExitCode::from(CANNOT_RUN)
}

/// Returns a command that starts the workbench. Fails if the file is missing, or if executing it
/// would hide that it is not the workbench.
fn command() -> io::Result<Command> {
    let path = tenure_launcher::sibling_program(PROGRAM)?;
    let file = fs::metadata(&path)?;
    // The C library runs an empty file as a shell script, which succeeds.
    if file.len() == 0 {
        return Err(io::Error::other("the file is empty"));
    }
    // This program would execute itself forever.
    let own = env::current_exe().and_then(fs::metadata);
    if own.is_ok_and(|own| (own.dev(), own.ino()) == (file.dev(), file.ino())) {
        return Err(io::Error::other("the file is a link to `tenure` or a copy of it"));
    }
    Ok(Command::new(path))
}
