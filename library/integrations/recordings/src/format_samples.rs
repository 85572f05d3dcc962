//! Tests that the adapters' snapshots and hashes do not change. Backups contain the snapshots, and
//! receipts the hashes, and neither has a version.

use tenure_format_samples::{UNVERSIONED, assert_unchanged};
use tenure_redb::redb::TableDefinition;
use tenure_redb::{AnyTable, Redb, Tables};
use tenure_runtime::{Context, SnapshotWriter, StateMachine};
use tenure_sqlite::rusqlite::Connection;
use tenure_sqlite::{DataError, Sqlite};

struct Sample;

impl tenure_sqlite::Application for Sample {
    type Command = ();
    type Output = ();
    type Rejection = DataError;
    type Event = ();
    const SCHEMA: &str = "
        CREATE TABLE plain (id INTEGER PRIMARY KEY AUTOINCREMENT, value);
        CREATE TABLE keyed (key TEXT PRIMARY KEY, value) WITHOUT ROWID;
        CREATE INDEX by_value ON plain (value);
        CREATE VIEW total AS SELECT count(*) FROM plain";

    fn apply(
        db: &Connection,
        _: &mut Context,
        (): &(),
    ) -> Result<(), tenure_sqlite::Error<DataError>> {
        Ok(db.execute_batch(
            "INSERT INTO plain (value) VALUES (NULL), (-1), (0.5), ('text'), (x'00ff');
             INSERT INTO keyed VALUES ('key', 2)",
        )?)
    }
}

const NUMBERS: TableDefinition<&str, u64> = TableDefinition::new("numbers");
const EMPTY: TableDefinition<u64, ()> = TableDefinition::new("empty");

impl tenure_redb::Application for Sample {
    type Command = ();
    type Output = ();
    type Rejection = ();
    type Event = ();
    const TABLES: &[&dyn AnyTable] = &[&NUMBERS, &EMPTY];

    fn apply(tables: &Tables, _: &mut Context, (): &()) -> Result<(), tenure_redb::Error<()>> {
        let mut numbers = tables.open(NUMBERS)?;
        numbers.insert("one", 1)?;
        numbers.insert("two", 2)?;
        Ok(())
    }
}

fn assert_snapshot_and_hash_unchanged<M, E>(name: &str, mut database: M, library_level: u8)
where
    M: StateMachine<Command = (), Output = Result<(), E>, Event = ()>,
{
    let mut context = Context::default();
    context.library_level = library_level;
    assert!(database.apply(&mut context, &()).is_ok());
    if library_level >= 2 {
        // SQLite rejects the repetition, and its hash counts that.
        assert!(database.apply(&mut context, &()).is_err());
    }
    let mut snapshot = Vec::new();
    database.save(&mut SnapshotWriter::new(&mut snapshot, 1)).unwrap();
    let hash = database.state_hash().expect("an adapter has a hash");
    assert_unchanged(name, UNVERSIONED, [snapshot, hash.to_le_bytes().into()]);
}

#[test]
fn the_snapshot_and_the_hash_of_sqlite_do_not_change() {
    for (name, library_level) in [("sqlite", 1), ("sqlite-library-level-2", 2)] {
        let directory = tempfile::tempdir().unwrap();
        let database = Sqlite::<Sample>::open(directory.path().join("db")).unwrap();
        assert_snapshot_and_hash_unchanged(name, database, library_level);
    }
}

#[test]
fn the_snapshot_and_the_hash_of_redb_do_not_change() {
    let directory = tempfile::tempdir().unwrap();
    let database = Redb::<Sample>::open(directory.path().join("db")).unwrap();
    assert_snapshot_and_hash_unchanged("redb", database, 1);
}
