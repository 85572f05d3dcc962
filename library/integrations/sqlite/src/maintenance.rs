//! Keeps the database's files from growing without need.

use std::time::{Duration, Instant};
use std::{fs, io};

use rusqlite::Connection;

use crate::connection::{Connector, Fallible};

/// The size from which the WAL is emptied even if readers are in the way.
const MAX_WAL_BYTES: u64 = 64 << 20;
/// The time that readers get to finish, for a WAL of [`MAX_WAL_BYTES`].
const READER_WAIT: Duration = Duration::from_secs(1);
/// The wait within one attempt. A longer one could wait for a lock that new readers keep taking.
const ATTEMPT_WAIT: Duration = Duration::from_millis(10);
/// The wait for a lock at other times, which is rusqlite's default.
const BUSY_TIMEOUT: Duration = Duration::from_secs(5);

/// The limit on the size of the WAL.
///
/// SQLite starts its WAL over only when no reader uses it, which never happens under overlapping
/// queries. So the writer waits for the present readers; later ones do not get in its way. If they
/// take too long, it tries again at twice the size, and for twice as long.
#[derive(Debug)]
pub(crate) struct WalLimit {
    bytes: u64,
}

impl WalLimit {
    pub(crate) fn new() -> WalLimit {
        WalLimit { bytes: MAX_WAL_BYTES }
    }

    /// Empties the WAL if it is too large. `writer` must not be in a transaction.
    pub(crate) fn enforce(&mut self, connector: &Connector, writer: &Connection) -> Fallible<()> {
        let bytes = fs::metadata(connector.path_with("-wal"))?.len();
        if bytes <= MAX_WAL_BYTES {
            self.bytes = MAX_WAL_BYTES;
        } else if bytes > self.bytes {
            let wait = READER_WAIT.saturating_mul((self.bytes / MAX_WAL_BYTES).try_into()?);
            if !empty_wal(writer, wait)? {
                tracing::warn!(bytes, "SQLite's WAL grows, because a read transaction stays open");
                self.bytes *= 2;
            }
        }
        Ok(())
    }
}

/// Returns whether the readers have let the WAL be emptied within `wait`.
fn empty_wal(writer: &Connection, wait: Duration) -> rusqlite::Result<bool> {
    let began = Instant::now();
    writer.busy_timeout(ATTEMPT_WAIT)?;
    let is_busy = || writer.query_row("PRAGMA wal_checkpoint(TRUNCATE)", [], |row| row.get(0));
    let mut is_empty = false;
    while !is_empty && began.elapsed() < wait {
        is_empty = is_busy().map(|is_busy: bool| !is_busy)?;
    }
    writer.busy_timeout(BUSY_TIMEOUT)?;
    Ok(is_empty)
}

/// Rewrites the database without its free pages, in one transaction.
///
/// A plain `VACUUM` would build its copy in memory, and may change rowids, which other members
/// keep.
pub(crate) fn vacuum(connector: &Connector) -> Fallible<()> {
    let copy = connector.path_with("-vacuum");
    let remove_copy = || match fs::remove_file(&copy) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    };
    remove_copy()?;
    let mut connection = connector.writer()?;
    let rewritten = connection
        .execute("VACUUM INTO CAST(? AS TEXT)", [copy.as_os_str().as_encoded_bytes()])
        .and_then(|_| connection.restore(rusqlite::MAIN_DB, &copy, None::<fn(_)>));
    remove_copy()?;
    rewritten?;
    empty_wal(&connection, READER_WAIT)?;
    Ok(())
}
