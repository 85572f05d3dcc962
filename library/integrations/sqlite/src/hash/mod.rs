//! The state hash: the sum of the hashes of all rows, for any schema.
//!
//! This module defines the hash, and [`Tracker`] keeps it current. Of a virtual table, it covers
//! the shadow tables that hold its rows, and not its index, whose layout may differ between
//! members.

mod blobs;
mod shadows;
mod tracker;

use rusqlite::types::ValueRef;
use rusqlite::{Connection, OptionalExtension, Row};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

pub(crate) use self::tracker::Tracker;
use crate::connection::{Fallible, exists, quote, strings};

/// The table with the sum of the hashes of the rejected entries. A database has it from library
/// level 2 on, where the state hash includes that sum and the virtual tables.
pub(crate) const REJECTIONS: &str = "tenure_rejections";

/// The number of noted rows, of up to 100 bytes each, beyond which all rows are read instead.
const MAX_NOTED_ROWS: usize = 1 << 20;

/// A table whose rows are hashed.
struct Table {
    name: String,
    /// The quoted names of the columns that count.
    columns: Vec<String>,
    /// Whether the table belongs to a virtual one.
    is_shadow: bool,
}

impl Table {
    fn all(connection: &Connection) -> Fallible<Vec<Table>> {
        let tables = "SELECT name, type = 'shadow' FROM pragma_table_list WHERE schema = 'main'
            AND substr(name, 1, 7) NOT IN ('sqlite_', 'tenure_')
            AND (type = 'table' OR ? AND type = 'shadow' AND NOT wr
                AND (name GLOB '*_content' OR name GLOB '*_docsize' OR name GLOB '*_rowid'))";
        let columns = "SELECT name FROM pragma_table_xinfo(?)
            WHERE hidden = 0 AND NOT (? AND name = 'nodeno')";
        let mut select = connection.prepare(tables)?;
        let rows = select.query_map([has_rejections(connection)?], |row| row.try_into())?;
        let table = |row: rusqlite::Result<(String, bool)>| {
            let (name, is_shadow) = row?;
            let columns = strings(connection, columns, (&name, is_shadow))?;
            let columns = columns.iter().map(|column| quote(column)).collect();
            Ok(Table { name, columns, is_shadow })
        };
        rows.map(table).collect()
    }

    /// The hash of a row before its first value.
    fn seed(&self) -> u64 {
        xxh3_64(self.name.as_bytes()) >> 1
    }

    /// The query for the columns that count.
    fn select(&self) -> String {
        format!("SELECT {} FROM main.{}", self.columns.join(", "), quote(&self.name))
    }

    /// Returns the hash of a row from [`Self::select`].
    fn hash_of(&self, row: &Row<'_>) -> u64 {
        let values = (0..self.columns.len()).map(|column| row.get_ref_unwrap(column));
        values.fold(self.seed(), add_value)
    }

    fn hash_of_rowid(&self, connection: &Connection, rowid: i64) -> rusqlite::Result<Option<u64>> {
        let mut select = connection.prepare_cached(&(self.select() + " WHERE _rowid_ = ?"))?;
        select.query_row([rowid], |row| Ok(self.hash_of(row))).optional()
    }

    /// Reads all rows of `tables`, and returns the sum of their hashes.
    fn scan_all<'a>(
        tables: impl IntoIterator<Item = &'a Table>,
        connection: &Connection,
    ) -> rusqlite::Result<u64> {
        let mut sum = 0_u64;
        for table in tables {
            let mut select = connection.prepare(&table.select())?;
            let mut rows = select.query([])?;
            while let Some(row) = rows.next()? {
                sum = sum.wrapping_add(table.hash_of(row));
            }
        }
        Ok(sum)
    }
}

/// Reads all rows, and returns the state hash.
pub(crate) fn scan(connection: &Connection) -> Fallible<u64> {
    let rows = Table::scan_all(&Table::all(connection)?, connection)?;
    Ok(rows.wrapping_add(rejections(connection)?.unwrap_or(0)))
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
