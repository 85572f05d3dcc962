//! The part of a state machine that is the same for every SQLite schema: transactions, receipts,
//! syncs and snapshots.
//!
//! A snapshot is a dump: the statements that rebuild the database, each with the rows of parameters
//! to run it with. SQLite's backup API would need a temporary file on both sides, and cannot write
//! to a database in WAL mode that has another page size.
//!
//! ```text
//! snapshot = (STATEMENT bytes (ROW value…)…)… END
//! value    = NULL | INTEGER i64 | REAL f64 | TEXT bytes | BLOB bytes
//! bytes    = length:u64 byte…                numbers are little endian
//! ```

use std::fs::File;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use rusqlite::types::{ToSqlOutput, ValueRef};
use rusqlite::{Connection, OpenFlags, Params};
use tenure_runtime::{Receipt, View};

const CREATE_RECEIPTS: &str =
    "CREATE TABLE IF NOT EXISTS tenure_receipt (number INTEGER PRIMARY KEY, bytes BLOB NOT NULL)";

/// The result of a function that uses both SQLite and other I/O.
type Fallible<T> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// The SQLite database of one member. Most methods implement the method of the same name in
/// [`tenure_runtime::StateMachine`].
pub struct Database {
    connection: Connection,
    path: PathBuf,
    schema: &'static str,
    is_prepared: bool,
}

impl Database {
    /// Opens a database, or creates it with the statements in `schema`. An existing database is not
    /// changed before the member has accepted it.
    pub fn open(path: &Path, schema: &'static str) -> io::Result<Database> {
        with_io_error(|| {
            let connection = connect(path, OpenFlags::default())?;
            // SQLite puts the WAL next to the target of a symbolic link.
            let path = path.canonicalize()?;
            // Text would sort differently on the members that load a snapshot.
            if strings(&connection, "PRAGMA encoding", [])? != ["UTF-8"] {
                return Err("the database's encoding is not UTF-8".into());
            }
            if !connection.prepare("SELECT 1 FROM sqlite_schema")?.exists([])? {
                enable_wal(&connection)?;
                create(&connection, schema)?;
            }
            Ok(Database { connection, path, schema, is_prepared: false })
        })
    }

    /// The connection on which commands are applied. Write to it only after [`Self::begin`].
    pub fn connection(&self) -> &Connection {
        &self.connection
    }

    /// Opens a read-only connection, which sees committed batches and does not block the next ones.
    pub fn reader(&self) -> io::Result<Connection> {
        let flags = OpenFlags::SQLITE_OPEN_READ_ONLY | OpenFlags::SQLITE_OPEN_NO_MUTEX;
        connect(&self.path, flags).map_err(io::Error::other)
    }

    /// Begins the transaction of a batch.
    pub fn begin(&mut self) -> io::Result<()> {
        self.prepare_for_writes()?;
        self.execute("BEGIN IMMEDIATE", [])
    }

    /// Runs one command of a batch in a savepoint, and undoes its changes if it returns an error.
    pub fn savepoint<T, E>(
        &self,
        command: impl FnOnce(&Connection) -> Result<T, E>,
    ) -> io::Result<Result<T, E>>
    where
        E: std::fmt::Display,
    {
        self.execute("SAVEPOINT command", [])?;
        let result = command(&self.connection);
        if let Err(error) = &result {
            if self.connection.is_autocommit() {
                return Err(io::Error::other(format!("SQLite has rolled back the batch: {error}")));
            }
            self.execute("ROLLBACK TO command", [])?;
        }
        self.execute("RELEASE command", [])?;
        Ok(result)
    }

    /// Commits the batch with its receipt.
    pub fn commit(&mut self, receipt: &Receipt) -> io::Result<()> {
        self.execute("INSERT INTO tenure_receipt VALUES (?, ?)", (receipt.number, &receipt.bytes))?;
        self.execute("DELETE FROM tenure_receipt WHERE number < ?", [receipt.oldest_needed])?;
        self.execute("COMMIT", [])
    }

    /// Returns the stored receipts.
    pub fn receipts(&self) -> io::Result<Vec<Vec<u8>>> {
        with_io_error(|| {
            let table = "SELECT 1 FROM sqlite_schema WHERE name = 'tenure_receipt'";
            if !self.connection.prepare(table)?.exists([])? {
                return Ok(Vec::new());
            }
            let mut select = self.connection.prepare("SELECT bytes FROM tenure_receipt")?;
            Ok(select.query_map([], |row| row.get(0))?.collect::<Result<_, _>>()?)
        })
    }

    /// Whether the database has the same schema and rows as a newly created one.
    pub fn is_empty(&self) -> io::Result<bool> {
        let mut expected = Vec::new();
        with_io_error(|| dump(&self.create_in_memory()?, &mut expected))?;
        // The dump of a large database ends as soon as it has filled this buffer.
        let mut found = vec![0; expected.len()];
        match with_io_error(|| dump(&self.connection, &mut &mut found[..])) {
            Err(error) if error.kind() == io::ErrorKind::WriteZero => Ok(false),
            result => result.map(|()| found == expected),
        }
    }

    /// Whether the database has the same schema as a newly created one, apart from the names that
    /// begin with `sqlite_` or `tenure_`.
    pub fn has_expected_schema(&self) -> io::Result<bool> {
        let sql = "SELECT sql FROM sqlite_schema
                   WHERE substr(name, 1, 7) NOT IN ('sqlite_', 'tenure_') ORDER BY sql";
        with_io_error(|| {
            Ok(strings(&self.connection, sql, [])? == strings(&self.create_in_memory()?, sql, [])?)
        })
    }

    /// Makes all commits durable, without waiting for readers.
    pub fn sync(&mut self) -> io::Result<()> {
        self.prepare_for_writes()?;
        // A commit stays in the WAL until SQLite has synced it in the main file, so syncing the WAL
        // is enough. `PRAGMA wal_checkpoint` is no substitute: behind a reader, it either waits or
        // syncs nothing. Never open the main file like this: closing it would drop SQLite's locks.
        let mut wal = self.path.clone().into_os_string();
        wal.push("-wal");
        File::options().write(true).open(wal)?.sync_data()
    }

    /// Returns a function that writes a snapshot of the database as it is now.
    pub fn view(&self) -> io::Result<View> {
        let reader = self.reader()?;
        with_io_error(|| {
            // `BEGIN` alone does nothing: the read transaction starts at the first read.
            reader.execute_batch("BEGIN")?;
            Ok(reader.prepare("SELECT 1 FROM sqlite_schema")?.exists([])?)
        })?;
        Ok(Box::new(move |out| with_io_error(|| dump(&reader, out))))
    }

    /// Replaces the whole database with a snapshot, in one transaction.
    pub fn load(&mut self, input: &mut impl Read) -> io::Result<()> {
        self.prepare_for_writes()?;
        with_io_error(|| {
            // Closing this connection discards its settings, and rolls back after an error.
            let loader = connect(&self.path, OpenFlags::default())?;
            loader.execute_batch(
                "PRAGMA foreign_keys = OFF;
                 PRAGMA ignore_check_constraints = ON;
                 PRAGMA secure_delete = FAST;
                 PRAGMA writable_schema = ON;
                 BEGIN IMMEDIATE",
            )?;
            clear(&loader)?;
            replay(&loader, input)?;
            Ok(loader.execute_batch("COMMIT")?)
        })
    }

    /// Gives an imported database the journal mode and the table that a new one has.
    fn prepare_for_writes(&mut self) -> io::Result<()> {
        if !self.is_prepared {
            with_io_error(|| enable_wal(&self.connection))?;
            self.execute(CREATE_RECEIPTS, [])?;
            self.is_prepared = true;
        }
        Ok(())
    }

    fn create_in_memory(&self) -> rusqlite::Result<Connection> {
        let connection = connect(Path::new(":memory:"), OpenFlags::default())?;
        create(&connection, self.schema)?;
        Ok(connection)
    }

    fn execute(&self, sql: &str, parameters: impl Params) -> io::Result<()> {
        with_io_error(|| Ok(self.connection.prepare_cached(sql)?.execute(parameters).map(drop)?))
    }
}

/// Opens a connection. If a schema needs custom functions or collations, register them here.
fn connect(path: &Path, flags: OpenFlags) -> rusqlite::Result<Connection> {
    let connection = Connection::open_with_flags(path, flags)?;
    // With `NORMAL`, a power loss may undo the last commits, which the Raft log then repeats. The
    // size limit shrinks the WAL after a load or a long read transaction.
    connection.execute_batch(
        "PRAGMA synchronous = NORMAL;
         PRAGMA foreign_keys = ON;
         PRAGMA journal_size_limit = 67108864",
    )?;
    Ok(connection)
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

/// Returns the first column of a query's rows.
fn strings(connection: &Connection, sql: &str, parameters: impl Params) -> Fallible<Vec<String>> {
    let mut select = connection.prepare(sql)?;
    Ok(select.query_map(parameters, |row| row.get(0))?.collect::<Result<_, _>>()?)
}

fn quote(identifier: &str) -> String {
    format!("\"{}\"", identifier.replace('"', "\"\""))
}

/// Runs `work`, and converts its error. An I/O error keeps its kind, such as that of a full disk.
fn with_io_error<T>(work: impl FnOnce() -> Fallible<T>) -> io::Result<T> {
    work().map_err(|error| error.downcast().map_or_else(io::Error::other, |error| *error))
}

// ---- Snapshots ----------------------------------------------------------------------------------

const STATEMENT: u8 = b'S';
const ROW: u8 = b'R';
const END: u8 = b'E';
const NULL: u8 = b'n';
const INTEGER: u8 = b'i';
const REAL: u8 = b'r';
const TEXT: u8 = b't';
const BLOB: u8 = b'b';

/// The tables that store rows, except that of `AUTOINCREMENT`, which cannot be dropped.
const TABLES: &str =
    "sqlite_schema WHERE type = 'table' AND rootpage > 0 AND name <> 'sqlite_sequence'";

/// Writes a snapshot, with one row in memory at a time.
fn dump(connection: &Connection, out: &mut impl Write) -> Fallible<()> {
    // Building an index after its rows would be faster, but would sort them in a temporary file.
    let definitions = format!("SELECT sql FROM {TABLES} OR type = 'index' AND sql NOT NULL");
    for sql in strings(connection, &definitions, [])? {
        write_statement(&sql, out)?;
    }
    for table in strings(connection, &format!("SELECT name FROM {TABLES}"), [])? {
        dump_table(connection, &table, out)?;
    }
    let sequences = "SELECT 1 FROM sqlite_schema WHERE name = 'sqlite_sequence'";
    if connection.prepare(sequences)?.exists([])? {
        write_statement("CREATE TABLE IF NOT EXISTS sqlite_sequence(name,seq)", out)?;
        write_statement("DELETE FROM sqlite_sequence", out)?;
        dump_table(connection, "sqlite_sequence", out)?;
    }
    // Views, triggers and virtual tables are only rows of the schema, and are copied as in
    // `VACUUM`. So no trigger fires, and no virtual table creates its shadow tables again.
    write_bytes(STATEMENT, b"INSERT INTO sqlite_schema VALUES (?, ?, ?, ?, ?)", out)?;
    write_rows(connection, "SELECT * FROM sqlite_schema WHERE rootpage = 0", out)?;
    for pragma in ["user_version", "application_id"] {
        let value: i64 = connection.pragma_query_value(None, pragma, |row| row.get(0))?;
        write_statement(&format!("PRAGMA {pragma} = {value}"), out)?;
    }
    Ok(out.write_all(&[END])?)
}

fn dump_table(connection: &Connection, table: &str, out: &mut impl Write) -> Fallible<()> {
    // The rowid is data too. Columns may have taken any of its three names.
    let rowid = "SELECT column1 FROM (VALUES ('rowid'), ('oid'), ('_rowid_'))
                 WHERE column1 NOT IN (SELECT lower(name) FROM pragma_table_xinfo(?1))
                 AND NOT (SELECT wr FROM pragma_table_list(?1)) LIMIT 1";
    let not_generated = "SELECT name FROM pragma_table_xinfo(?) WHERE hidden = 0";
    let mut columns = strings(connection, rowid, [table])?;
    columns.extend(strings(connection, not_generated, [table])?.iter().map(|name| quote(name)));
    let parameters = vec!["?"; columns.len()].join(", ");
    let columns = columns.join(", ");
    let table = quote(table);
    let insert = format!("INSERT INTO {table} ({columns}) VALUES ({parameters})");
    write_bytes(STATEMENT, insert.as_bytes(), out)?;
    write_rows(connection, &format!("SELECT {columns} FROM {table} NOT INDEXED"), out)
}

/// Writes a statement that runs once, without parameters.
fn write_statement(sql: &str, out: &mut impl Write) -> io::Result<()> {
    write_bytes(STATEMENT, sql.as_bytes(), out)?;
    out.write_all(&[ROW])
}

fn write_rows(connection: &Connection, select: &str, out: &mut impl Write) -> Fallible<()> {
    let mut select = connection.prepare(select)?;
    let column_count = select.column_count();
    let mut rows = select.query([])?;
    while let Some(row) = rows.next()? {
        out.write_all(&[ROW])?;
        for column in 0..column_count {
            match row.get_ref(column)? {
                ValueRef::Null => out.write_all(&[NULL])?,
                ValueRef::Integer(number) => write_number(INTEGER, number.to_le_bytes(), out)?,
                ValueRef::Real(number) => write_number(REAL, number.to_le_bytes(), out)?,
                ValueRef::Text(bytes) => write_bytes(TEXT, bytes, out)?,
                ValueRef::Blob(bytes) => write_bytes(BLOB, bytes, out)?,
            }
        }
    }
    Ok(())
}

fn write_number(tag: u8, number: [u8; 8], out: &mut impl Write) -> io::Result<()> {
    out.write_all(&[tag])?;
    out.write_all(&number)
}

fn write_bytes(tag: u8, bytes: &[u8], out: &mut impl Write) -> io::Result<()> {
    write_number(tag, (bytes.len() as u64).to_le_bytes(), out)?;
    out.write_all(bytes)
}

/// Removes everything from a database whose schema is writable.
fn clear(connection: &Connection) -> Fallible<()> {
    // `RESET` makes the connection forget the deleted names, which the snapshot may reuse.
    connection.execute_batch(
        "DELETE FROM sqlite_schema WHERE rootpage = 0;
         PRAGMA writable_schema = RESET;
         PRAGMA writable_schema = ON",
    )?;
    for table in strings(connection, &format!("SELECT name FROM {TABLES}"), [])? {
        connection.execute_batch(&format!("DROP TABLE {}", quote(&table)))?;
    }
    Ok(())
}

/// Runs the statements of a snapshot.
fn replay(connection: &Connection, input: &mut impl Read) -> Fallible<()> {
    let mut statement = None;
    let mut buffer = Vec::new();
    loop {
        match (read_array(input)?, &mut statement) {
            ([STATEMENT], _) => {
                let sql = std::str::from_utf8(read_bytes(input, &mut buffer)?)?;
                statement = Some(connection.prepare(sql)?);
            }
            ([ROW], Some(statement)) => {
                for position in 1..=statement.parameter_count() {
                    let value = read_value(input, &mut buffer)?;
                    statement.raw_bind_parameter(position, ToSqlOutput::Borrowed(value))?;
                }
                statement.raw_execute()?;
            }
            ([END], _) => return Ok(()),
            ([tag], _) => return Err(format!("the snapshot has the unexpected tag {tag}").into()),
        }
    }
}

fn read_value<'a>(input: &mut impl Read, buffer: &'a mut Vec<u8>) -> Fallible<ValueRef<'a>> {
    Ok(match read_array(input)? {
        [NULL] => ValueRef::Null,
        [INTEGER] => ValueRef::Integer(i64::from_le_bytes(read_array(input)?)),
        [REAL] => ValueRef::Real(f64::from_le_bytes(read_array(input)?)),
        [TEXT] => ValueRef::Text(read_bytes(input, buffer)?),
        [BLOB] => ValueRef::Blob(read_bytes(input, buffer)?),
        [tag] => return Err(format!("the snapshot has a value of the unknown type {tag}").into()),
    })
}

fn read_bytes<'a>(input: &mut impl Read, buffer: &'a mut Vec<u8>) -> io::Result<&'a [u8]> {
    let length = u64::from_le_bytes(read_array(input)?);
    buffer.clear();
    if input.take(length).read_to_end(buffer)? as u64 != length {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(buffer)
}

fn read_array<const N: usize>(input: &mut impl Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    input.read_exact(&mut bytes)?;
    Ok(bytes)
}
