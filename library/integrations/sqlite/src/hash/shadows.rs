//! Keeps the hash of the virtual tables current.
//!
//! Their shadow tables must not get triggers. A statement with a trigger has a savepoint, and if
//! FTS sees that rolled back within its own write, it discards terms that it has not stored yet. So
//! the update hook notes the changed rowids, and a second connection reads what those rows were
//! before.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use rusqlite::Connection;

use super::{MAX_NOTED_ROWS, Table};
use crate::connection::{Connector, Fallible, lock, quote};

/// The rowids that may have changed since the last commit, by table; `None` if any may have.
type Changes = Option<BTreeMap<String, BTreeSet<i64>>>;

/// The hash of the shadow tables that one connection sees.
pub(super) struct Shadows {
    connector: Arc<Connector>,
    tables: Vec<Table>,
    changes: Arc<Mutex<Changes>>,
    /// The last result of [`Self::hash`], and that of the last commit.
    sum: u64,
    committed_sum: u64,
}

impl Shadows {
    pub(super) fn new(connector: Arc<Connector>) -> Shadows {
        Shadows { connector, tables: Vec::new(), changes: Arc::default(), sum: 0, committed_sum: 0 }
    }

    /// Returns the function that the update hook must call with each table and rowid.
    pub(super) fn observer(&self) -> impl Fn(&str, i64) + Send + 'static {
        let changes = self.changes.clone();
        move |table, rowid| {
            let mut changes = lock(&changes);
            let Some(rowids) = changes.as_mut().and_then(|it| it.get_mut(table)) else { return };
            rowids.insert(rowid);
            if rowids.len() > MAX_NOTED_ROWS {
                *changes = None;
            }
        }
    }

    /// Follows other tables. Until the next commit, [`Self::hash`] reads all their rows.
    pub(super) fn restart(&mut self, tables: Vec<Table>) {
        self.tables = tables;
        self.forget();
    }

    pub(super) fn forget(&mut self) {
        *lock(&self.changes) = None;
    }

    /// Returns the sum of the rows' hashes in the open transaction of `writer`.
    pub(super) fn hash(&mut self, writer: &Connection) -> Fallible<u64> {
        self.sum = match self.difference(writer)? {
            Some(difference) => self.committed_sum.wrapping_add(difference),
            None => Table::scan_all(&self.tables, writer)?,
        };
        Ok(self.sum)
    }

    /// Makes the state of the last [`Self::hash`] the one that later changes are compared with.
    pub(super) fn on_commit(&mut self) {
        self.committed_sum = self.sum;
        let unchanged = self.tables.iter().map(|table| (table.name.clone(), BTreeSet::new()));
        *lock(&self.changes) = Some(unchanged.collect());
    }

    /// Returns the change of the sum since the last commit, if the noted rows account for it.
    fn difference(&self, writer: &Connection) -> Fallible<Option<u64>> {
        let changes = lock(&self.changes).clone();
        let Some(changes) = changes.filter(|it| !it.is_empty()) else { return Ok(None) };
        let committed = self.connector.clone().snapshot()?;
        let mut difference = 0_u64;
        for table in &self.tables {
            let rowids = &changes[&table.name];
            // The hook misses a `DELETE` of all rows, after which no unchanged row is left.
            if let Some(unchanged) = first_other_rowid(&committed, table, rowids)?
                && table.hash_of_rowid(writer, unchanged)?.is_none()
            {
                return Ok(None);
            }
            for &rowid in rowids {
                let former = table.hash_of_rowid(&committed, rowid)?.unwrap_or(0);
                let current = table.hash_of_rowid(writer, rowid)?.unwrap_or(0);
                difference = difference.wrapping_sub(former).wrapping_add(current);
            }
        }
        Ok(Some(difference))
    }
}

/// Returns the first rowid of a table that is not among `rowids`.
fn first_other_rowid(
    connection: &Connection,
    table: &Table,
    rowids: &BTreeSet<i64>,
) -> rusqlite::Result<Option<i64>> {
    let sql = format!("SELECT _rowid_ FROM main.{}", quote(&table.name));
    let mut select = connection.prepare_cached(&sql)?;
    let mut rows = select.query([])?;
    while let Some(row) = rows.next()? {
        let rowid = row.get(0)?;
        if !rowids.contains(&rowid) {
            return Ok(Some(rowid));
        }
    }
    Ok(None)
}
