//! Gives each command the connection that it would have in a transaction of its own, on any member.
//! These rules apply from library level 2.

use std::collections::BTreeSet;

use rusqlite::config::DbConfig;
use rusqlite::{Connection, StatementStatus};
use tenure_runtime::Context;

use super::functions::Functions;
use super::guard::{Guard, Observed};
use crate::connection::{Fallible, execute, exists, quote, strings};
use crate::error::DataError;

const TEMPORARY_OBJECTS: &str =
    "SELECT 'DROP ' || type || ' IF EXISTS temp.' || format('\"%w\"', name)
    FROM sqlite_temp_schema WHERE name NOT GLOB 'tenure_*' AND name NOT GLOB 'sqlite_*'";
/// The tables that no snapshot could copy, because a query returns at most 2,000 columns.
const TOO_WIDE_TABLES: &str =
    "SELECT 1 FROM pragma_table_list WHERE type = 'table' AND NOT wr AND ncol >= 2000";

/// The state of these rules on one connection.
pub(super) struct Strict {
    functions: Functions,
    /// The statements that would drop the temporary objects from `Application::configure`.
    configured: Vec<String>,
    has_deferred_keys: bool,
    /// Whether any table had the largest rowid when the schema was read.
    has_full_tables: bool,
    /// Whether there are counters of `AUTOINCREMENT`, and none of them is used up.
    watches_sequences: bool,
    /// The functions that indexes and generated columns call.
    stored_functions: BTreeSet<String>,
}

impl Strict {
    /// Prepares a new connection for [`Self::install`]. No transaction may undo this.
    pub(super) fn create_tables(connection: &Connection) -> rusqlite::Result<()> {
        connection.execute_batch(
            "CREATE TEMP TABLE tenure_reset (unused);
             CREATE TEMP TABLE tenure_probe (
                 id INTEGER PRIMARY KEY,
                 parent REFERENCES tenure_probe DEFERRABLE INITIALLY DEFERRED
             );
             INSERT INTO tenure_probe (id) VALUES (1), (2)",
        )
    }

    /// Puts the rules in force for good. Call [`Self::read_schema`] next.
    pub(super) fn install(connection: &Connection) -> Fallible<Strict> {
        // A write to a shadow table could corrupt its virtual table, which stops a member.
        connection.set_db_config(DbConfig::SQLITE_DBCONFIG_DEFENSIVE, true)?;
        Ok(Strict {
            functions: Functions::install(connection)?,
            configured: strings(connection, TEMPORARY_OBJECTS, [])?,
            has_deferred_keys: false,
            has_full_tables: false,
            watches_sequences: false,
            stored_functions: BTreeSet::new(),
        })
    }

    /// Reads what the rules need to know about the schema.
    pub(super) fn read_schema(&mut self, connection: &Connection, guard: &Guard) -> Fallible<()> {
        let deferred = "SELECT 1 FROM sqlite_schema WHERE instr(upper(sql), 'DEFERRED')";
        self.has_deferred_keys = exists(connection, deferred)?;
        self.stored_functions = stored_functions(connection)?;
        let parents = "SELECT lower(key.\"table\") FROM sqlite_schema AS it,
            pragma_foreign_key_list(it.name) AS key WHERE it.type = 'table' AND it.rootpage > 0";
        let parents = strings(connection, parents, [])?.into_iter().collect();
        guard.state().parent_tables = parents;
        let tables = "SELECT name FROM pragma_table_list
            WHERE schema = 'main' AND type IN ('table', 'shadow') AND NOT wr";
        let sequences = "SELECT 1 FROM sqlite_schema WHERE name = 'sqlite_sequence'";
        self.watches_sequences = exists(connection, sequences)? && !has_full_sequence(connection)?;
        find_full_tables(connection, guard, strings(connection, tables, [])?)?;
        self.has_full_tables = !guard.state().full_tables.is_empty();
        Ok(())
    }

    /// Prepares for the entry of `context`. A virtual table may write when a savepoint begins, so
    /// this must come after that.
    pub(super) fn begin<E>(&self, connection: &Connection, context: &Context<E>) -> Fallible<()> {
        self.functions.begin(context);
        if connection.last_insert_rowid() != 0 {
            execute(connection, "REPLACE INTO temp.tenure_reset (rowid) VALUES (0)", [])?;
        }
        Ok(())
    }

    /// Returns the reason to reject an entry that the application has completed without an error.
    pub(super) fn check(
        &self,
        connection: &Connection,
        observed: &Observed,
    ) -> Fallible<Option<DataError>> {
        let may_defer = self.has_deferred_keys || observed.sets_pragma || observed.changes_schema;
        if may_defer && violates_deferred_keys(connection)? {
            return Ok(Some(DataError::ForeignKey));
        }
        if self.watches_sequences && has_full_sequence(connection)? {
            return Ok(Some(DataError::OutOfRange));
        }
        if observed.changes_schema && exists(connection, TOO_WIDE_TABLES)? {
            return Ok(Some(DataError::invalid("a table with a rowid has at most 1,999 columns")));
        }
        // SQLite refuses the current time in an index or a generated column, where it would go
        // stale. A replaced function cannot tell who calls it.
        let reader = if observed.changes_schema {
            self.functions.clock_reader(&stored_functions(connection)?)
        } else {
            self.functions.clock_reader(&self.stored_functions)
        };
        Ok(reader.map(|name| {
            DataError::invalid(&format!(
                "{name}() is in an index or a generated column, so pass it CURRENT_TIMESTAMP \
                 instead of 'now'"
            ))
        }))
    }

    /// Removes what an entry has left on the connection, after its savepoint has ended.
    pub(super) fn end(
        &self,
        connection: &Connection,
        guard: &Guard,
        observed: &Observed,
    ) -> Fallible<()> {
        if observed.sets_pragma {
            connection.execute_batch(
                "PRAGMA defer_foreign_keys = OFF; PRAGMA legacy_alter_table = OFF",
            )?;
        }
        if observed.changes_schema {
            for drop in strings(connection, TEMPORARY_OBJECTS, [])? {
                if !self.configured.contains(&drop) {
                    connection.execute_batch(&drop)?;
                }
            }
        }
        if observed.changes_statistics {
            // The planner must have the statistics that a restart would load. Virtual tables write
            // their buffers at the savepoint, before they are connected again.
            connection.execute_batch(
                "SAVEPOINT tenure_flush; RELEASE tenure_flush; PRAGMA writable_schema = RESET",
            )?;
        }
        if observed.changes_schema || !self.has_full_tables {
            return Ok(());
        }
        // No command can give a table the largest rowid, but one may have deleted that row.
        let full_tables = std::mem::take(&mut guard.state().full_tables);
        find_full_tables(connection, guard, full_tables)
    }
}

/// Whether a commit would fail for a deferred foreign key.
///
/// SQLite counts the violations, and rusqlite does not expose the counter. But SQLite looks for the
/// children of a new parent row only while that counter is not 0.
fn violates_deferred_keys(connection: &Connection) -> rusqlite::Result<bool> {
    let mut insert = connection.prepare_cached("INSERT INTO temp.tenure_probe (id) VALUES (3)")?;
    insert.execute([])?;
    let has_looked = insert.reset_status(StatementStatus::FullscanStep) > 0;
    execute(connection, "DELETE FROM temp.tenure_probe WHERE id = 3", [])?;
    Ok(has_looked)
}

/// Whether `AUTOINCREMENT` is used up, which SQLite would report like a full disk.
fn has_full_sequence(connection: &Connection) -> rusqlite::Result<bool> {
    exists(connection, "SELECT 1 FROM main.sqlite_sequence WHERE seq >= 9223372036854775807")
}

/// Tells the guard which of `tables` have the largest rowid, after which SQLite chooses at random.
fn find_full_tables(
    connection: &Connection,
    guard: &Guard,
    tables: impl IntoIterator<Item = String>,
) -> Fallible<()> {
    let mut full_tables = BTreeSet::new();
    for table in tables {
        let sql = format!("SELECT 1 FROM main.{} WHERE _rowid_ = ?", quote(&table));
        if connection.prepare(&sql)?.exists([i64::MAX])? {
            full_tables.insert(table);
        }
    }
    guard.state().full_tables = full_tables;
    Ok(())
}

/// Returns the names of the functions that indexes and generated columns call. SQLite's programs
/// have an instruction of their own for such calls.
fn stored_functions(connection: &Connection) -> Fallible<BTreeSet<String>> {
    let tables = "SELECT name FROM sqlite_schema AS it WHERE type = 'table' AND rootpage > 0 AND (
        EXISTS (SELECT 1 FROM pragma_table_xinfo(it.name) WHERE hidden)
        OR EXISTS (SELECT 1 FROM pragma_index_list(it.name) AS list,
            pragma_index_xinfo(list.name) AS part WHERE list.partial OR part.cid = -2))";
    let mut names = BTreeSet::new();
    for table in strings(connection, tables, [])? {
        // A CHECK constraint stores nothing, and so may read the clock.
        connection.execute_batch("PRAGMA ignore_check_constraints = ON")?;
        let insert = format!("EXPLAIN INSERT INTO main.{} DEFAULT VALUES", quote(&table));
        let listed = connection.prepare(&insert).and_then(|mut explain| {
            let mut instructions = explain.query([])?;
            while let Some(instruction) = instructions.next()? {
                if instruction.get_ref("opcode")? == "PureFunc".into() {
                    let call: String = instruction.get("p4")?;
                    names.extend(call.split('(').next().map(str::to_owned));
                }
            }
            Ok(())
        });
        connection.execute_batch("PRAGMA ignore_check_constraints = OFF")?;
        // No command can insert into a table with a broken trigger or foreign key either.
        listed.or_else(|error| DataError::of(&error).map(drop).ok_or(error))?;
    }
    Ok(names)
}
