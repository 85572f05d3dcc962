//! Generates the man pages and the completion scripts, from the same definition as `--help`.

use std::path::Path;
use std::process::ExitCode;
use std::{fs, io};

use clap_complete::Shell;

use crate::{cli, stderr, stdout};

/// Prints the completion script of `shell`.
pub(crate) fn print_completions(shell: Shell) -> ExitCode {
    let printed = cli::full_definition().and_then(|mut definition| {
        let mut script = Vec::new();
        clap_complete::generate(shell, &mut definition, "tenure", &mut script);
        stdout::write(script)
    });
    exit_code("the completions", printed)
}

/// Writes a man page for each command into `directory`: `tenure.1`, `tenure-serve.1`, …
pub(crate) fn write_pages(directory: &Path) -> ExitCode {
    let written = fs::create_dir_all(directory)
        .and_then(|()| clap_mangen::generate_to(cli::full_definition()?, directory));
    exit_code(&directory.display().to_string(), written)
}

fn exit_code(what: &str, written: io::Result<()>) -> ExitCode {
    match written {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            stderr::print_line(&format!("Error: cannot write {what}: {error}"));
            ExitCode::FAILURE
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Command;

    use super::*;

    /// Asserts that the man pages of a command and its subcommands mention every option in their
    /// help. Returns the number of pages checked.
    fn check(command: &Command, name: &str, directory: &Path) -> usize {
        let page = fs::read_to_string(directory.join(format!("{name}.1")))
            .unwrap_or_else(|error| panic!("{name}: {error}"));
        // Man pages escape the dashes of options with a backslash.
        let page = page.replace("\\-", "-");
        for argument in command.get_arguments().filter(|argument| !argument.is_hide_set()) {
            if let Some(long) = argument.get_long() {
                assert!(page.contains(&format!("--{long}")), "{name}: --{long} is missing");
            }
        }
        let below = command.get_subcommands().filter(|command| !command.is_hide_set());
        1 + below
            .map(|below| check(below, &format!("{name}-{}", below.get_name()), directory))
            .sum::<usize>()
    }

    #[test]
    fn every_command_has_a_page_with_all_its_options() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let pages = directory.path().join("man1");
        assert_eq!(write_pages(&pages), ExitCode::SUCCESS);
        let count = check(&cli::full_definition().expect("a definition"), "tenure", &pages);
        let written = fs::read_dir(&pages).expect("the directory");
        assert_eq!(written.count(), count, "a page without its command");
        assert_eq!(
            write_pages(&pages.join("tenure.1")),
            ExitCode::FAILURE,
            "a file is no directory"
        );
    }
}
