//! Tests of the part that works with any schema.

use std::path::Path;
use std::process::Command;

use replicated_sqlite::database::Database;
use rusqlite::Connection;
use tempfile::tempdir;
use tenure_runtime::{SnapshotWriter, View};

use crate::sqlite3;

const COUNTER: &str = "CREATE TABLE counter (n); INSERT INTO counter VALUES (0)";
/// A database with the features that a dump can get wrong.
const UNUSUAL: &str = r#"
    PRAGMA page_size = 16384; PRAGMA user_version = -7; PRAGMA application_id = 9;
    CREATE TABLE "a ""b" ("select", RowId);
    INSERT INTO "a ""b" (oid, "select", rowid) VALUES (-5, NULL, x''), (9, '', 1e999),
        (70, CAST(x'ff0061' AS TEXT), 0.1), (9223372036854775807, 1.0, randomblob(99999));
    CREATE TABLE child (parent REFERENCES parent ON DELETE RESTRICT, n CHECK (n > 0));
    CREATE TABLE parent (id INTEGER PRIMARY KEY AUTOINCREMENT, a AS (id + 1), b AS (-id) STORED);
    INSERT INTO parent VALUES (3), (50); DELETE FROM parent WHERE id = 50;
    PRAGMA ignore_check_constraints = ON; INSERT INTO child VALUES (3, 1), (4, -1);
    ALTER TABLE child ADD COLUMN late DEFAULT 5;
    CREATE TABLE keyed (k TEXT PRIMARY KEY COLLATE NOCASE, v UNIQUE) WITHOUT ROWID;
    INSERT INTO keyed VALUES ('B', 1), ('a', 2);
    CREATE INDEX partial ON keyed (v + 1) WHERE v > 1;
    CREATE TRIGGER audit AFTER INSERT ON keyed BEGIN INSERT INTO parent VALUES (NULL); END;
    CREATE VIEW counter AS SELECT max(id) AS n FROM parent;
    CREATE VIRTUAL TABLE words USING fts5 (body); INSERT INTO words VALUES ('one two');
    CREATE VIRTUAL TABLE boxes USING rtree (id, low, high); INSERT INTO boxes VALUES (1, 2, 3);
    ANALYZE"#;

fn write(database: &mut Database, sql: &str) {
    database.begin().unwrap();
    database.connection().execute_batch(&format!("{sql}; COMMIT")).unwrap();
}

fn save(view: View) -> Vec<u8> {
    let mut bytes = Vec::new();
    view(&mut SnapshotWriter::new(&mut bytes, 1)).unwrap();
    bytes
}

fn counter(connection: &Connection) -> i64 {
    connection.query_row("SELECT n FROM counter", [], |row| row.get(0)).unwrap()
}

fn content(path: &Path) -> Vec<String> {
    let pragmas = "PRAGMA user_version; PRAGMA application_id; PRAGMA integrity_check";
    let output = sqlite3(path, &[".dump --preserve-rowids", ".sha3sum", pragmas]);
    let mut lines: Vec<String> = output.lines().map(str::to_owned).collect();
    lines.sort();
    lines
}

#[test]
fn a_snapshot_copies_any_schema_to_another_page_size() {
    let directory = tempdir().unwrap();
    let [from, to] = ["from", "to"].map(|name| directory.path().join(name));
    sqlite3(&from, &[UNUSUAL]);
    let mut source = Database::open(&from, COUNTER).unwrap();
    let mut target = Database::open(&to, COUNTER).unwrap();
    let plain = save(target.view().unwrap());
    source.sync().unwrap();
    for round in 0..2 {
        target.load(&mut &save(source.view().unwrap())[..]).unwrap();
        assert_eq!(content(&to), content(&from));
        let change = format!(
            "INSERT INTO keyed SELECT {round}, 10 + count(*) FROM words('two');
             INSERT INTO words VALUES ('two three')"
        );
        write(&mut source, &change);
        write(&mut target, &change);
        assert_eq!(counter(target.connection()), 51 + round);
        assert_eq!(content(&to), content(&from));
        write(&mut target, "INSERT INTO words VALUES ('two more')");
    }
    source.load(&mut &plain[..]).unwrap();
    assert_eq!(counter(source.connection()), 0);
    assert!(source.has_expected_schema().unwrap());
}

#[test]
fn a_load_is_atomic_and_open_transactions_keep_their_state() {
    let directory = tempdir().unwrap();
    let mut database = Database::open(&directory.path().join("db"), COUNTER).unwrap();
    let view = database.view().unwrap();
    write(&mut database, "UPDATE counter SET n = 1");
    let snapshot = save(view);
    for length in 0..snapshot.len() {
        database.load(&mut &snapshot[..length]).unwrap_err();
        assert_eq!(counter(database.connection()), 1);
    }
    let reader = database.reader().unwrap();
    reader.execute_batch("BEGIN").unwrap();
    assert_eq!(counter(&reader), 1);
    database.load(&mut &snapshot[..]).unwrap();
    assert_eq!([counter(database.connection()), counter(&reader)], [0, 1]);
    reader.execute_batch("COMMIT").unwrap();
    assert_eq!(counter(&reader), 0);
}

#[test]
fn any_change_makes_a_database_not_empty() {
    for change in ["UPDATE counter SET n = 1", "DELETE FROM counter", "CREATE TABLE other (a)"] {
        let directory = tempdir().unwrap();
        let mut database = Database::open(&directory.path().join("db"), COUNTER).unwrap();
        assert!(database.is_empty().unwrap());
        write(&mut database, change);
        assert!(!database.is_empty().unwrap(), "{change}");
    }
}

/// The test runs itself again under strace, with the path of a database in `TRACED_DATABASE`.
#[test]
#[cfg(target_os = "linux")]
fn a_sync_reaches_the_disk_behind_an_open_view() {
    if let Some(path) = std::env::var_os("TRACED_DATABASE") {
        let mut database = Database::open(Path::new(&path), COUNTER).unwrap();
        let _view = database.view().unwrap();
        for _ in 0..2 {
            write(&mut database, "UPDATE counter SET n = n + 1");
            database.sync().unwrap();
        }
        // Closing the database would sync it too.
        std::process::exit(0);
    }
    let directory = tempdir().unwrap();
    let output = Command::new("strace")
        .args(["-fyqq", "--trace=/write|sync|sleep"])
        .arg(std::env::current_exe().unwrap())
        .arg("a_sync_reaches_the_disk")
        .env("TRACED_DATABASE", directory.path().join("db"))
        .output()
        .expect("strace runs");
    let trace = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && !trace.contains("sleep("), "{trace}");
    let last_call = trace.lines().rfind(|line| line.contains("db-wal>")).unwrap();
    assert!(last_call.contains("sync("), "{trace}");
}
