//! Reads passwords from the terminal or from standard input.

use std::io::{self, BufRead, IsTerminal};

use crate::{Failure, exit, stderr, text_file};

/// Prompts for a password, which is not echoed on a terminal.
pub(crate) fn ask(question: &str) -> Result<String, Failure> {
    use rustix::termios::{LocalModes, OptionalActions, tcgetattr, tcsetattr};
    let cannot = |error: io::Error| {
        Failure::new(exit::ERROR, format!("cannot ask for the password: {error}"))
    };
    stderr::write(question);
    let stdin = io::stdin();
    if !stdin.is_terminal() {
        return read_line();
    }
    let shown = tcgetattr(&stdin).map_err(|error| cannot(error.into()))?;
    let mut hidden = shown.clone();
    hidden.local_modes.remove(LocalModes::ECHO);
    tcsetattr(&stdin, OptionalActions::Flush, &hidden).map_err(|error| cannot(error.into()))?;
    let line = read_line();
    tcsetattr(&stdin, OptionalActions::Flush, &shown).map_err(|error| cannot(error.into()))?;
    stderr::write("\n");
    line
}

pub(crate) fn read_line() -> Result<String, Failure> {
    let mut line = Vec::new();
    let cannot = |error| Failure::new(exit::ERROR, format!("cannot read the password: {error}"));
    io::stdin().lock().read_until(b'\n', &mut line).map_err(cannot)?;
    Ok(text_file::decode(&line).map_err(cannot)?.trim_end_matches(['\r', '\n']).to_owned())
}
