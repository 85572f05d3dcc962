//! Writes to standard output. A pipe or a file gets the bytes as they are, and a terminal gets them
//! [escaped](crate::terminal). A reader may close the pipe early, as in
//! `tenure sim --seed 7 --trace | head`.

use std::borrow::Cow;
use std::io::{self, ErrorKind, IsTerminal, Write};
use std::sync::LazyLock;

use crate::terminal::{escape, escape_line};

static IS_TERMINAL: LazyLock<bool> = LazyLock::new(|| io::stdout().is_terminal());

/// Writes `bytes` to standard output, and flushes it. Fails on any I/O error except a closed pipe.
pub fn write(bytes: impl AsRef<[u8]>) -> io::Result<()> {
    let escaped = IS_TERMINAL.then(|| escape(bytes.as_ref()));
    let bytes = escaped.as_ref().map_or(bytes.as_ref(), String::as_bytes);
    let mut stdout = io::stdout().lock();
    match stdout.write_all(bytes).and_then(|()| stdout.flush()) {
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(()),
        result => result,
    }
}

/// Writes a line to standard output, and ignores errors.
pub fn print_line(line: &str) {
    let _ = write(format!("{line}\n"));
}

/// Prepares a key or a name for [`write()`]. On a terminal, its line feeds and tabs are escaped
/// too, so that it cannot pass for several entries of a list.
pub fn one_line(name: &[u8]) -> Cow<'_, [u8]> {
    if *IS_TERMINAL { escape_line(name).into_bytes().into() } else { name.into() }
}

/// Does the same as [`one_line`] for output that is text, and so replaces invalid UTF-8.
pub fn one_line_text(name: impl AsRef<[u8]>) -> String {
    String::from_utf8_lossy(&one_line(name.as_ref())).into_owned()
}
