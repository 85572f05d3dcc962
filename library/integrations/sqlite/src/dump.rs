//! The snapshots of a database.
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

use std::io::{self, Read, Write};

use rusqlite::Connection;
use rusqlite::types::ValueRef;

use crate::connection::{Fallible, quote, strings};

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
pub(crate) fn dump(connection: &Connection, out: &mut impl Write) -> Fallible<()> {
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

/// Replaces the whole database with a snapshot, in one transaction. Closing the connection then
/// discards its settings, and rolls back after an error.
pub(crate) fn load(connection: Connection, input: &mut impl Read) -> Fallible<()> {
    connection.execute_batch(
        "PRAGMA foreign_keys = OFF;
         PRAGMA ignore_check_constraints = ON;
         PRAGMA secure_delete = FAST;
         PRAGMA writable_schema = ON;
         BEGIN IMMEDIATE",
    )?;
    clear(&connection)?;
    replay(&connection, input)?;
    connection.execute_batch("COMMIT")?;
    Ok(connection.close().map_err(|(_, error)| error)?)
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
                    statement.raw_bind_parameter(position, value)?;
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
