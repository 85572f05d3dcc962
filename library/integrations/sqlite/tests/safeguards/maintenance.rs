//! Tests that the database's files do not grow without need.

use std::fs;
use std::sync::mpsc;
use std::time::Duration;

use tenure_runtime::{Context, StateMachine};
use tenure_sqlite::Sqlite;

use crate::cluster::{Cluster, Sql, execute, query};

const MIB: u64 = 1 << 20;

#[tokio::test(start_paused = true)]
async fn a_vacuum_shrinks_one_member_and_changes_no_rowid() {
    let cluster = Cluster::new(3);
    let mut members = cluster.start_all::<Sql>().await;
    let fill = "CREATE TABLE t (v); INSERT INTO t VALUES (zeroblob(8000000)), ('kept')";
    for sql in [fill, "DELETE FROM t WHERE v != 'kept'"] {
        execute(&members[0], sql).await.unwrap();
    }
    query(&members, "").await;
    members[2].shutdown().await.unwrap();
    let size = || fs::metadata(cluster.path(2)).unwrap().len();
    assert!(size() > 7 * MIB);
    let mut database = Sqlite::open(cluster.path(2)).unwrap();
    database.vacuum().unwrap();
    assert!(size() < MIB);
    members[2] = cluster.simulated.start(2, database).await.unwrap();
    execute(&members[2], "INSERT INTO t VALUES ('new')").await.unwrap();
    assert_eq!(query(&members, "SELECT rowid, v FROM t").await, ["2,kept", "3,new"]);
}

#[test]
fn overlapping_queries_do_not_let_the_wal_grow_without_limit() {
    let directory = tempfile::tempdir().unwrap();
    let mut database = Sqlite::<Sql>::open(directory.path().join("db")).unwrap();
    let (sender, readers) = mpsc::sync_channel(0);
    let wal = directory.path().join("db-wal");
    let wal_bytes = move || fs::metadata(&wal).map_or(0, |file| file.len());
    let is_full = {
        let wal_bytes = wal_bytes.clone();
        move || wal_bytes() > 64 * MIB
    };
    // Each reader ends when the next one has begun, or once the writer waits for it.
    let reading = std::thread::spawn(move || {
        let mut open = None;
        loop {
            match readers.recv_timeout(Duration::from_millis(200)) {
                Err(mpsc::RecvTimeoutError::Disconnected) => return drop(open),
                Err(mpsc::RecvTimeoutError::Timeout) if !is_full() => {}
                next => open = next.ok(),
            }
        }
    });
    let mut largest = 0;
    for round in 0..40 {
        let sql = format!(
            "CREATE TABLE IF NOT EXISTS t (id INTEGER PRIMARY KEY, v);
             REPLACE INTO t VALUES (1, printf('%.4000000c', char(65 + {round})))"
        );
        database.apply(&mut Context::default(), &sql).unwrap();
        sender.send(database.snapshot().unwrap()).unwrap();
        largest = largest.max(wal_bytes());
    }
    drop(sender);
    reading.join().unwrap();
    assert!((32 * MIB..80 * MIB).contains(&largest), "{largest} bytes");
}
