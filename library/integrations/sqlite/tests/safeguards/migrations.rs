//! Tests of migrations that fail, rebuild a table, or are edited.

use tenure_runtime::{Context, Member};
use tenure_sqlite::rusqlite::{self, Connection};
use tenure_sqlite::{Application, DataError, Error, Sqlite};

use crate::cluster::{Cluster, Sql, eventually, execute, query};

const SCHEMA: &str = "CREATE TABLE account (id INTEGER PRIMARY KEY, balance CHECK (balance >= 0));
    CREATE TABLE entry (account REFERENCES account ON DELETE CASCADE, amount)";
const ROWS: &str = "INSERT INTO account VALUES (1, 5); INSERT INTO entry VALUES (1, 2), (1, 3)";

/// Defines a release of one application, with its level, its schema and its migration.
macro_rules! release {
    ($name:ident, $level:literal, $schema:expr, $migration:expr) => {
        struct $name;

        impl Application for $name {
            type Command = String;
            type Output = Vec<String>;
            type Rejection = DataError;
            type Event = ();
            const FEATURE_LEVEL: u8 = $level;
            const SCHEMA: &str = $schema;

            fn apply(
                db: &Connection,
                context: &mut Context,
                sql: &String,
            ) -> Result<Vec<String>, Error<DataError>> {
                Sql::apply(db, context, sql)
            }

            fn on_upgrade(db: &Connection, _: &mut Context) -> rusqlite::Result<()> {
                db.execute_batch($migration)
            }

            fn name() -> String {
                "Ledger".to_owned()
            }
        }
    };
}

release!(First, 1, SCHEMA, "");
release!(Edited, 1, "CREATE TABLE account (id INTEGER PRIMARY KEY, balance UNIQUE)", "");
release!(Unique, 2, SCHEMA, "CREATE UNIQUE INDEX one ON entry (account)");
release!(NotUnique, 2, SCHEMA, "CREATE INDEX one ON entry (account)");
release!(
    Rebuilt,
    2,
    SCHEMA,
    "PRAGMA foreign_keys = OFF; BEGIN;
     CREATE TABLE new (id INTEGER PRIMARY KEY, balance CHECK (balance >= -10));
     INSERT INTO new SELECT * FROM account; DROP TABLE account; ALTER TABLE new RENAME TO account;
     PRAGMA foreign_key_check; COMMIT; PRAGMA foreign_keys = ON"
);
release!(
    Emptied,
    2,
    SCHEMA,
    "DROP TABLE account; CREATE TABLE account (id INTEGER PRIMARY KEY, balance)"
);

async fn cluster_with_rows() -> Cluster {
    let cluster = Cluster::new(3);
    let members = cluster.start_all::<First>().await;
    execute(&members[0], ROWS).await.unwrap();
    query(&members, "").await;
    cluster
}

async fn upgrade_failure<A: Application>(members: &[Member<Sqlite<A>>]) -> String {
    let mut members = members.iter().cycle();
    eventually(async || members.next().unwrap().status().await.unwrap().upgrade_failure).await
}

async fn reach_level_two<A: Application>(members: &[Member<Sqlite<A>>]) {
    eventually(async || members.iter().all(|it| it.feature_level() == 2).then_some(())).await;
}

#[tokio::test(start_paused = true)]
async fn the_cluster_goes_on_after_a_failed_migration_and_repeats_it() {
    let cluster = cluster_with_rows().await;
    let members = cluster.start_all::<Unique>().await;
    let why = upgrade_failure(&members).await;
    assert!(why.contains("UNIQUE constraint failed: entry.account"), "{why}");
    execute(&members[0], "INSERT INTO entry VALUES (1, 4)").await.unwrap();

    let old = cluster.start_all::<First>().await;
    assert_eq!(query(&old, "SELECT sum(amount) FROM entry").await, ["9"]);

    let members = cluster.start_all::<Unique>().await;
    upgrade_failure(&members).await;
    execute(&members[1], "DELETE FROM entry WHERE amount > 2").await.unwrap();
    reach_level_two(&members).await;
    let duplicate = execute(&members[2], "INSERT INTO entry VALUES (1, 4)").await;
    assert_eq!(duplicate, Err(DataError::Duplicate));

    let error = cluster.start::<NotUnique>(0).await.unwrap_err().to_string();
    assert!(error.contains("migration") && error.contains("Undo that edit"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn rebuilding_a_table_keeps_the_rows_that_refer_to_it() {
    let cluster = cluster_with_rows().await;
    let members = cluster.start_all::<Emptied>().await;
    let why = upgrade_failure(&members).await;
    assert!(why.contains("foreign_key_check"), "{why}");

    let members = cluster.start_all::<Rebuilt>().await;
    reach_level_two(&members).await;
    execute(&members[0], "UPDATE account SET balance = -1").await.unwrap();
    let orphan = execute(&members[0], "INSERT INTO entry VALUES (2, 1)").await;
    assert_eq!(orphan, Err(DataError::ForeignKey));
    let members = cluster.start_all::<Rebuilt>().await;
    let all = query(&members, "SELECT * FROM account; SELECT * FROM entry").await;
    assert_eq!(all, ["1,-1", "1,2", "1,3"]);
}

#[tokio::test(start_paused = true)]
async fn an_edited_schema_does_not_start() {
    let cluster = cluster_with_rows().await;
    let error = cluster.start::<Edited>(0).await.unwrap_err().to_string();
    assert!(error.contains("schema") && error.contains("Undo that edit"), "{error}");
    assert_eq!(query(&cluster.start_all::<First>().await, "SELECT * FROM account").await, ["1,5"]);
}
