//! The state hash: the sum of the hashes of all rows, for any schema.
//!
//! This module defines the hash, and [`Tracker`] keeps it current. Of a virtual table, it covers
//! the shadow tables that hold its rows, and not its index, whose layout may differ between
//! members.

mod blobs;
mod tracker;

use rusqlite::Connection;
use rusqlite::types::ValueRef;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

pub(crate) use self::tracker::Tracker;
use crate::connection::{Fallible, exists, quote, strings};

/// The table with the sum of the hashes of the rejected entries. A database has it from library
/// level 2 on, where the state hash includes that sum and the virtual tables.
pub(crate) const REJECTIONS: &str = "tenure_rejections";

/// A table whose rows are hashed.
struct Table {
    name: String,
    /// The quoted names of the columns that count.
    columns: Vec<String>,
}

impl Table {
    fn all(connection: &Connection) -> Fallible<Vec<Table>> {
        let tables = "SELECT name, type = 'shadow' FROM pragma_table_list WHERE schema = 'main'
            AND substr(name, 1, 7) NOT IN ('sqlite_', 'tenure_')
            AND (type = 'table' OR ? AND type = 'shadow' AND (name GLOB '*_content'
                OR name GLOB '*_docsize' OR name GLOB '*_config' OR name GLOB '*_rowid'))";
        let columns = "SELECT name FROM pragma_table_xinfo(?)
            WHERE hidden = 0 AND NOT (? AND name = 'nodeno')";
        let mut select = connection.prepare(tables)?;
        let rows = select.query_map([has_rejections(connection)?], |row| row.try_into())?;
        let table = |row: rusqlite::Result<(String, bool)>| {
            let (name, is_shadow) = row?;
            let columns = strings(connection, columns, (&name, is_shadow))?;
            Ok(Table { name, columns: columns.iter().map(|column| quote(column)).collect() })
        };
        rows.map(table).collect()
    }

    /// The hash of a row before its first value.
    fn seed(&self) -> u64 {
        xxh3_64(self.name.as_bytes()) >> 1
    }

    /// Reads all rows, and returns the sum of their hashes.
    fn scan(&self, connection: &Connection) -> rusqlite::Result<u64> {
        let sql = format!("SELECT {} FROM main.{}", self.columns.join(", "), quote(&self.name));
        let mut select = connection.prepare(&sql)?;
        let mut rows = select.query([])?;
        let mut sum = 0_u64;
        while let Some(row) = rows.next()? {
            let values = (0..self.columns.len()).map(|column| row.get_ref_unwrap(column));
            sum = sum.wrapping_add(values.fold(self.seed(), add_value));
        }
        Ok(sum)
    }
}

/// Reads all rows, and returns the state hash.
pub(crate) fn scan(connection: &Connection) -> Fallible<u64> {
    let mut sum = rejections(connection)?.unwrap_or(0);
    for table in Table::all(connection)? {
        sum = sum.wrapping_add(table.scan(connection)?);
    }
    Ok(sum)
}

fn has_rejections(connection: &Connection) -> rusqlite::Result<bool> {
    exists(connection, &format!("SELECT 1 FROM sqlite_schema WHERE name = '{REJECTIONS}'"))
}

/// Returns the stored sum of the hashes of the rejected entries, if there is one.
pub(crate) fn rejections(connection: &Connection) -> rusqlite::Result<Option<u64>> {
    let select =
        || connection.query_row(&format!("SELECT * FROM {REJECTIONS}"), [], |it| it.get(0));
    Ok(has_rejections(connection)?.then(select).transpose()?.map(i64::cast_unsigned))
}

/// Adds a row's next value to its hash.
#[expect(clippy::cast_possible_truncation, clippy::cast_precision_loss, clippy::float_cmp)]
fn add_value(hash: u64, value: ValueRef<'_>) -> u64 {
    let of = |kind, bytes: &[u8]| xxh3_64_with_seed(bytes, hash.wrapping_add(kind));
    match value {
        ValueRef::Null => of(0, &[]),
        // SQLite stores a whole REAL as an integer, and a trigger may see either form.
        ValueRef::Real(number) if number as i64 as f64 == number => {
            of(1, &(number as i64).to_le_bytes())
        }
        ValueRef::Integer(number) => of(1, &number.to_le_bytes()),
        ValueRef::Real(number) => of(2, &number.to_le_bytes()),
        ValueRef::Text(bytes) => of(3, bytes),
        ValueRef::Blob(bytes) => of(4, bytes),
    }
}
