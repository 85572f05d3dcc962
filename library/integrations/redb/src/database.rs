//! The state machine: transactions, receipts and syncs.

use std::fs::{self, File};
use std::path::Path;
use std::{fmt, io};

use redb::{
    CompactionMode, Durability, ReadTransaction, ReadableDatabase, ReadableTableMetadata,
    TableDefinition, TableHandle, WriteTransaction,
};
use tenure_adapter::{Timers, verify_copy};
use tenure_runtime::{
    Batch, ClusterTime, Context, Database, InvalidCommand, Sessions, SnapshotReader, Transaction,
    View, WallTime,
};

use crate::application::{Application, Error, is_data_error};
use crate::tables::erased::Erased;
use crate::tables::{AnyTable, Tables, hash_row};
use crate::{checksums, dump};

const RECEIPTS: TableDefinition<u64, &[u8]> = TableDefinition::new("tenure_receipt");

/// One member's redb database for the application `A`. Pass it to
/// [`Member::start`](tenure_runtime::Member::start).
pub struct Redb<A: Application> {
    database: redb::Database,
    /// The state hash after the last commit.
    hash: u64,
    timers: Timers<A::Command>,
}

impl<A: Application> Redb<A> {
    /// Opens or creates a database, and creates the tables that it lacks. Reads all rows, to
    /// compute the state hash.
    ///
    /// # Errors
    ///
    /// Fails if redb does, or the database has rows outside [`Application::TABLES`].
    pub fn open(path: impl AsRef<Path>) -> io::Result<Redb<A>> {
        let path = path.as_ref();
        with_io_error(|| Self::prepare(open_or_create(path)?))
            .map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", path.display())))
    }

    /// Like [`Self::open`], for a database with other settings, such as the size of its cache.
    pub fn new(database: redb::Database) -> io::Result<Redb<A>> {
        with_io_error(|| Self::prepare(database))
    }

    fn prepare(database: redb::Database) -> Result<Redb<A>, redb::Error> {
        let mut this = Redb { database, hash: 0, timers: Timers::default() };
        this.check_tables()?;
        let transaction = this.begin()?;
        for table in all_tables::<A>() {
            table.store(&transaction, &mut std::iter::empty())?;
        }
        transaction.commit()?;
        this.read_all()?;
        Ok(this)
    }

    /// Begins a read transaction, which does no I/O. In the closure of
    /// [`Member::subscribe`](tenure_runtime::Member::subscribe), this gives the state that the
    /// events follow. For other reads, see [`Query`](crate::Query).
    pub fn snapshot(&self) -> Result<ReadTransaction, redb::Error> {
        Ok(self.database.begin_read()?)
    }

    /// Returns the file's free space to the file system. Call it between [`open`](Self::open) and
    /// `Member::start`, on one member at a time.
    pub fn compact(&mut self) -> io::Result<()> {
        self.sync()?;
        with_io_error(|| Ok(self.database.compact(CompactionMode::default()).map(drop)?))
    }

    /// Refuses rows that no snapshot would copy, and tables that would be hashed twice.
    fn check_tables(&self) -> Result<(), redb::Error> {
        let refuse = |why: String| Err(io::Error::other(why).into());
        let tables = all_tables::<A>();
        let count = |name: &str| tables.iter().filter(|it| it.table_name() == name).count();
        if let Some(table) = tables.iter().find(|it| count(it.table_name()) > 1) {
            return refuse(format!("two tables have the name {}", table.table_name()));
        }
        let transaction = self.snapshot()?;
        for table in transaction.list_tables()?.filter(|it| count(it.name()) == 0) {
            if !transaction.open_untyped_table(table.clone())?.is_empty()? {
                return refuse(format!(
                    "the table {} has rows, but is not in TABLES",
                    table.name()
                ));
            }
        }
        if transaction.list_multimap_tables()?.next().is_some() {
            return refuse("multimap tables are not supported: use a tuple as the key".to_owned());
        }
        Ok(())
    }

    /// Begins a transaction that is not synced, because the Raft log has made its commands durable.
    fn begin(&self) -> Result<WriteTransaction, redb::Error> {
        let mut transaction = self.database.begin_write()?;
        transaction.set_durability(Durability::None)?;
        Ok(transaction)
    }

    fn read_all(&mut self) -> Result<(), redb::Error> {
        self.hash = hash_all::<A>(&self.snapshot()?)?;
        self.read_timers()
    }

    fn read_timers(&mut self) -> Result<(), redb::Error> {
        let timers = match A::timers(&self.snapshot()?, self.timers.limit()) {
            Err(error) if is_data_error(&error) => Err(error.to_string()),
            timers => Ok(timers?),
        };
        self.timers.replace(timers);
        Ok(())
    }
}

impl<A: Application> Database for Redb<A> {
    type Command = A::Command;
    type Output = Result<A::Output, A::Rejection>;
    type Event = A::Event;
    const FEATURE_LEVEL: u8 = A::FEATURE_LEVEL;
    const SESSIONS: Sessions<Self::Output> = A::SESSIONS;

    fn write(&mut self, batch: Batch<'_, Self>) -> io::Result<()> {
        with_io_error(|| {
            let mut open =
                Open { transaction: self.begin()?, hash: self.hash, timers: &mut self.timers };
            let receipt = batch.apply(&mut open)?;
            let mut receipts = open.transaction.open_table(RECEIPTS)?;
            receipts.insert(receipt.number, &receipt.bytes[..])?;
            receipts.retain_in(..receipt.oldest_needed, |_, _| false)?;
            drop(receipts);
            open.transaction.commit()?;
            self.hash = open.hash;
            self.read_timers()
        })
    }

    fn sync(&mut self) -> io::Result<()> {
        // A durable commit includes all earlier ones.
        with_io_error(|| Ok(self.database.begin_write()?.commit()?))
    }

    fn receipts(&self) -> io::Result<Vec<Vec<u8>>> {
        let mut receipts = Vec::new();
        let mut add = |_: &[u8], bytes: &[u8]| {
            receipts.push(bytes.to_vec());
            Ok(())
        };
        with_io_error(|| RECEIPTS.scan(&self.snapshot()?, &mut add))?;
        Ok(receipts)
    }

    fn is_empty(&self) -> io::Result<bool> {
        with_io_error(|| {
            let transaction = self.snapshot()?;
            for table in transaction.list_tables()? {
                if !transaction.open_untyped_table(table)?.is_empty()? {
                    return Ok(false);
                }
            }
            Ok(true)
        })
    }

    fn view(&self) -> io::Result<View> {
        let transaction = with_io_error(|| self.snapshot())?;
        let hash = self.hash;
        Ok(Box::new(move |out| {
            verify_copy(with_io_error(|| hash_all::<A>(&transaction))?, hash)?;
            with_io_error(|| dump::dump(&transaction, &all_tables::<A>(), out))
        }))
    }

    fn load(&mut self, input: &mut SnapshotReader<'_>) -> io::Result<()> {
        with_io_error(|| {
            let transaction = self.begin()?;
            dump::load(&transaction, &all_tables::<A>(), input)?;
            transaction.commit()?;
            self.read_all()
        })
    }

    fn state_hash(&self) -> Option<u64> {
        Some(self.hash)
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

impl<A: Application> fmt::Debug for Redb<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Redb").field("application", &A::name()).finish_non_exhaustive()
    }
}

/// The open transaction of a batch.
struct Open<'a, A: Application> {
    transaction: WriteTransaction,
    hash: u64,
    timers: &'a mut Timers<A::Command>,
}

impl<A: Application> Transaction<Redb<A>> for Open<'_, A> {
    fn apply(
        &mut self,
        context: &mut Context<A::Event>,
        command: &A::Command,
    ) -> io::Result<Result<A::Output, A::Rejection>> {
        let tables = Tables::new(&self.transaction, A::TABLES, self.hash, true);
        let rejection = match A::apply(&tables, context, command) {
            Ok(output) => {
                self.hash = tables.hash();
                return Ok(Ok(output));
            }
            Err(Error::Rejected(rejection)) => Ok(Err(rejection)),
            Err(Error::Redb(error)) if is_data_error(&error) => {
                tracing::warn!(%error, index = context.index.0, "rejected an invalid command");
                Err(InvalidCommand.into())
            }
            Err(Error::Redb(error)) => return with_io_error(|| Err(error)),
        };
        context.take_events();
        with_io_error(|| tables.roll_back())?;
        self.timers.on_rejected(context, command);
        rejection
    }

    fn on_upgrade(&mut self, context: &mut Context<A::Event>) -> io::Result<()> {
        let tables = Tables::new(&self.transaction, A::TABLES, self.hash, false);
        with_io_error(|| A::on_upgrade(&tables, context))?;
        self.hash = tables.hash();
        Ok(())
    }

    fn state_hash(&self) -> io::Result<Option<u64>> {
        Ok(Some(self.hash))
    }
}

/// Opens a database. A new one is renamed into place, because redb does not open a file whose
/// creation a crash has interrupted.
fn open_or_create(path: &Path) -> Result<redb::Database, redb::Error> {
    if !path.try_exists()? {
        let temporary = path.with_added_extension("new");
        File::create(&temporary)?;
        drop(redb::Database::create(&temporary)?);
        fs::rename(temporary, path)?;
        File::open(path.canonicalize()?.parent().unwrap_or(path))?.sync_all()?;
    }
    Ok(redb::Database::create(path)?)
}

/// Reads all rows, and returns their state hash.
fn hash_all<A: Application>(transaction: &ReadTransaction) -> Result<u64, redb::Error> {
    let mut hash = 0_u64;
    for table in A::TABLES {
        table.scan(transaction, &mut |key, value| {
            hash = hash.wrapping_add(hash_row(table.table_name(), key, value));
            Ok(())
        })?;
    }
    Ok(hash)
}

fn all_tables<A: Application>() -> Vec<&'static dyn AnyTable> {
    [A::TABLES, &[&RECEIPTS]].concat()
}

/// Runs `work`, and converts its error. An I/O error keeps its kind, such as that of a full disk.
fn with_io_error<T>(work: impl FnOnce() -> Result<T, redb::Error>) -> io::Result<T> {
    work().map_err(|error| match error {
        redb::Error::Io(error) => error,
        error => io::Error::other(error),
    })
}
