//! Tests of the adapter with many schemas. They need the programs `sqlite3` and `strace`.

use std::path::Path;
use std::process::Command;

use tempfile::tempdir;
use tenure_runtime::{ClusterTime, Context, Database, SnapshotReader, SnapshotWriter, View};
use tenure_sqlite::rusqlite::{self, Connection};
use tenure_sqlite::{Application, DataError, Error, Sqlite};
use tenure_testkit::{Random, Simulation};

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

/// An application whose commands are SQL, each of which is also its event.
struct Statements;

impl Application for Statements {
    type Command = String;
    type Output = ();
    type Rejection = DataError;
    type Event = String;
    const FEATURE_LEVEL: u8 = 2;
    const SCHEMA: &str =
        "CREATE TABLE counter (n CHECK (n >= 0), old); INSERT INTO counter VALUES (0, 1)";

    fn apply(
        db: &Connection,
        context: &mut Context<String>,
        sql: &String,
    ) -> Result<(), Error<DataError>> {
        context.notify(sql.clone());
        Ok(db.execute_batch(sql)?)
    }

    fn on_upgrade(db: &Connection, _: &mut Context<String>) -> rusqlite::Result<()> {
        db.execute_batch(
            "ALTER TABLE counter DROP COLUMN old; CREATE TABLE pair (k PRIMARY KEY, v UNIQUE)",
        )
    }

    fn next_timer(db: &Connection) -> rusqlite::Result<Option<(ClusterTime, String)>> {
        Ok(Some((ClusterTime((1 << 50) + counter(db).cast_unsigned()), String::new())))
    }
}

type Db = Sqlite<Statements>;

/// Runs SQLite's own shell on a database, and returns its output.
fn sqlite3(path: &Path, input: &[&str]) -> String {
    let output = Command::new("sqlite3").arg(path).args(input).output().expect("sqlite3 runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

fn try_write(database: &mut Db, sql: &str) -> Result<(), DataError> {
    let mut context = Context::default();
    let output = tenure_runtime::StateMachine::apply(database, &mut context, &sql.to_owned());
    assert_eq!(context.take_events().len(), usize::from(output.is_ok()));
    output
}

fn write(database: &mut Db, sql: &str) {
    try_write(database, sql).expect(sql);
}

fn load(database: &mut Db, mut snapshot: &[u8]) -> std::io::Result<()> {
    database.load(&mut SnapshotReader::new(&mut snapshot, 1))
}

fn committed(database: &Db) -> i64 {
    counter(&database.snapshot().unwrap())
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
fn the_adapter_passes_the_conformance_suite_and_the_simulation() {
    let open = |directory: &Path| Db::open(directory.join("db")).unwrap();
    let generate = |random: &mut Random, _: &Db| {
        let change = random.below(9).cast_signed() - 5;
        format!("UPDATE counter SET n = n + 1; UPDATE counter SET n = n + {change}")
    };
    let report = Simulation::with_database(open, generate, committed).run(0..6);
    let counts =
        [report.database_crashes, report.crashes, report.snapshots_installed, report.retries];
    assert!(!counts.contains(&0), "{report:?}");
}

#[test]
fn the_hash_follows_every_kind_of_change() {
    let directory = tempdir().unwrap();
    let path = directory.path().join("db");
    let columns: Vec<_> = (0..250).map(|number| format!("c{number}")).collect();
    let wide =
        format!("CREATE TABLE wide ({}); CREATE TABLE real (a REAL, b TEXT)", columns.join(", "));
    let kids = "CREATE TABLE kid (k REFERENCES keyed ON DELETE CASCADE ON UPDATE CASCADE)";
    sqlite3(&path, &[UNUSUAL, &wide, kids]);
    let mut database = Db::open(&path).unwrap();
    let mut hashes = vec![database.state_hash()];
    for change in [
        "INSERT INTO keyed VALUES ('c', 3); INSERT INTO kid VALUES ('c'), ('c'), ('a')",
        "REPLACE INTO keyed VALUES ('d', 3)",
        "UPDATE OR REPLACE keyed SET k = 'e', v = 1 WHERE k = 'a'",
        "INSERT INTO keyed VALUES ('e', 7) ON CONFLICT (k) DO UPDATE SET v = 8",
        "INSERT OR IGNORE INTO keyed VALUES ('e', 9), ('f', 9)",
        "INSERT INTO wide (c249) VALUES (1)",
        "UPDATE wide SET c249 = NULL, c0 = 1",
        "INSERT INTO real VALUES (2, 3), ('4', 1.5), (9007199254740993, x'00'), (-0.0, NULL)",
        "UPDATE real SET a = a + 0.5",
        "UPDATE child SET late = 6",
        "DELETE FROM real",
        "CREATE TABLE later AS SELECT 1 AS one",
        "INSERT INTO later VALUES (2)",
        "DROP TABLE wide",
        "INSERT INTO words VALUES ('three'), ('four'); INSERT INTO boxes VALUES (2, 0, 1)",
        "UPDATE words SET body = 'five' WHERE body = 'four'; DELETE FROM boxes WHERE id = 1",
        "CREATE VIRTUAL TABLE bare USING fts5 (body, content = '')",
        "INSERT INTO bare VALUES ('a'), ('b c')",
        "INSERT INTO bare (bare) VALUES ('delete-all'); INSERT INTO bare VALUES ('d e f')",
    ] {
        write(&mut database, change);
        let rejected = "INSERT INTO keyed VALUES ('y', 90); INSERT INTO keyed VALUES ('z', 90)";
        assert_eq!(try_write(&mut database, rejected), Err(DataError::Duplicate));
        assert_eq!(database.state_hash(), Db::open(&path).unwrap().state_hash(), "{change}");
        assert_ne!(hashes.last(), Some(&database.state_hash()), "{change}");
        hashes.push(database.state_hash());
    }
}

#[test]
fn a_snapshot_copies_any_schema_to_another_page_size() {
    let directory = tempdir().unwrap();
    let [from, to] = ["from", "to"].map(|name| directory.path().join(name));
    sqlite3(&from, &[UNUSUAL]);
    let mut source = Db::open(&from).unwrap();
    let mut target = Db::open(&to).unwrap();
    let plain = save(target.view().unwrap());
    source.sync().unwrap();
    for round in 0..2 {
        load(&mut target, &save(source.view().unwrap())).unwrap();
        assert_eq!(content(&to), content(&from));
        let change = format!(
            "INSERT INTO keyed SELECT {round}, 10 + count(*) FROM words('two');
             INSERT INTO words VALUES ('two three')"
        );
        write(&mut source, &change);
        write(&mut target, &change);
        assert_eq!(committed(&target), 51 + round);
        assert_eq!(content(&to), content(&from));
        assert_eq!(target.state_hash(), source.state_hash());
        write(&mut target, "INSERT INTO words VALUES ('two more')");
    }
    load(&mut source, &plain).unwrap();
    assert_eq!(committed(&source), 0);
}

#[test]
fn a_load_is_atomic_and_open_transactions_keep_their_state() {
    let directory = tempdir().unwrap();
    let mut database = Db::open(directory.path().join("db")).unwrap();
    let view = database.view().unwrap();
    write(&mut database, "UPDATE counter SET n = 1");
    let snapshot = save(view);
    for length in 0..snapshot.len() {
        load(&mut database, &snapshot[..length]).unwrap_err();
        assert_eq!(committed(&database), 1);
    }
    let reader = database.snapshot().unwrap();
    load(&mut database, &snapshot).unwrap();
    assert_eq!([committed(&database), counter(&reader)], [0, 1]);
}

#[test]
fn any_change_makes_a_database_not_empty() {
    for change in ["UPDATE counter SET n = 1", "CREATE TABLE other (a)"] {
        let directory = tempdir().unwrap();
        let path = directory.path().join("db");
        assert!(Db::open(&path).unwrap().is_empty().unwrap());
        sqlite3(&path, &[change]);
        assert!(!Db::open(&path).unwrap().is_empty().unwrap(), "{change}");
    }
}

#[test]
fn a_database_in_another_encoding_is_refused() {
    let directory = tempdir().unwrap();
    let path = directory.path().join("db");
    sqlite3(&path, &["PRAGMA encoding = 'UTF-16'", Statements::SCHEMA]);
    assert!(Db::open(&path).unwrap_err().to_string().contains("encoding"));
}

/// The test runs itself again under strace, with the path of a database in `TRACED_DATABASE`.
#[test]
#[cfg(target_os = "linux")]
fn a_sync_reaches_the_disk_behind_an_open_view() {
    if let Some(path) = std::env::var_os("TRACED_DATABASE") {
        let mut database = Db::open(path).unwrap();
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
