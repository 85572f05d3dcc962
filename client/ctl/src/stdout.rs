//! Writes to standard output that tolerate a reader that closes the pipe early, as in
//! `tenure sim --seed 7 --trace | head`.

use std::io::{self, ErrorKind, Write};

/// Writes `bytes` to standard output, and flushes it. Fails on any I/O error except a closed pipe.
pub fn write(bytes: impl AsRef<[u8]>) -> io::Result<()> {
    let mut stdout = io::stdout().lock();
    match stdout.write_all(bytes.as_ref()).and_then(|()| stdout.flush()) {
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(()),
        result => result,
    }
}

/// Writes a line to standard output, and ignores errors.
pub fn print_line(line: &str) {
    let _ = write(format!("{line}\n"));
}
