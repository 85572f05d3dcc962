//! Tests that all members get the same rows, and the right hash of them.

use std::time::Duration;

use tenure_sqlite::DataError;
use tenure_sqlite::rusqlite::Connection;
use tokio::time::sleep;

use crate::cluster::{Cluster, Sql, execute, query, restored};

#[tokio::test(start_paused = true)]
async fn the_clock_and_random_numbers_come_from_the_log() {
    let cluster = Cluster::new(3);
    let mut members = cluster.start_all::<Sql>().await;
    let schema = "CREATE TABLE t (v, created DEFAULT CURRENT_TIMESTAMP, id DEFAULT (random()));
        CREATE TABLE audit (v);
        CREATE TRIGGER a AFTER INSERT ON t BEGIN INSERT INTO audit VALUES (unixepoch('subsec')); END";
    execute(&members[0], schema).await.unwrap();
    let insert = "INSERT INTO t (v) VALUES (hex(randomblob(4))), (datetime('now')) RETURNING *";
    let mut inserted = execute(&members[1], insert).await.unwrap();
    sleep(Duration::from_secs(10)).await;
    inserted.extend(execute(&members[2], insert).await.unwrap());
    for column in 0..3 {
        let [first, later] = [0, 2].map(|row| inserted[row].split(',').nth(column));
        assert_ne!(first, later);
    }

    // A member without its data executes the same statements later.
    sleep(Duration::from_secs(10)).await;
    cluster.simulated.crash(2);
    cluster.simulated.machine(2).remove_directory("/data");
    members[2].stopped().await.unwrap_err();
    for suffix in ["", "-wal", "-shm"] {
        let _ = std::fs::remove_file(format!("{}{suffix}", cluster.path(2).display()));
    }
    members[2] = cluster.start(2).await.unwrap();
    sleep(Duration::from_secs(100)).await;
    assert_eq!(query(&members, "SELECT * FROM t").await, inserted);
    assert_eq!(query(&members, "SELECT * FROM audit").await.len(), 4);
}

#[tokio::test(start_paused = true)]
async fn what_differs_between_members_is_rejected() {
    let cluster = Cluster::new(1);
    let member = cluster.start::<Sql>(0).await.unwrap();
    for sql in [
        "SELECT datetime('now', 'localtime')",
        "SELECT datetime('2027-01-01', 'utc')",
        "SELECT sqlite_version()",
        "SELECT total_changes()",
        "PRAGMA page_count",
        "PRAGMA temp_store = FILE",
        "SELECT * FROM pragma_freelist_count",
        "SELECT * FROM dbstat",
        "SELECT * FROM tenure_receipt",
        "ATTACH 'other' AS other",
    ] {
        let output = execute(&member, sql).await;
        assert!(matches!(output, Err(DataError::Invalid(_))), "{sql}: {output:?}");
    }
    execute(&member, "CREATE TABLE t (v); INSERT INTO t VALUES (1), (2)").await.unwrap();
    execute(&member, "CREATE VIRTUAL TABLE words USING fts5 (v)").await.unwrap();
    execute(&member, "DELETE FROM words_data").await.unwrap_err();
    let pages =
        "CREATE TABLE u (v); DROP TABLE u; SELECT DISTINCT rootpage, rowid FROM sqlite_schema";
    assert_eq!(execute(&member, pages).await.unwrap(), ["Null,Null"]);
    let left_over = execute(&member, "SELECT last_insert_rowid(), changes()").await;
    assert_eq!(left_over.unwrap(), ["0,0"]);
    let last = "INSERT INTO t (rowid) VALUES (9223372036854775807)";
    assert_eq!(execute(&member, last).await, Err(DataError::OutOfRange));
    execute(&member, "CREATE TEMP TABLE scratch (v)").await.unwrap();
    execute(&member, "SELECT * FROM scratch").await.unwrap_err();
}

#[tokio::test(start_paused = true)]
async fn members_restart_and_restore_after_triggers_and_virtual_tables() {
    let cluster = Cluster::new(3);
    let members = cluster.start_all::<Sql>().await;
    let schema = "CREATE TABLE p (id INTEGER PRIMARY KEY, n DEFAULT 0);
        CREATE TABLE c (id INTEGER PRIMARY KEY, p REFERENCES p);
        CREATE TRIGGER d AFTER DELETE ON c BEGIN UPDATE p SET n = n - 1 WHERE id = OLD.p; END;
        CREATE TRIGGER b BEFORE DELETE ON p BEGIN DELETE FROM c WHERE p = OLD.id; END;
        CREATE VIRTUAL TABLE words USING fts5 (body)";
    let rows = "INSERT INTO p (id) VALUES (1), (2); INSERT INTO c VALUES (1, 1), (2, 2)";
    for sql in [schema, rows, "DELETE FROM p WHERE id = 1", "INSERT INTO words VALUES ('a b')"] {
        execute(&members[0], sql).await.unwrap();
    }
    let mut members = cluster.start_all::<Sql>().await;
    assert_eq!(query(&members, "SELECT * FROM p").await, ["2,0"]);
    let (_cluster, copy) = restored(&members[1]).await;
    members.push(copy);
    assert_eq!(query(&members, "SELECT * FROM c; SELECT * FROM words('b')").await, ["2,2", "a b"]);
}

#[tokio::test(start_paused = true)]
async fn a_backup_of_rows_that_another_program_has_changed_fails() {
    let cluster = Cluster::new(1);
    let member = cluster.start::<Sql>(0).await.unwrap();
    let schema = "CREATE VIRTUAL TABLE words USING fts5 (body); INSERT INTO words VALUES ('a')";
    execute(&member, schema).await.unwrap();
    member.backup(Vec::new()).await.unwrap();
    let other = Connection::open(cluster.path(0)).unwrap();
    other.execute_batch("UPDATE words SET body = 'b'").unwrap();
    execute(&member, "SELECT 1").await.unwrap();
    let error = member.backup(Vec::new()).await.unwrap_err().to_string();
    assert!(error.contains("try another member"), "{error}");
}
