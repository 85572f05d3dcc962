//! Opens connections, and keeps the idle read-only ones.

use std::io;
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use rusqlite::{Connection, OpenFlags, Params};

/// The maximum number of idle read-only connections.
const MAX_IDLE: usize = 16;

/// The result of a function that uses both SQLite and other I/O.
pub(crate) type Fallible<T> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// The source of all connections to one database.
#[derive(Debug)]
pub(crate) struct Connector {
    pub(crate) path: PathBuf,
    configure: fn(&Connection) -> rusqlite::Result<()>,
    idle: Mutex<Vec<Connection>>,
}

impl Connector {
    pub(crate) fn new(
        path: &Path,
        configure: fn(&Connection) -> rusqlite::Result<()>,
    ) -> Connector {
        Connector { path: path.to_owned(), configure, idle: Mutex::default() }
    }

    pub(crate) fn in_memory(configure: fn(&Connection) -> rusqlite::Result<()>) -> Connector {
        Connector::new(Path::new(":memory:"), configure)
    }

    /// Returns the path of a file that SQLite or this crate keeps beside the database.
    pub(crate) fn path_with(&self, suffix: &str) -> PathBuf {
        let mut path = self.path.clone().into_os_string();
        path.push(suffix);
        path.into()
    }

    pub(crate) fn writer(&self) -> rusqlite::Result<Connection> {
        self.connect(OpenFlags::default())
    }

    fn connect(&self, flags: OpenFlags) -> rusqlite::Result<Connection> {
        let connection = Connection::open_with_flags(&self.path, flags)?;
        // With `NORMAL`, a power loss may undo the last commits, which the Raft log then repeats.
        // The size limit shrinks the WAL after a load or a long read transaction. A temporary
        // directory may be missing or full on some members.
        connection.execute_batch(
            "PRAGMA synchronous = NORMAL;
             PRAGMA foreign_keys = ON;
             PRAGMA temp_store = MEMORY;
             PRAGMA journal_size_limit = 67108864",
        )?;
        connection.set_prepared_statement_cache_capacity(128);
        (self.configure)(&connection)?;
        Ok(connection)
    }

    pub(crate) fn snapshot(self: Arc<Self>) -> rusqlite::Result<Snapshot> {
        let idle = lock(&self.idle).pop();
        let flags = OpenFlags::SQLITE_OPEN_READ_ONLY | OpenFlags::SQLITE_OPEN_NO_MUTEX;
        let connection = idle.map_or_else(|| self.connect(flags), Ok)?;
        // `BEGIN` alone does nothing: the read transaction starts at the first read.
        execute(&connection, "BEGIN", [])?;
        connection.prepare_cached("SELECT 1 FROM sqlite_schema")?.exists([])?;
        Ok(Snapshot { connection: Some(connection), connector: self })
    }
}

/// A read-only connection that sees the database as it was at one moment. It blocks no command, but
/// SQLite's WAL grows while it exists.
#[derive(Debug)]
pub struct Snapshot {
    connection: Option<Connection>,
    connector: Arc<Connector>,
}

impl Deref for Snapshot {
    type Target = Connection;

    fn deref(&self) -> &Connection {
        self.connection.as_ref().expect("only `drop` takes the connection")
    }
}

impl Drop for Snapshot {
    fn drop(&mut self) {
        let ended = self.connection.take().filter(|it| execute(it, "ROLLBACK", []).is_ok());
        let mut idle = lock(&self.connector.idle);
        if idle.len() < MAX_IDLE {
            idle.extend(ended);
        }
    }
}

pub(crate) fn execute(
    connection: &Connection,
    sql: &str,
    parameters: impl Params,
) -> rusqlite::Result<()> {
    connection.prepare_cached(sql)?.execute(parameters).map(drop)
}

/// Whether a query returns any row.
pub(crate) fn exists(connection: &Connection, sql: &str) -> rusqlite::Result<bool> {
    connection.prepare_cached(sql)?.exists([])
}

/// Locks a value that SQLite's callbacks share. None of them panics while it holds the lock.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns the first column of a query's rows.
pub(crate) fn strings(
    connection: &Connection,
    sql: &str,
    parameters: impl Params,
) -> Fallible<Vec<String>> {
    let mut select = connection.prepare(sql)?;
    Ok(select.query_map(parameters, |row| row.get(0))?.collect::<Result<_, _>>()?)
}

pub(crate) fn quote(identifier: &str) -> String {
    format!("\"{}\"", identifier.replace('"', "\"\""))
}

/// Runs `work`, and converts its error. An I/O error keeps its kind, such as that of a full disk.
pub(crate) fn with_io_error<T>(work: impl FnOnce() -> Fallible<T>) -> io::Result<T> {
    work().map_err(|error| error.downcast().map_or_else(io::Error::other, |error| *error))
}
