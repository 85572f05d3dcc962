//! The state machine: transactions, receipts and syncs.

use std::fs::File;
use std::path::Path;
use std::sync::Arc;
use std::{fmt, io};

use rusqlite::Connection;
use tenure_runtime::{
    Batch, ClusterTime, Context, Database, Sessions, SnapshotReader, Transaction, View,
};

use crate::application::{Application, DataError, Error};
use crate::connection::{Connector, Fallible, Snapshot, execute, strings, with_io_error};
use crate::dump::{self, dump};
use crate::hash::Hasher;

const CREATE_RECEIPTS: &str =
    "CREATE TABLE IF NOT EXISTS tenure_receipt (number INTEGER PRIMARY KEY, bytes BLOB NOT NULL)";

/// One member's SQLite database for the application `A`. Pass it to
/// [`Member::start`](tenure_runtime::Member::start).
pub struct Sqlite<A: Application> {
    pub(crate) connector: Arc<Connector>,
    connection: Connection,
    hasher: Hasher,
    /// The state hash after the last commit.
    hash: u64,
    timer: Option<(ClusterTime, A::Command)>,
    /// Whether the database is known to be in WAL mode, and to have the table of receipts.
    is_prepared: bool,
}

impl<A: Application> Sqlite<A> {
    /// Opens a database, or creates it with the application's schema. Reads all rows, to compute
    /// the state hash. An existing database is not changed before a member has accepted it.
    pub fn open(path: impl AsRef<Path>) -> io::Result<Sqlite<A>> {
        let path = path.as_ref();
        with_io_error(|| Self::connect(path))
            .map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", path.display())))
    }

    fn connect(path: &Path) -> Fallible<Sqlite<A>> {
        let connection = Connector::new(path, A::configure).writer()?;
        // SQLite puts the WAL next to the target of a symbolic link.
        let connector = Arc::new(Connector::new(&path.canonicalize()?, A::configure));
        // Text would sort differently on the members that load a snapshot.
        if strings(&connection, "PRAGMA encoding", [])? != ["UTF-8"] {
            return Err("the database's encoding is not UTF-8".into());
        }
        if !connection.prepare("SELECT 1 FROM sqlite_schema")?.exists([])? {
            enable_wal(&connection)?;
            create(&connection, A::SCHEMA)?;
        }
        let hasher = Hasher::new(&connection)?;
        let hash = hasher.hash(&connection)?;
        let timer = A::next_timer(&connection)?;
        Ok(Sqlite { connector, connection, hasher, hash, timer, is_prepared: false })
    }

    /// Begins a read transaction. In the closure of
    /// [`Member::subscribe`](tenure_runtime::Member::subscribe), this gives the state that the
    /// events follow. For other reads, see [`Query`](crate::Query).
    pub fn snapshot(&self) -> rusqlite::Result<Snapshot> {
        self.connector.clone().snapshot()
    }

    /// Gives an imported database the journal mode and the table that a new one has.
    fn prepare_for_writes(&mut self) -> Fallible<()> {
        if !self.is_prepared {
            enable_wal(&self.connection)?;
            execute(&self.connection, CREATE_RECEIPTS, [])?;
            self.is_prepared = true;
        }
        Ok(())
    }

    fn commit(&mut self, batch: Batch<'_, Self>) -> Fallible<()> {
        self.prepare_for_writes()?;
        let connection = &self.connection;
        execute(connection, "BEGIN IMMEDIATE", [])?;
        let receipt = batch.apply(&mut Open { connection, hasher: &self.hasher })?;
        let row = (receipt.number.cast_signed(), &receipt.bytes);
        execute(connection, "INSERT INTO tenure_receipt VALUES (?, ?)", row)?;
        let oldest = [receipt.oldest_needed.cast_signed()];
        execute(connection, "DELETE FROM tenure_receipt WHERE number < ?", oldest)?;
        self.hash = self.hasher.hash(connection)?;
        self.timer = A::next_timer(connection)?;
        Ok(execute(connection, "COMMIT", [])?)
    }
}

impl<A: Application> Database for Sqlite<A> {
    type Command = A::Command;
    type Output = Result<A::Output, A::Rejection>;
    type Event = A::Event;
    const FEATURE_LEVEL: u8 = A::FEATURE_LEVEL;
    const SESSIONS: Sessions<Self::Output> = A::SESSIONS;

    fn write(&mut self, batch: Batch<'_, Self>) -> io::Result<()> {
        with_io_error(|| self.commit(batch)).inspect_err(|_| {
            // This fails if SQLite has rolled back by itself.
            let _ = execute(&self.connection, "ROLLBACK", []);
        })
    }

    fn sync(&mut self) -> io::Result<()> {
        with_io_error(|| self.prepare_for_writes())?;
        // A commit stays in the WAL until SQLite has synced it in the main file, so syncing the WAL
        // is enough. `PRAGMA wal_checkpoint` is no substitute: behind a reader, it either waits or
        // syncs nothing. Never open the main file like this: closing it would drop SQLite's locks.
        let mut wal = self.connector.path.clone().into_os_string();
        wal.push("-wal");
        File::options().write(true).open(wal)?.sync_data()
    }

    fn receipts(&self) -> io::Result<Vec<Vec<u8>>> {
        with_io_error(|| {
            let table = "SELECT 1 FROM sqlite_schema WHERE name = 'tenure_receipt'";
            if !self.connection.prepare(table)?.exists([])? {
                return Ok(Vec::new());
            }
            let mut select = self.connection.prepare("SELECT bytes FROM tenure_receipt")?;
            Ok(select.query_map([], |row| row.get(0))?.collect::<Result<_, _>>()?)
        })
    }

    fn is_empty(&self) -> io::Result<bool> {
        let mut expected = Vec::new();
        with_io_error(|| {
            let new = Connector::new(Path::new(":memory:"), A::configure).writer()?;
            create(&new, A::SCHEMA)?;
            dump(&new, &mut expected)
        })?;
        // The dump of a large database ends as soon as it has filled this buffer.
        let mut found = vec![0; expected.len()];
        match with_io_error(|| dump(&self.connection, &mut &mut found[..])) {
            Err(error) if error.kind() == io::ErrorKind::WriteZero => Ok(false),
            result => result.map(|()| found == expected),
        }
    }

    fn view(&self) -> io::Result<View> {
        let snapshot = self.snapshot().map_err(io::Error::other)?;
        Ok(Box::new(move |out| with_io_error(|| dump(&snapshot, out))))
    }

    fn load(&mut self, input: &mut SnapshotReader<'_>) -> io::Result<()> {
        with_io_error(|| {
            self.prepare_for_writes()?;
            dump::load(self.connector.writer()?, input)?;
            // The old connection's triggers belong to tables that are gone.
            *self = Self::connect(&self.connector.path)?;
            Ok(())
        })
    }

    fn state_hash(&self) -> Option<u64> {
        Some(self.hash)
    }

    fn next_timer(&self) -> Option<ClusterTime> {
        self.timer.as_ref().map(|(time, _)| *time)
    }

    fn on_timer(&self, _: ClusterTime) -> Option<A::Command> {
        self.timer.as_ref().map(|(_, command)| command.clone())
    }

    fn command_level(command: &A::Command) -> Option<u8> {
        A::command_level(command)
    }

    fn name() -> String {
        A::name()
    }
}

impl<A: Application> fmt::Debug for Sqlite<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sqlite").field("path", &self.connector.path).finish_non_exhaustive()
    }
}

/// The open transaction of a batch.
struct Open<'a> {
    connection: &'a Connection,
    hasher: &'a Hasher,
}

impl<A: Application> Transaction<Sqlite<A>> for Open<'_> {
    fn apply(
        &mut self,
        context: &mut Context<A::Event>,
        command: &A::Command,
    ) -> io::Result<Result<A::Output, A::Rejection>> {
        let connection = self.connection;
        with_io_error(|| {
            execute(connection, "SAVEPOINT command", [])?;
            let output = match A::apply(connection, context, command) {
                Ok(output) => Ok(output),
                Err(Error::Rejected(rejection)) => Err(rejection),
                Err(Error::Sqlite(error)) => Err(DataError::of(&error).ok_or(error)?.into()),
            };
            if connection.is_autocommit() {
                return Err("a command has ended the transaction, as `OR ROLLBACK` does".into());
            }
            if output.is_err() {
                execute(connection, "ROLLBACK TO command", [])?;
                context.take_events();
            }
            execute(connection, "RELEASE command", [])?;
            Ok(output)
        })
    }

    fn on_upgrade(&mut self, context: &mut Context<A::Event>) -> io::Result<()> {
        with_io_error(|| {
            self.hasher.remove_triggers(self.connection)?;
            Ok(A::on_upgrade(self.connection, context)?)
        })
    }

    fn state_hash(&self) -> io::Result<Option<u64>> {
        with_io_error(|| self.hasher.hash(self.connection)).map(Some)
    }
}

fn enable_wal(connection: &Connection) -> Fallible<()> {
    if strings(connection, "PRAGMA journal_mode = WAL", [])? != ["wal"] {
        return Err("the database does not support WAL mode".into());
    }
    Ok(())
}

fn create(connection: &Connection, schema: &str) -> rusqlite::Result<()> {
    connection.execute_batch(&format!("BEGIN; {CREATE_RECEIPTS}; {schema}\n; COMMIT"))
}
