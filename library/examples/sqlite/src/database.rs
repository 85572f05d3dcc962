//! An SQLite file as a state machine.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rusqlite::backup::Backup;
use rusqlite::functions::FunctionFlags;
use rusqlite::hooks::{AuthAction, AuthContext, Authorization};
use rusqlite::types::ValueRef;
use rusqlite::{Connection, Error, ErrorCode, MAIN_DB, OpenFlags};
use tempfile::NamedTempFile;
use tenure_runtime::{Context, Index, SnapshotReader, SnapshotWriter, StateMachine};

/// The SQL functions that are disabled, because their results would differ between members, or
/// before and after a restart.
const NONDETERMINISTIC: &str = "random randomblob date time datetime julianday unixepoch strftime \
                                timediff current_date current_time current_timestamp changes \
                                total_changes last_insert_rowid";
/// The maximum number of instructions of SQLite's virtual machine that one statement may execute.
const MAX_STEPS: i32 = 100_000_000;

/// The database of one member.
pub struct Database {
    connection: Connection,
    directory: PathBuf,
    applied: Index,
}

impl Database {
    /// Opens the database file, and creates it if it does not exist.
    pub fn open(path: &Path) -> rusqlite::Result<Database> {
        let connection = Connection::open(path)?;
        // With these settings, a power loss may undo the last transactions, but does not corrupt
        // the file. The lost transactions are applied again from the Raft log.
        connection.execute_batch(
            "PRAGMA journal_mode = WAL; PRAGMA synchronous = NORMAL;
             CREATE TABLE IF NOT EXISTS _raft AS SELECT 0 AS applied",
        )?;
        // Replace the functions instead of denying them in the authorizer, which would not cover
        // their use in a column default.
        for name in NONDETERMINISTIC.split_whitespace() {
            connection.create_scalar_function(name, -1, FunctionFlags::SQLITE_UTF8, move |_| {
                Err::<i64, _>(Error::UserFunctionError(
                    format!("{name}() is not deterministic").into(),
                ))
            })?;
        }
        let applied = stored_index(&connection)?;
        Ok(Database { connection, directory: path.parent().unwrap_or(path).to_owned(), applied })
    }

    /// Runs `sql` and records `index` as the applied log index, in one transaction. The inner error
    /// is caused by the SQL, and is the same on all members. The outer error is a local failure,
    /// such as a full disk.
    fn execute(&mut self, index: Index, sql: &str) -> rusqlite::Result<Result<(), String>> {
        let connection = &self.connection;
        connection.execute_batch("BEGIN IMMEDIATE")?;
        connection.authorizer(Some(authorize));
        connection.progress_handler(MAX_STEPS, Some(|| true));
        let outcome = connection.execute_batch(sql);
        connection.progress_handler(0, None::<fn() -> bool>);
        connection.authorizer(None::<fn(AuthContext) -> Authorization>);
        let commit = format!("UPDATE _raft SET applied = {}; COMMIT", index.0);
        // A deferred constraint fails only at the commit.
        match outcome.and_then(|()| connection.execute_batch(&commit)) {
            Ok(()) => Ok(Ok(())),
            Err(error) if is_local_fault(&error) => Err(error),
            Err(error) => {
                let rollback = if connection.is_autocommit() { "" } else { "ROLLBACK;" };
                connection.execute_batch(&format!("{rollback} BEGIN; {commit}"))?;
                Ok(Err(error.to_string()))
            }
        }
    }
}

impl StateMachine for Database {
    type Command = String;
    type Output = Result<(), String>;

    fn apply(&mut self, context: &mut Context, sql: &String) -> Result<(), String> {
        // The other members have applied the command, so this member must stop rather than skip it.
        let output = self.execute(context.index, sql).expect("the database can be written");
        self.applied = context.index;
        output
    }

    fn save(&self, out: &mut SnapshotWriter<'_>) -> io::Result<()> {
        let copy = NamedTempFile::new_in(&self.directory)?;
        self.connection.backup(MAIN_DB, copy.path(), None).map_err(io::Error::other)?;
        io::copy(&mut copy.reopen()?, out).map(drop)
    }

    fn load(&mut self, input: &mut SnapshotReader<'_>) -> io::Result<()> {
        let mut copy = NamedTempFile::new_in(&self.directory)?;
        io::copy(input, &mut copy)?;
        let mut restore = || {
            // The copy is a single transaction, so a crash leaves either the old state or the new
            // state.
            let source = Connection::open(copy.path())?;
            Backup::new(&source, &mut self.connection)?.run_to_completion(
                i32::MAX,
                Duration::ZERO,
                None,
            )?;
            stored_index(&self.connection)
        };
        self.applied = restore().map_err(io::Error::other)?;
        Ok(())
    }

    fn is_slow(&self, _: &String) -> bool {
        true
    }

    fn applied_index(&self) -> Option<Index> {
        Some(self.applied)
    }
}

/// Runs a query on a read-only connection, and returns one line for each row.
pub fn query(path: &Path, sql: &str) -> rusqlite::Result<Vec<String>> {
    let connection = Connection::open_with_flags(path, OpenFlags::SQLITE_OPEN_READ_ONLY)?;
    let mut statement = connection.prepare(sql)?;
    let columns = 0..statement.column_count();
    let text = |value: ValueRef<'_>| match value {
        ValueRef::Null => "NULL".to_owned(),
        ValueRef::Integer(number) => number.to_string(),
        ValueRef::Real(number) => number.to_string(),
        ValueRef::Text(bytes) | ValueRef::Blob(bytes) => {
            String::from_utf8_lossy(bytes).into_owned()
        }
    };
    let mut rows = statement.query([])?;
    let mut lines = Vec::new();
    while let Some(row) = rows.next()? {
        lines.push(
            columns
                .clone()
                .map(|column| text(row.get_ref_unwrap(column)))
                .collect::<Vec<_>>()
                .join("|"),
        );
    }
    Ok(lines)
}

fn stored_index(connection: &Connection) -> rusqlite::Result<Index> {
    connection.query_row("SELECT applied FROM _raft", [], |row| row.get(0).map(Index))
}

/// SQLite's authorizer callback. Denies statements that would end the transaction, modify the table
/// `_raft` (which stores the applied index), or create state outside the database file.
fn authorize(context: AuthContext) -> Authorization {
    use AuthAction::{
        AlterTable, Attach, CreateIndex, CreateTrigger, Delete, DropTable, Insert, Pragma,
        Transaction, Update,
    };
    match context.action {
        Attach { .. } | Pragma { .. } | Transaction { .. } => Authorization::Deny,
        Insert { table_name: "sqlite_temp_master" } => Authorization::Deny,
        Insert { table_name }
        | Update { table_name, .. }
        | Delete { table_name }
        | DropTable { table_name }
        | AlterTable { table_name, .. }
        | CreateIndex { table_name, .. }
        | CreateTrigger { table_name, .. }
            if table_name == "_raft" =>
        {
            Authorization::Deny
        }
        _ => Authorization::Allow,
    }
}

/// Whether an error was caused by this member's machine or file, and not by the SQL.
fn is_local_fault(error: &Error) -> bool {
    use ErrorCode::{
        CannotOpen, DatabaseBusy, DatabaseCorrupt, DiskFull, OutOfMemory, ReadOnly, SystemIoFailure,
    };
    matches!(
        error.sqlite_error_code(),
        Some(
            CannotOpen
                | DatabaseBusy
                | DatabaseCorrupt
                | DiskFull
                | OutOfMemory
                | ReadOnly
                | SystemIoFailure
        )
    )
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use tenure_testkit::{Random, Simulation};

    use super::*;

    const CREATE: &str = "CREATE TABLE IF NOT EXISTS t (k PRIMARY KEY, v CHECK (v < 50))";

    #[test]
    fn a_refused_transaction_changes_nothing_but_the_index() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("db");
        let mut database = Database::open(&path).unwrap();
        database.execute(Index(1), CREATE).unwrap().unwrap();
        let refused = [
            "INSERT INTO t VALUES (2, 50)",
            "INSERT OR ROLLBACK INTO t VALUES (1, 1)",
            "INSERT INTO t VALUES (random(), 1)",
            "INSERT INTO t VALUES (datetime('now'), 1)",
            "CREATE TABLE u (a, b DEFAULT CURRENT_TIMESTAMP); INSERT INTO u (a) VALUES (1)",
            "CREATE TEMP TABLE u (a)",
            "DELETE FROM _raft",
            "COMMIT",
            "no SQL",
        ];
        for (sql, index) in refused.into_iter().zip(2..) {
            let outcome =
                database.execute(Index(index), &format!("INSERT INTO t VALUES (1, 1); {sql}"));
            assert!(outcome.unwrap().is_err(), "{sql}");
            assert_eq!(
                query(&path, "SELECT count(*), applied FROM _raft LEFT JOIN t WHERE k IS NULL")
                    .unwrap(),
                [format!("1|{index}")]
            );
        }
    }

    #[test]
    fn it_survives_the_simulator() {
        static FILES: AtomicU64 = AtomicU64::new(0);
        let directory = tempfile::tempdir().unwrap();
        let new = move || {
            let path = directory.path().join(FILES.fetch_add(1, Ordering::Relaxed).to_string());
            Database::open(&path).unwrap()
        };
        let rows = |database: &Database| {
            let sql = "SELECT group_concat(k || '=' || v ORDER BY k) FROM t";
            database
                .connection
                .query_row(sql, [], |row| row.get::<_, Option<String>>(0))
                .unwrap_or_default()
        };
        let generate = |random: &mut Random, _: &Database| {
            let key = random.below(20);
            let amount = random.below(9);
            format!(
                "{CREATE}; INSERT INTO t VALUES ({key}, 0) \
                 ON CONFLICT DO UPDATE SET v = v + {amount}"
            )
        };
        Simulation::with_view(new, generate, rows).run(0..3);
    }
}
