//! Writes messages to standard error, [escaped](crate::terminal) if that is a terminal. A message
//! may quote a key, a name or a server's error.

use std::io::{self, IsTerminal, Write};

use crate::terminal::escape;

/// Writes `text` to standard error. An error is ignored, since there is nowhere to report it.
pub fn write(text: &str) {
    let mut stderr = io::stderr();
    let escaped = stderr.is_terminal().then(|| escape(text.as_bytes()));
    let _ = stderr.write_all(escaped.as_deref().unwrap_or(text).as_bytes());
}

/// Writes a line to standard error.
pub fn print_line(line: &str) {
    write(&format!("{line}\n"));
}
