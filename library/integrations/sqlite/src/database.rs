//! The state machine: transactions, receipts and syncs.

use std::cell::RefCell;
use std::fs::File;
use std::path::Path;
use std::sync::Arc;
use std::{fmt, io};

use rusqlite::Connection;
use tenure_adapter::{Timers, verify_copy};
use tenure_runtime::{
    Batch, ClusterTime, Context, Database, Sessions, SnapshotReader, Transaction, View, WallTime,
};

use crate::application::Application;
use crate::connection::{Connector, Fallible, Snapshot, execute, exists, strings, with_io_error};
use crate::dump::{self, dump};
use crate::maintenance::{self, WalLimit};
use crate::writer::{Functions, WriteConnection, Writer};
use crate::{checksums, hash};

/// The number of repeated commands from which a transaction ends. So a command that rolls it back
/// causes a bounded amount of work on average.
const MAX_REPEATED_COMMANDS: usize = 32;

const CREATE_RECEIPTS: &str =
    "CREATE TABLE IF NOT EXISTS tenure_receipt (number INTEGER PRIMARY KEY, bytes BLOB NOT NULL)";

/// One member's SQLite database for the application `A`. Pass it to
/// [`Member::start`](tenure_runtime::Member::start).
pub struct Sqlite<A: Application> {
    pub(crate) connector: Arc<Connector>,
    writer: WriteConnection,
    /// Whether a transaction has failed, so that the writer must be replaced before the next one.
    has_failed: bool,
    /// The state hash after the last commit.
    hash: Option<u64>,
    timers: Timers<A::Command>,
    wal_limit: WalLimit,
    /// A value that each open [`View`] has a clone of.
    views: Arc<()>,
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
        if !exists(&connection, "SELECT 1 FROM sqlite_schema")? {
            enable_wal(&connection)?;
            create::<A>(&connector)?;
        }
        let mut connection = WriteConnection::new(connection, connector.clone())?;
        let mut writer = connection.writer()?;
        let mut timers = Timers::default();
        timers.replace(writer.timers::<A>(timers.limit())?);
        let hash = writer.hash();
        drop(writer);
        Ok(Sqlite {
            connector,
            hash,
            writer: connection,
            has_failed: false,
            timers,
            wal_limit: WalLimit::new(),
            views: Arc::default(),
            is_prepared: false,
        })
    }

    /// Replaces the writer, whose triggers and hash belong to a state that is gone.
    fn reconnect(&mut self) -> Fallible<()> {
        *self = Sqlite { views: self.views.clone(), ..Self::connect(&self.connector.path)? };
        Ok(())
    }

    /// Returns the file's free space to the file system, like `VACUUM`, and keeps all rowids. Call
    /// it between [`open`](Self::open) and `Member::start`, on one member at a time.
    ///
    /// It needs free space for two copies of the data, and changes nothing if it is interrupted.
    pub fn vacuum(&mut self) -> io::Result<()> {
        with_io_error(|| {
            maintenance::vacuum(&self.connector)?;
            self.reconnect()
        })
    }

    /// Begins a read transaction. In the closure of
    /// [`Member::subscribe`](tenure_runtime::Member::subscribe), this gives the state that the
    /// events follow. For other reads, see [`Query`](crate::Query).
    pub fn snapshot(&self) -> rusqlite::Result<Snapshot> {
        self.connector.clone().snapshot()
    }

    /// Gives an imported database the journal mode and the table that a new one has.
    fn prepare_for_writes(&mut self) -> Fallible<()> {
        if self.has_failed {
            self.reconnect()?;
        }
        if !self.is_prepared {
            enable_wal(&self.writer.connection)?;
            execute(&self.writer.connection, CREATE_RECEIPTS, [])?;
            self.is_prepared = true;
        }
        Ok(())
    }

    fn commit(&mut self, batch: Batch<'_, Self>) -> Fallible<()> {
        self.prepare_for_writes()?;
        let mut writer = self.writer.writer()?;
        writer.begin()?;
        let receipt = batch.apply(&mut Open::<A> {
            writer: RefCell::new(&mut writer),
            timers: &mut self.timers,
            applied: Vec::new(),
            repeated: 0,
        })?;
        let connection = writer.connection;
        let row = (receipt.number.cast_signed(), &receipt.bytes);
        execute(connection, "INSERT INTO tenure_receipt VALUES (?, ?)", row)?;
        let oldest = [receipt.oldest_needed.cast_signed()];
        execute(connection, "DELETE FROM tenure_receipt WHERE number < ?", oldest)?;
        writer.commit()?;
        self.hash = writer.hash();
        self.timers.replace(writer.timers::<A>(self.timers.limit())?);
        // Waiting for the copy of a large database would be in vain.
        if Arc::strong_count(&self.views) == 1 {
            self.wal_limit.enforce(&self.connector, connection)?;
        }
        Ok(())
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
            self.writer.abandon();
            self.has_failed = true;
        })
    }

    fn sync(&mut self) -> io::Result<()> {
        with_io_error(|| self.prepare_for_writes())?;
        // A commit stays in the WAL until SQLite has synced it in the main file, so syncing the WAL
        // is enough. `PRAGMA wal_checkpoint` is no substitute: behind a reader, it either waits or
        // syncs nothing. Never open the main file like this: closing it would drop SQLite's locks.
        File::options().write(true).open(self.connector.path_with("-wal"))?.sync_data()
    }

    fn receipts(&self) -> io::Result<Vec<Vec<u8>>> {
        with_io_error(|| {
            let table = "SELECT 1 FROM sqlite_schema WHERE name = 'tenure_receipt'";
            if !exists(&self.writer.connection, table)? {
                return Ok(Vec::new());
            }
            let mut select = self.writer.connection.prepare("SELECT bytes FROM tenure_receipt")?;
            Ok(select.query_map([], |row| row.get(0))?.collect::<Result<_, _>>()?)
        })
    }

    fn is_empty(&self) -> io::Result<bool> {
        let mut expected = Vec::new();
        with_io_error(|| dump(&create::<A>(&Connector::in_memory(A::configure))?, &mut expected))?;
        // The dump of a large database ends as soon as it has filled this buffer.
        let mut found = vec![0; expected.len()];
        match with_io_error(|| dump(&self.writer.connection, &mut &mut found[..])) {
            Err(error) if error.kind() == io::ErrorKind::WriteZero => Ok(false),
            result => result.map(|()| found == expected),
        }
    }

    fn view(&self) -> io::Result<View> {
        let snapshot = self.snapshot().map_err(io::Error::other)?;
        let expected = self.hash;
        let view = self.views.clone();
        Ok(Box::new(move |out| {
            if let Some(expected) = expected {
                verify_copy(with_io_error(|| hash::scan(&snapshot))?, expected)?;
            }
            let dumped = with_io_error(|| dump(&snapshot, out));
            drop(view);
            dumped
        }))
    }

    fn load(&mut self, input: &mut SnapshotReader<'_>) -> io::Result<()> {
        with_io_error(|| {
            self.prepare_for_writes()?;
            dump::load(self.connector.writer()?, input)?;
            self.reconnect()
        })
    }

    fn state_hash(&self) -> Option<u64> {
        self.hash
    }

    fn next_timer(&self) -> Option<ClusterTime> {
        self.timers.next().map(|(time, _)| time)
    }

    fn on_timer(&self, _: ClusterTime) -> Option<A::Command> {
        self.timers.next().map(|(_, command)| command.clone())
    }

    fn next_wall_timer(&self) -> Option<WallTime> {
        self.timers.next_wall().map(|(time, _)| time)
    }

    fn on_wall_timer(&self, _: WallTime) -> Option<A::Command> {
        self.timers.next_wall().map(|(_, command)| command.clone())
    }

    fn timer_failure(&self) -> Option<&str> {
        self.timers.failure()
    }

    fn migration_checksums() -> Vec<u64> {
        checksums::of::<A>()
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
struct Open<'a, 'c, A: Application> {
    writer: RefCell<&'a mut Writer<'c>>,
    timers: &'a mut Timers<A::Command>,
    /// The commands that have succeeded, in case a later one rolls the transaction back.
    applied: Vec<(Context, A::Command)>,
    /// The number of commands that were repeated for that reason.
    repeated: usize,
}

impl<A: Application> Open<'_, '_, A> {
    /// Applies the earlier commands of the batch again. Their outputs and events are known.
    fn repeat(&mut self) -> Fallible<()> {
        for (context, command) in &self.applied {
            let applied =
                self.writer.get_mut().apply::<A>(&mut context.with_event_type(), command)?;
            if applied.output.is_err() {
                return Err(
                    "a command has failed when it was repeated: it is not deterministic".into()
                );
            }
        }
        self.repeated += self.applied.len();
        Ok(())
    }
}

impl<A: Application> Transaction<Sqlite<A>> for Open<'_, '_, A> {
    fn apply(
        &mut self,
        context: &mut Context<A::Event>,
        command: &A::Command,
    ) -> io::Result<Result<A::Output, A::Rejection>> {
        with_io_error(|| {
            let applied = self.writer.get_mut().apply::<A>(context, command)?;
            if applied.has_lost_batch {
                self.repeat()?;
            }
            if applied.output.is_ok() {
                self.applied.push((context.with_event_type(), command.clone()));
            } else {
                self.timers.on_rejected(context, command);
            }
            Ok(applied.output)
        })
    }

    fn on_upgrade(&mut self, context: &mut Context<A::Event>) -> io::Result<()> {
        // A migration is the last entry of its batch, so it is never repeated.
        with_io_error(|| self.writer.get_mut().migrate::<A>(context))
    }

    fn state_hash(&self) -> io::Result<Option<u64>> {
        let mut writer = self.writer.borrow_mut();
        with_io_error(|| writer.update_hash())?;
        Ok(writer.hash())
    }

    fn is_full(&self) -> bool {
        self.repeated >= MAX_REPEATED_COMMANDS
    }
}

fn enable_wal(connection: &Connection) -> Fallible<()> {
    if strings(connection, "PRAGMA journal_mode = WAL", [])? != ["wal"] {
        return Err("the database does not support WAL mode".into());
    }
    Ok(())
}

/// Creates the schema of feature level 1, and returns the connection that has done so.
fn create<A: Application>(connector: &Connector) -> Fallible<Connection> {
    let connection = connector.writer()?;
    // Rows that the schema inserts must be the same on all members too.
    Functions::install(&connection)?;
    connection.execute_batch(&format!("BEGIN; {CREATE_RECEIPTS}; {}\n; COMMIT", A::SCHEMA))?;
    Ok(connection)
}
