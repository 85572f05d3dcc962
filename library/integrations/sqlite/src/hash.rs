//! The state hash: the sum of the hashes of all rows, for any schema.
//!
//! Temporary triggers keep the sum in a temporary table. So it follows every kind of change, is
//! rolled back with a statement or a savepoint, and is not stored in the database's file.
//!
//! Virtual tables are left out: their storage depends on where transactions end, which differs
//! between members.

use std::cell::Cell;

use rusqlite::Connection;
use rusqlite::functions::{Context, FunctionFlags};
use rusqlite::types::ValueRef;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::connection::{Fallible, execute, quote, strings};

/// The number of columns in one call of a function. SQLite allows 127 arguments.
const COLUMNS_PER_CALL: usize = 100;

/// The hash of the database of one connection.
#[derive(Debug)]
pub(crate) struct Hasher {
    /// The version of the schema that the triggers were made for; `None` while there are none.
    schema_version: Cell<Option<i64>>,
}

impl Hasher {
    pub(crate) fn new(connection: &Connection) -> rusqlite::Result<Hasher> {
        let flags = FunctionFlags::SQLITE_DETERMINISTIC | FunctionFlags::SQLITE_INNOCUOUS;
        connection.create_scalar_function("tenure_hash_values", -1, flags, hash_values)?;
        connection.create_scalar_function("tenure_replace_term", 3, flags, |call| {
            Ok(call.get::<i64>(0)?.wrapping_sub(call.get(1)?).wrapping_add(call.get(2)?))
        })?;
        // Without recursive triggers, the rows that `REPLACE` deletes fire no trigger.
        connection.execute_batch(
            "PRAGMA recursive_triggers = ON;
             CREATE TEMP TABLE tenure_state_hash AS SELECT 0 AS value",
        )?;
        Ok(Hasher { schema_version: Cell::new(None) })
    }

    /// Returns the hash. Reads all rows in the first call, and after a change of the schema.
    pub(crate) fn hash(&self, connection: &Connection) -> Fallible<u64> {
        let number =
            |sql| connection.prepare_cached(sql)?.query_row([], |row| row.get::<_, i64>(0));
        let version = Some(number("PRAGMA main.schema_version")?);
        if self.schema_version.get() != version {
            self.remove_triggers(connection)?;
            track_all_tables(connection)?;
            self.schema_version.set(version);
        }
        Ok(number("SELECT value FROM tenure_state_hash")?.cast_unsigned())
    }

    /// Removes the triggers, which would keep a migration from dropping a column.
    pub(crate) fn remove_triggers(&self, connection: &Connection) -> Fallible<()> {
        self.schema_version.set(None);
        let sql =
            "SELECT name FROM sqlite_temp_schema WHERE type = 'trigger' AND name GLOB 'tenure_*'";
        for name in strings(connection, sql, [])? {
            connection.execute_batch(&format!("DROP TRIGGER temp.{}", quote(&name)))?;
        }
        Ok(())
    }
}

fn track_all_tables(connection: &Connection) -> Fallible<()> {
    let tables = "SELECT name FROM pragma_table_list WHERE schema = 'main' AND type = 'table'
                  AND substr(name, 1, 7) NOT IN ('sqlite_', 'tenure_')";
    let mut sum = 0_i64;
    for table in strings(connection, tables, [])? {
        sum = sum.wrapping_add(track(connection, &table)?);
    }
    Ok(execute(connection, "UPDATE tenure_state_hash SET value = ?", [sum])?)
}

/// Creates the triggers of a table, and returns the sum of its rows' hashes.
fn track(connection: &Connection, table: &str) -> Fallible<i64> {
    let not_generated = "SELECT name FROM pragma_table_xinfo(?) WHERE hidden = 0";
    let columns = strings(connection, not_generated, [table])?;
    let hash_of = |row: &str| {
        let seed = (xxh3_64(table.as_bytes()) >> 1).to_string();
        columns.chunks(COLUMNS_PER_CALL).fold(seed, |inner, names| {
            let values: Vec<_> =
                names.iter().map(|name| format!("{row}.{}", quote(name))).collect();
            format!("tenure_hash_values({inner}, {})", values.join(", "))
        })
    };
    let [old, new] = ["OLD", "NEW"].map(hash_of);
    let target = format!("main.{}", quote(table));
    for (change, old, new) in
        [("INSERT", "0", &*new), ("UPDATE", &old, &new), ("DELETE", &old, "0")]
    {
        connection.execute_batch(&format!(
            "CREATE TEMP TRIGGER {} AFTER {change} ON {target} BEGIN
                 UPDATE tenure_state_hash SET value = tenure_replace_term(value, {old}, {new});
             END",
            quote(&format!("tenure_{change}_{table}"))
        ))?;
    }
    let mut select =
        connection.prepare(&format!("SELECT {} FROM {target} AS it", hash_of("it")))?;
    let mut hashes = select.query_map([], |row| row.get::<_, i64>(0))?;
    Ok(hashes.try_fold(0_i64, |sum, hash| hash.map(|hash| sum.wrapping_add(hash)))?)
}

/// Hashes all arguments but the first, which is the seed.
#[expect(clippy::cast_possible_truncation, clippy::cast_precision_loss, clippy::float_cmp)]
fn hash_values(call: &mut Context<'_>) -> rusqlite::Result<i64> {
    let mut hash = call.get::<i64>(0)?.cast_unsigned();
    for position in 1..call.len() {
        let of = |kind, bytes: &[u8]| xxh3_64_with_seed(bytes, hash.wrapping_add(kind));
        hash = match call.get_raw(position) {
            ValueRef::Null => of(0, &[]),
            // SQLite stores a whole REAL as an integer, and a trigger may see either form.
            ValueRef::Real(number) if number as i64 as f64 == number => {
                of(1, &(number as i64).to_le_bytes())
            }
            ValueRef::Integer(number) => of(1, &number.to_le_bytes()),
            ValueRef::Real(number) => of(2, &number.to_le_bytes()),
            ValueRef::Text(bytes) => of(3, bytes),
            ValueRef::Blob(bytes) => of(4, bytes),
        };
    }
    Ok(hash.cast_signed())
}
