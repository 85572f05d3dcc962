//! The ledger on SQLite. Its journal has every type of value that a snapshot and the hash encode.

use std::path::Path;

use tenure_runtime::{Context, Sessions};
use tenure_sqlite::rusqlite::types::ValueRef;
use tenure_sqlite::rusqlite::{Connection, OptionalExtension};
use tenure_sqlite::{Application, DataError, Error, Sqlite};

use super::{Deposit, FEATURE_LEVEL, Machine, Output, Rejection, SESSIONS};
use crate::Fallible;

pub(crate) type OnSqlite = Sqlite<Ledger>;

pub(crate) struct Ledger;

impl Application for Ledger {
    type Command = Deposit;
    type Output = i64;
    type Rejection = Rejection;
    type Event = ();
    const FEATURE_LEVEL: u8 = FEATURE_LEVEL;
    const SESSIONS: Sessions<Output> = SESSIONS;
    const SCHEMA: &str = "
        CREATE TABLE balance (account TEXT PRIMARY KEY, amount INTEGER) WITHOUT ROWID;
        CREATE TABLE journal (id INTEGER PRIMARY KEY AUTOINCREMENT, entry, account, half, note);
        CREATE INDEX journal_by_account ON journal (account);
        CREATE VIEW total AS SELECT sum(amount) FROM balance";

    fn apply(
        db: &Connection,
        context: &mut Context,
        deposit: &Deposit,
    ) -> Result<i64, Error<Rejection>> {
        let Deposit { account, amount } = deposit;
        let select = "SELECT amount FROM balance WHERE account = ?";
        let old = db.query_row(select, [account], |row| row.get(0)).optional()?;
        let balance = deposit.added_to(old.unwrap_or(0)).map_err(Error::Rejected)?;
        db.execute("REPLACE INTO balance VALUES (?, ?)", (account, balance))?;
        let note = (amount % 2 == 0).then(|| amount.to_le_bytes());
        let row = (context.index.0.cast_signed(), account, amount, note);
        db.execute("INSERT INTO journal VALUES (NULL, ?, ?, ? / 2.0, ?)", row)?;
        Ok(balance)
    }
}

impl From<DataError> for Rejection {
    fn from(_: DataError) -> Rejection {
        Rejection::Database
    }
}

impl Machine for OnSqlite {
    const DIRECTORY: &str = "sqlite";

    fn open_in(directory: &Path) -> Fallible<OnSqlite> {
        Ok(Sqlite::open(directory.join("ledger.sqlite"))?)
    }

    fn rows(&self) -> Fallible<Vec<String>> {
        let db = self.snapshot()?;
        let schema = "(SELECT name, sql FROM sqlite_schema WHERE name NOT GLOB 'tenure_*')";
        let mut lines = Vec::new();
        for table in [schema, "balance", "journal", "sqlite_sequence", "total"] {
            let mut select = db.prepare(&format!("SELECT * FROM {table} ORDER BY 1"))?;
            let columns = 0..select.column_count();
            let mut rows = select.query([])?;
            while let Some(row) = rows.next()? {
                let values = columns.clone().map(|column| text(row.get_ref_unwrap(column)));
                lines.push(values.collect::<Vec<_>>().join(" "));
            }
        }
        Ok(lines)
    }
}

/// Formats a value in a way that shows its type, and does not depend on the version of rusqlite.
fn text(value: ValueRef<'_>) -> String {
    match value {
        ValueRef::Null => "NULL".to_owned(),
        ValueRef::Integer(number) => number.to_string(),
        ValueRef::Real(number) => format!("{number:?}"),
        ValueRef::Text(bytes) => format!("'{}'", bytes.escape_ascii()),
        ValueRef::Blob(bytes) => format!("{bytes:?}"),
    }
}
