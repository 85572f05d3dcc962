//! The tables in a write transaction. Every change passes through here, which updates the state
//! hash, and records how to undo the change.

use std::borrow::Borrow;
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::fmt;
use std::ops::Deref;

use redb::{
    AccessGuard, Key, ReadTransaction, ReadableTable, StorageError, TableDefinition, TableError,
    TableHandle, Value, WriteTransaction,
};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// A [`TableDefinition`] with any types of keys and values.
pub trait AnyTable: erased::Erased {}

impl<K: Key + 'static, V: Value + 'static> AnyTable for TableDefinition<'static, K, V> {}

/// The encoded key of a row, and its encoded value or `None` for no row.
pub(crate) type Row = (Vec<u8>, Option<Vec<u8>>);
type TableRow = (&'static dyn AnyTable, Row);
type Visit<'a> = dyn FnMut(&[u8], &[u8]) -> std::io::Result<()> + 'a;
type Rows<'a> = dyn Iterator<Item = std::io::Result<Row>> + 'a;

pub(crate) mod erased {
    use super::{ReadTransaction, Rows, Visit, WriteTransaction};

    /// The operations on a table's encoded rows.
    pub trait Erased {
        fn table_name(&self) -> &str;
        fn scan(
            &self,
            transaction: &ReadTransaction,
            visit: &mut Visit<'_>,
        ) -> Result<(), redb::Error>;
        /// Creates the table if it is missing, and inserts or removes the rows.
        fn store(
            &self,
            transaction: &WriteTransaction,
            rows: &mut Rows<'_>,
        ) -> Result<(), redb::Error>;
        fn delete(&self, transaction: &WriteTransaction) -> Result<(), redb::Error>;
    }
}

impl<K: Key + 'static, V: Value + 'static> erased::Erased for TableDefinition<'static, K, V> {
    fn table_name(&self) -> &str {
        self.name()
    }

    fn scan(
        &self,
        transaction: &ReadTransaction,
        visit: &mut Visit<'_>,
    ) -> Result<(), redb::Error> {
        let table = match transaction.open_table(*self) {
            Err(TableError::TableDoesNotExist(_)) => return Ok(()),
            opened => opened?,
        };
        for row in table.iter()? {
            let (key, value) = row?;
            visit(K::as_bytes(&key.value()).as_ref(), V::as_bytes(&value.value()).as_ref())?;
        }
        Ok(())
    }

    fn store(
        &self,
        transaction: &WriteTransaction,
        rows: &mut Rows<'_>,
    ) -> Result<(), redb::Error> {
        let mut table = transaction.open_table(*self)?;
        for row in rows {
            match row? {
                (key, Some(value)) => table.insert(K::from_bytes(&key), V::from_bytes(&value))?,
                (key, None) => table.remove(K::from_bytes(&key))?,
            };
        }
        Ok(())
    }

    fn delete(&self, transaction: &WriteTransaction) -> Result<(), redb::Error> {
        Ok(transaction.delete_table(*self).map(drop)?)
    }
}

/// Returns a row's term of the state hash, which is the sum of those of all rows.
pub(crate) fn hash_row(table: &str, key: &[u8], value: &[u8]) -> u64 {
    xxh3_64_with_seed(value, xxh3_64_with_seed(key, xxh3_64(table.as_bytes())))
}

/// The tables of a database, while one command changes them.
pub struct Tables<'a> {
    transaction: &'a WriteTransaction,
    definitions: &'static [&'static dyn AnyTable],
    hash: Cell<u64>,
    /// The former content of each changed row, oldest first; `None` in a migration, which is undone
    /// only with its transaction.
    undo: Option<RefCell<Vec<TableRow>>>,
    /// The names of the tables that a migration has opened.
    opened: RefCell<BTreeSet<&'static str>>,
}

impl<'a> Tables<'a> {
    pub(crate) fn new(
        transaction: &'a WriteTransaction,
        definitions: &'static [&'static dyn AnyTable],
        hash: u64,
        can_undo: bool,
    ) -> Tables<'a> {
        Tables {
            transaction,
            definitions,
            hash: Cell::new(hash),
            undo: can_undo.then(RefCell::default),
            opened: RefCell::default(),
        }
    }

    /// Opens a table.
    ///
    /// # Errors
    ///
    /// Fails if the table is open already, or is not in
    /// [`Application::TABLES`](crate::Application::TABLES).
    pub fn open<K: Key + 'static, V: Value + 'static>(
        &self,
        definition: TableDefinition<'_, K, V>,
    ) -> Result<Table<'_, K, V>, TableError> {
        let name = definition.name();
        let Some(&listed) = self.definitions.iter().find(|it| it.table_name() == name) else {
            return Err(TableError::TableDoesNotExist(format!("{name} (add it to TABLES)")));
        };
        if self.undo.is_none() {
            self.opened.borrow_mut().insert(listed.table_name());
        }
        Ok(Table {
            inner: self.transaction.open_table(definition)?,
            definition: listed,
            tables: self,
        })
    }

    pub(crate) fn hash(&self) -> u64 {
        self.hash.get()
    }

    pub(crate) fn opened(&self) -> BTreeSet<&'static str> {
        self.opened.borrow().clone()
    }

    /// Undoes all changes.
    pub(crate) fn roll_back(self) -> Result<(), redb::Error> {
        let mut changes = self.undo.unwrap_or_default().into_inner().into_iter().rev();
        changes.try_for_each(|(table, row)| {
            table.store(self.transaction, &mut std::iter::once(Ok(row)))
        })
    }

    fn record(
        &self,
        table: &'static dyn AnyTable,
        key: Vec<u8>,
        old: Option<Vec<u8>>,
        new: Option<&[u8]>,
    ) {
        let term =
            |value: Option<&[u8]>| value.map_or(0, |it| hash_row(table.table_name(), &key, it));
        self.hash.set(self.hash.get().wrapping_sub(term(old.as_deref())).wrapping_add(term(new)));
        if let Some(undo) = &self.undo {
            undo.borrow_mut().push((table, (key, old)));
        }
    }
}

impl fmt::Debug for Tables<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.definitions.iter().map(|it| it.table_name())).finish()
    }
}

/// An open table. It dereferences to redb's table for the methods of [`ReadableTable`].
pub struct Table<'a, K: Key + 'static, V: Value + 'static> {
    inner: redb::Table<'a, K, V>,
    definition: &'static dyn AnyTable,
    tables: &'a Tables<'a>,
}

impl<K: Key + 'static, V: Value + 'static> Table<'_, K, V> {
    /// Inserts or replaces a row, and returns its old value.
    pub fn insert<'k, 'v>(
        &mut self,
        key: impl Borrow<K::SelfType<'k>>,
        value: impl Borrow<V::SelfType<'v>>,
    ) -> Result<Option<AccessGuard<'_, V>>, StorageError> {
        let key = K::as_bytes(key.borrow()).as_ref().to_vec();
        let old = self.inner.insert(K::from_bytes(&key), value.borrow())?;
        let new = V::as_bytes(value.borrow());
        self.tables.record(self.definition, key, old.as_ref().map(encode), Some(new.as_ref()));
        Ok(old)
    }

    /// Removes a row, and returns its value.
    pub fn remove<'k>(
        &mut self,
        key: impl Borrow<K::SelfType<'k>>,
    ) -> Result<Option<AccessGuard<'_, V>>, StorageError> {
        let key = K::as_bytes(key.borrow()).as_ref().to_vec();
        let old = self.inner.remove(K::from_bytes(&key))?;
        self.tables.record(self.definition, key, old.as_ref().map(encode), None);
        Ok(old)
    }
}

fn encode<V: Value + 'static>(value: &AccessGuard<'_, V>) -> Vec<u8> {
    V::as_bytes(&value.value()).as_ref().to_vec()
}

impl<'a, K: Key + 'static, V: Value + 'static> Deref for Table<'a, K, V> {
    type Target = redb::Table<'a, K, V>;

    fn deref(&self) -> &Self::Target {
        &self.inner
    }
}

impl<K: Key + 'static, V: Value + 'static> fmt::Debug for Table<'_, K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Table").field(&self.definition.table_name()).finish()
    }
}
