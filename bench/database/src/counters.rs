//! The state machine: a table of counters.

use std::io;

use tenure_runtime::{Context, Sessions};
use tenure_sqlite::rusqlite::Connection;
use tenure_sqlite::{Application, DataError, Error, Sqlite};

pub struct Counters;

impl Counters {
    pub fn open() -> io::Result<Sqlite<Counters>> {
        Sqlite::open("db.sqlite")
    }

    pub fn sum(database: &Sqlite<Counters>) -> i64 {
        let select = "SELECT sum(value) FROM counter";
        let sum = database.snapshot().and_then(|db| db.query_row(select, [], |row| row.get(0)));
        sum.expect("the table can be read")
    }
}

impl Application for Counters {
    type Command = u64;
    type Output = ();
    type Rejection = DataError;
    type Event = ();
    const SESSIONS: Sessions<Result<(), DataError>> = Sessions::DISABLED;
    /// The tables come from an import or a snapshot.
    const SCHEMA: &str = "";

    fn apply(db: &Connection, _: &mut Context, id: &u64) -> Result<(), Error<DataError>> {
        let mut update = db.prepare_cached("UPDATE counter SET value = value + 1 WHERE id = ?")?;
        Ok(update.execute([id.cast_signed()]).map(drop)?)
    }
}
