//! Tests that an error which follows from a command and the data rejects that command alone.

use tenure_runtime::{Batch, Context, Database, Member, Receipt};
use tenure_sqlite::rusqlite::Connection;
use tenure_sqlite::{Application, DataError, Error, Sqlite};

use crate::cluster::{Cluster, Output, PANIC, Sql, execute, query, rows};

const SCHEMA: &str = "CREATE TABLE log (n);
    CREATE VIRTUAL TABLE words USING fts5 (body); INSERT INTO words VALUES ('a');
    CREATE VIRTUAL TABLE external USING fts5 (n, content = log);
    CREATE TABLE chain (id INTEGER PRIMARY KEY, parent REFERENCES chain ON DELETE CASCADE);
    WITH RECURSIVE n(id) AS (SELECT 1 UNION SELECT id + 1 FROM n LIMIT 1100)
        INSERT INTO chain SELECT id, nullif(id - 1, 0) FROM n;
    CREATE TABLE parent (id INTEGER PRIMARY KEY, name UNIQUE ON CONFLICT ROLLBACK);
    INSERT INTO parent VALUES (1, 'a');
    CREATE TABLE child (parent REFERENCES parent DEFERRABLE INITIALLY DEFERRED);
    CREATE TRIGGER frozen BEFORE DELETE ON parent BEGIN SELECT RAISE(ABORT, 'account frozen'); END;
    CREATE TRIGGER closed BEFORE UPDATE ON parent BEGIN SELECT RAISE(ROLLBACK, 'closed'); END";

#[tokio::test(start_paused = true)]
async fn no_statement_stops_a_member() {
    let cluster = Cluster::new(3);
    let members = cluster.start_all::<Sql>().await;
    execute(&members[0], SCHEMA).await.unwrap();
    for (sql, message) in [
        ("SELECT * FROM words WHERE body MATCH 'o''brien'", "syntax error"),
        ("SELECT 'a' LIKE printf('%.50001c', '%')", "too complex"),
        ("DELETE FROM chain WHERE id = 1", "too deep"),
        ("INSERT INTO external (external, rowid, n) VALUES ('delete', 1, 1)", "does not match"),
        ("SELECT json('{')", "malformed JSON"),
        ("SELECT abs(-9223372036854775807 - 1)", "overflow"),
        ("SELECT zeroblob(2000000000)", "out of range"),
        ("SELECT * FROM missing", "no such table"),
        ("SELEKT", "syntax error"),
        ("BEGIN", "use a savepoint"),
        ("COMMIT", "use a savepoint"),
        ("RELEASE tenure_command", "reserved"),
        ("VACUUM", "VACUUM"),
        ("INSERT INTO child VALUES (7)", "a foreign key refers to no row"),
        ("INSERT INTO parent VALUES (2, 'a')", "a key is taken"),
        ("DELETE FROM parent", "account frozen"),
        ("UPDATE parent SET name = 'b'", "closed"),
    ] {
        let command = format!("INSERT INTO log VALUES (1); {sql}");
        let error = execute(&members[1], &command).await.unwrap_err().to_string();
        assert!(error.contains(message), "{sql}: {error}");
    }
    let columns: Vec<_> = (0..2000).map(|number| format!("c{number}")).collect();
    let wide = format!("CREATE TABLE wide ({})", columns.join(", "));
    assert!(execute(&members[1], &wide).await.unwrap_err().to_string().contains("1,999 columns"));
    execute(&members[2], "INSERT INTO log VALUES (2)").await.unwrap();
    assert_eq!(query(&cluster.start_all::<Sql>().await, "SELECT * FROM log").await, ["2"]);
}

#[test]
fn a_command_has_the_result_that_it_would_have_alone_in_its_batch() {
    let directory = tempfile::tempdir().unwrap();
    let mut database = Sqlite::<Sql>::open(directory.path().join("db")).unwrap();
    let mut outputs = Vec::new();
    let commands = [
        SCHEMA,
        "INSERT INTO child VALUES (2)",
        "INSERT INTO parent VALUES (2, 'b')",
        "INSERT INTO child VALUES (3); INSERT INTO parent VALUES (3, 'c')",
        "UPDATE parent SET name = 'z'",
        "INSERT INTO child VALUES (2)",
    ];
    let batch = Batch::new(|transaction| {
        for sql in commands {
            let output: Output = transaction.apply(&mut Context::default(), &sql.to_owned())?;
            outputs.push(output.err());
        }
        Ok(Receipt::new(1, Vec::new(), 1))
    });
    database.write(batch).unwrap();
    let closed = DataError::Raised("closed".into());
    assert_eq!(outputs, [None, Some(DataError::ForeignKey), None, None, Some(closed), None]);
    let stored = rows(&database.snapshot().unwrap(), "SELECT * FROM parent; SELECT * FROM child");
    assert_eq!(stored.unwrap(), ["1,a", "2,b", "3,c", "3", "2"]);
}

/// An application that ignores the error of its statement, and rejects with the rows of `log`.
struct Stubborn;

impl Application for Stubborn {
    type Command = String;
    type Output = ();
    type Rejection = DataError;
    type Event = ();
    const SCHEMA: &str = "CREATE TABLE log (n UNIQUE)";

    fn apply(db: &Connection, _: &mut Context, sql: &String) -> Result<(), Error<DataError>> {
        db.execute_batch(sql).or_else(|_| {
            let log = rows(db, "SELECT * FROM log")?.concat();
            Err(Error::Rejected(DataError::Raised(log.as_str().into())))
        })
    }
}

#[test]
fn a_command_that_goes_on_after_a_rollback_cannot_tell_its_batch() {
    let commands = ["INSERT INTO log VALUES (1)", "INSERT OR ROLLBACK INTO log VALUES (1)"];
    let [alone, together] = [1, 2].map(|size| {
        let directory = tempfile::tempdir().unwrap();
        let mut database = Sqlite::<Stubborn>::open(directory.path().join("db")).unwrap();
        let mut outputs = Vec::<Result<(), DataError>>::new();
        for batch in commands.chunks(size) {
            let batch = Batch::new(|transaction| {
                for sql in batch {
                    outputs.push(transaction.apply(&mut Context::default(), &(*sql).to_owned())?);
                }
                Ok(Receipt::new(outputs.len() as u64, Vec::new(), 0))
            });
            database.write(batch).unwrap();
        }
        outputs
    });
    assert_eq!(alone, together);
}

#[test]
fn a_change_of_the_schema_loses_no_pending_write_of_a_virtual_table() {
    let directory = tempfile::tempdir().unwrap();
    let mut database = Sqlite::<Sql>::open(directory.path().join("db")).unwrap();
    let mut found = Vec::new();
    let batch = Batch::new(|transaction| {
        for sql in [
            "CREATE TABLE t (v, g AS (v)); INSERT INTO t VALUES (1);
             CREATE VIRTUAL TABLE words USING fts5 (v)",
            "REPLACE INTO words (rowid, v) VALUES (2, 'one')",
            "UPDATE t SET v = 2; CREATE TRIGGER x AFTER INSERT ON t BEGIN SELECT 1; END;
             REPLACE INTO words (rowid, v) VALUES (2, 'two')",
            "SELECT rowid FROM words ('one')",
        ] {
            let output: Output = transaction.apply(&mut Context::default(), &sql.to_owned())?;
            found.extend(output.unwrap());
        }
        Ok(Receipt::new(1, Vec::new(), 1))
    });
    database.write(batch).unwrap();
    assert_eq!(found, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_command_that_panics_in_its_transaction_can_be_skipped() {
    let cluster = Cluster::new(1);
    let member = cluster.start::<Sql>(0).await.unwrap();
    execute(&member, "CREATE TABLE log (n); INSERT INTO log VALUES (1)").await.unwrap();
    member.propose(format!("INSERT INTO log VALUES (2); SELECT '{PANIC}'")).await.unwrap_err();
    let error = member.stopped().await.unwrap_err().to_string();
    let entry = error.split("TENURE_SKIP_ENTRY=").nth(1).unwrap().split(' ').next().unwrap();

    let options = cluster.simulated.options(0).skip_entry(entry.to_owned());
    let member =
        Member::start(options, Sqlite::<Sql>::open(cluster.path(0)).unwrap()).await.unwrap();
    execute(&member, "INSERT INTO log VALUES (3)").await.unwrap();
    member.shutdown().await.unwrap();
    assert_eq!(query(&cluster.start_all::<Sql>().await, "SELECT * FROM log").await, ["1", "3"]);
}
