//! Keeps the hash of the rows current, without reading them all.
//!
//! Temporary triggers note the key of each row that is about to change, with the hash that the row
//! had when it was first noted. The sum is then brought up to date by reading these rows again. So
//! it does not matter what happens to a row in between: other triggers, conflicts or rollbacks.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::sync::{Arc, Mutex};

use rusqlite::functions::{Context, FunctionFlags};
use rusqlite::types::ValueRef;
use rusqlite::{Connection, Statement, params_from_iter};

use super::shadows::Shadows;
use super::{MAX_NOTED_ROWS, Table, add_value, blobs};
use crate::connection::{Connector, Fallible, lock, quote, strings};

/// The number of columns in one call of a function. SQLite allows 127 arguments.
const COLUMNS_PER_CALL: usize = 100;
/// SQLite's limit on the columns of a query.
const MAX_RESULT_COLUMNS: usize = 2000;

/// The hash of the rows that one connection sees.
pub(crate) struct Tracker {
    tables: Vec<Tracked>,
    noted: Arc<Mutex<Noted>>,
    /// The sum of the hashes of the rows of `tables` before the noted changes, and at the last
    /// commit.
    sum: u64,
    committed_sum: u64,
    shadows: Shadows,
}

struct Tracked {
    table: Table,
    /// The number of columns of the key.
    key_length: usize,
    /// The query for the key and the hashed columns of the row with a given key.
    select: String,
}

/// The rows that may have changed.
#[derive(Default)]
struct Noted {
    /// The former hash, or 0 if there was no row, by the number of the table and the key.
    rows: BTreeMap<(usize, Vec<KeyPart>), u64>,
    /// Whether any row may have changed.
    is_unknown: bool,
}

/// A value in a key. Equal numbers are equal here, whatever their type.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum KeyPart {
    Null,
    Integer(i64),
    Real { bits: u64 },
    Text(Vec<u8>),
    Blob(Vec<u8>),
}

/// A column of a table's key, with the collation of the index that finds a row by it.
struct KeyColumn {
    name: String,
    collation: String,
}

impl Tracker {
    /// Creates a tracker that knows no table yet: see [`Self::restart`].
    pub(crate) fn new(
        connection: &mut Connection,
        connector: Arc<Connector>,
    ) -> rusqlite::Result<Tracker> {
        let noted = Arc::<Mutex<Noted>>::default();
        let flags = FunctionFlags::SQLITE_INNOCUOUS;
        connection.create_scalar_function("tenure_hash_values", -1, flags, |call| {
            let values = (1..call.len()).map(|position| call.get_raw(position));
            Ok(values.fold(call.get::<i64>(0)?.cast_unsigned(), add_value).cast_signed())
        })?;
        let shared = noted.clone();
        let note = move |call: &mut Context<'_>| lock(&shared).note(call).map(|()| 0);
        connection.create_scalar_function("tenure_note", -1, flags, note)?;
        let shared = noted.clone();
        blobs::watch(connection, move || lock(&shared).forget())?;
        // Without recursive triggers, the rows that `REPLACE` deletes fire no trigger.
        connection.execute_batch("PRAGMA recursive_triggers = ON")?;
        Ok(Tracker {
            tables: Vec::new(),
            noted,
            sum: 0,
            committed_sum: 0,
            shadows: Shadows::new(connector),
        })
    }

    /// Returns the function that the update hook must call with each table and rowid.
    pub(crate) fn observer(&self) -> impl Fn(&str, i64) + Send + 'static {
        self.shadows.observer()
    }

    /// Follows the current schema. The next call of [`Self::hash`] reads all rows.
    pub(crate) fn restart(&mut self, connection: &Connection) -> Fallible<()> {
        self.stop(connection)?;
        let (shadows, tables) = Table::all(connection)?.into_iter().partition(|it| it.is_shadow);
        self.shadows.restart(shadows);
        for table in tables {
            self.tables.push(track(connection, table, self.tables.len())?);
        }
        Ok(())
    }

    /// Removes the triggers, which would keep a migration from dropping a column.
    pub(crate) fn stop(&mut self, connection: &Connection) -> Fallible<()> {
        let sql =
            "SELECT name FROM sqlite_temp_schema WHERE type = 'trigger' AND name GLOB 'tenure_*'";
        for name in strings(connection, sql, [])? {
            connection.execute_batch(&format!("DROP TRIGGER temp.{}", quote(&name)))?;
        }
        self.tables.clear();
        lock(&self.noted).forget();
        Ok(())
    }

    /// Returns the sum of the rows' hashes. No savepoint may be open.
    pub(crate) fn hash(&mut self, connection: &Connection) -> Fallible<u64> {
        let Noted { rows, is_unknown } = std::mem::take(&mut *lock(&self.noted));
        if is_unknown {
            self.sum = Table::scan_all(self.tables.iter().map(|it| &it.table), connection)?;
            self.shadows.forget();
        }
        let rows: Vec<_> = rows.into_iter().collect();
        for rows in rows.chunk_by(|((one, _), _), ((other, _), _)| one == other) {
            let ((number, _), _) = rows[0];
            let tracked = &self.tables[number];
            let mut select = connection.prepare_cached(&tracked.select)?;
            for ((_, key), former) in rows {
                let current = tracked.hash_of(&mut select, key)?;
                self.sum = self.sum.wrapping_sub(*former).wrapping_add(current);
            }
        }
        Ok(self.sum.wrapping_add(self.shadows.hash(connection)?))
    }

    /// Takes note that the state of the last [`Self::hash`] is committed.
    pub(crate) fn on_commit(&mut self) {
        self.committed_sum = self.sum;
        self.shadows.on_commit();
    }

    /// Returns to the last commit, after a rollback. If that has changed the schema, restart too.
    pub(crate) fn on_rollback(&mut self) {
        *lock(&self.noted) = Noted::default();
        self.sum = self.committed_sum;
    }
}

impl Noted {
    /// Takes the arguments of `tenure_note`: the number of a table, a row's hash, and its key.
    fn note(&mut self, call: &Context<'_>) -> rusqlite::Result<()> {
        let key: Vec<_> = (2..call.len()).map(|position| call.get_raw(position).into()).collect();
        if key.is_empty() || self.rows.len() >= MAX_NOTED_ROWS {
            self.forget();
        }
        if !self.is_unknown {
            let number = call.get::<u32>(0)? as usize;
            self.rows.entry((number, key)).or_insert(call.get::<i64>(1)?.cast_unsigned());
        }
        Ok(())
    }

    fn forget(&mut self) {
        *self = Noted { rows: BTreeMap::new(), is_unknown: true };
    }
}

impl Tracked {
    /// Returns the hash of the row with exactly this key, or 0. A collation may find another row.
    fn hash_of(&self, select: &mut Statement<'_>, key: &[KeyPart]) -> rusqlite::Result<u64> {
        let mut rows = select.query(params_from_iter(key.iter().map(KeyPart::as_value)))?;
        let Some(row) = rows.next()? else { return Ok(0) };
        let columns = 0..self.key_length + self.table.columns.len();
        let mut values = columns.map(|column| row.get_ref_unwrap(column));
        let is_same =
            key.iter().all(|part| values.next().map(KeyPart::from).as_ref() == Some(part));
        Ok(if is_same { values.fold(self.table.seed(), add_value) } else { 0 })
    }
}

impl From<ValueRef<'_>> for KeyPart {
    #[expect(clippy::cast_possible_truncation, clippy::cast_precision_loss)]
    fn from(value: ValueRef<'_>) -> KeyPart {
        let integers = i64::MIN as f64..i64::MAX as f64;
        match value {
            ValueRef::Null => KeyPart::Null,
            ValueRef::Integer(number) => KeyPart::Integer(number),
            ValueRef::Real(number) if number.fract() == 0.0 && integers.contains(&number) => {
                KeyPart::Integer(number as i64)
            }
            ValueRef::Real(number) => KeyPart::Real { bits: number.to_bits() },
            ValueRef::Text(bytes) => KeyPart::Text(bytes.to_vec()),
            ValueRef::Blob(bytes) => KeyPart::Blob(bytes.to_vec()),
        }
    }
}

impl KeyPart {
    fn as_value(&self) -> ValueRef<'_> {
        match self {
            KeyPart::Null => ValueRef::Null,
            KeyPart::Integer(number) => ValueRef::Integer(*number),
            KeyPart::Real { bits } => ValueRef::Real(f64::from_bits(*bits)),
            KeyPart::Text(bytes) => ValueRef::Text(bytes),
            KeyPart::Blob(bytes) => ValueRef::Blob(bytes),
        }
    }
}

/// Creates the triggers of a table. Without a usable key, each change has all rows read again.
fn track(connection: &Connection, table: Table, number: usize) -> Fallible<Tracked> {
    let (mut key, has_rowid) = key_of(connection, &table.name)?;
    if key.len() > COLUMNS_PER_CALL || key.len() + table.columns.len() > MAX_RESULT_COLUMNS {
        key.clear();
    }
    let target = format!("main.{}", quote(&table.name));
    let each = |term: &dyn Fn(&KeyColumn) -> String, separator: &str| {
        key.iter().map(term).collect::<Vec<_>>().join(separator)
    };
    let note = |hash: &str, row: &str| {
        let key = each(&|it| format!(", {row}.{}", it.name), "");
        format!("SELECT tenure_note({number}, {hash}{key})")
    };
    let note_old = note(&hash_expression(&table, "OLD"), "OLD");
    let note_new = note("0", "NEW");
    let mut before_update = note_old.clone();
    if !key.is_empty() {
        // The actions of foreign keys may change the row at its new key before any `AFTER` trigger.
        let moves = each(&|it| format!("NEW.{0} IS NOT OLD.{0}", it.name), " OR ");
        let is_new = each(&|it| format!("it.{0} = NEW.{0} {1}", it.name, it.collation), " AND ");
        let taken = format!("SELECT 1 FROM {target} AS it WHERE {is_new}");
        write!(before_update, "; {note_new} WHERE ({moves}) AND NOT EXISTS ({taken})")?;
    }
    // SQLite fires temporary triggers before the others, so no inserted row has changed again yet.
    let mut triggers = vec![
        ("AFTER INSERT", &note_new),
        ("BEFORE UPDATE", &before_update),
        ("BEFORE DELETE", &note_old),
    ];
    if !has_rowid {
        // A default or another trigger may still change the new key.
        triggers.push(("AFTER UPDATE", &note_new));
    }
    for (event, body) in triggers {
        let name = quote(&format!("tenure_{number} {event}"));
        let sql = format!("CREATE TEMP TRIGGER {name} {event} ON {target} BEGIN {body}; END");
        connection.execute_batch(&sql)?;
    }
    let columns = each(&|it| format!("{}, ", it.name), "") + &table.columns.join(", ");
    let is_given = each(&|it| format!("{} = ? {}", it.name, it.collation), " AND ");
    let select = format!("SELECT {columns} FROM {target} WHERE {is_given}");
    Ok(Tracked { table, key_length: key.len(), select })
}

/// Returns the key that finds a row of a table, and whether that is the rowid. The key is empty if
/// columns have taken all three names of the rowid.
fn key_of(connection: &Connection, table: &str) -> Fallible<(Vec<KeyColumn>, bool)> {
    let has_rowid = "SELECT NOT wr FROM pragma_table_list(?) WHERE schema = 'main'";
    let has_rowid = connection.query_row(has_rowid, [table], |row| row.get(0))?;
    let columns = if has_rowid {
        "SELECT column1, 'BINARY' FROM (VALUES ('rowid'), ('oid'), ('_rowid_'))
         WHERE column1 NOT IN (SELECT lower(name) FROM pragma_table_xinfo(?, 'main')) LIMIT 1"
    } else {
        "SELECT name, coll FROM pragma_index_xinfo(?, 'main') WHERE key"
    };
    let mut select = connection.prepare(columns)?;
    let key = select.query_map([table], |row| {
        let (name, collation): (String, String) = row.try_into()?;
        Ok(KeyColumn { name: quote(&name), collation: format!("COLLATE {}", quote(&collation)) })
    })?;
    Ok((key.collect::<Result<_, _>>()?, has_rowid))
}

/// Returns the SQL for the hash of `row`.
fn hash_expression(table: &Table, row: &str) -> String {
    table.columns.chunks(COLUMNS_PER_CALL).fold(table.seed().to_string(), |inner, names| {
        let values: Vec<_> = names.iter().map(|name| format!("{row}.{name}")).collect();
        format!("tenure_hash_values({inner}, {})", values.join(", "))
    })
}
