//! Tests of timers whose commands are rejected, or whose rows cannot be read.

use std::time::Duration;

use tenure_runtime::{ClusterTime, Context, WallTime};
use tenure_sqlite::rusqlite::{self, Connection, OptionalExtension};
use tenure_sqlite::{Application, DataError, Deadline, Error};
use tokio::time::sleep;

use crate::cluster::{Cluster, Sql, execute, query};

/// Scheduled payments of 10, in wall-clock time. `NOW` in a command stands for its time.
struct Payments;

fn pay(account: i64) -> String {
    format!(
        "DELETE FROM payment WHERE account = {account} AND due_us <= NOW;
         UPDATE account SET balance = balance - 10 * changes() WHERE id = {account}"
    )
}

impl Application for Payments {
    type Command = String;
    type Output = Vec<String>;
    type Rejection = DataError;
    type Event = ();
    const SCHEMA: &str =
        "CREATE TABLE account (id INTEGER PRIMARY KEY, balance CHECK (balance >= 0));
        INSERT INTO account VALUES (1, 0), (2, 0), (3, 15);
        CREATE TABLE payment (due_us, account)";

    fn apply(
        db: &Connection,
        context: &mut Context,
        sql: &String,
    ) -> Result<Vec<String>, Error<DataError>> {
        Sql::apply(db, context, &sql.replace("NOW", &context.wall_time.0.to_string()))
    }

    fn timers(db: &Connection, limit: usize) -> rusqlite::Result<Vec<(Deadline, String)>> {
        let mut select = db.prepare_cached("SELECT * FROM payment ORDER BY 1")?;
        let timers = select.query_map([], |row| {
            Ok((WallTime(row.get::<_, i64>(0)?.cast_unsigned()).into(), pay(row.get(1)?)))
        })?;
        timers.take(limit).collect()
    }
}

/// The same application with only the first of its timers, in cluster time.
struct FirstPayment;

impl Application for FirstPayment {
    type Command = String;
    type Output = Vec<String>;
    type Rejection = DataError;
    type Event = ();
    const SCHEMA: &str = Payments::SCHEMA;

    fn apply(
        db: &Connection,
        context: &mut Context,
        sql: &String,
    ) -> Result<Vec<String>, Error<DataError>> {
        Sql::apply(db, context, &sql.replace("NOW", &context.time.0.to_string()))
    }

    fn next_timer(db: &Connection) -> rusqlite::Result<Option<(ClusterTime, String)>> {
        let first = db.query_row("SELECT * FROM payment ORDER BY 1", [], |row| {
            Ok((ClusterTime(row.get::<_, i64>(0)?.cast_unsigned()), pay(row.get(1)?)))
        });
        first.optional()
    }
}

async fn pay_past_accounts_without_funds<A>()
where
    A: Application<Command = String, Output = Vec<String>, Rejection = DataError>,
{
    let cluster = Cluster::new(3);
    let members = cluster.start_all::<A>().await;
    let schedule = "INSERT INTO payment SELECT NOW + id * 1000000, id FROM account";
    execute(&members[0], schedule).await.unwrap();
    sleep(Duration::from_millis(3500)).await;
    assert_eq!(query(&members, "SELECT balance FROM account").await, ["0", "0", "5"]);

    let before = members[0].status().await.unwrap().raft.last.index.0;
    sleep(Duration::from_mins(5)).await;
    let entries = members[0].status().await.unwrap().raft.last.index.0 - before;
    // While a retry is pending, one entry per second records the cluster time.
    assert!(entries < 300 + 30, "{entries} entries");

    execute(&members[1], "UPDATE account SET balance = 11 WHERE id = 2").await.unwrap();
    sleep(Duration::from_secs(62)).await;
    assert_eq!(query(&members, "SELECT balance FROM account").await, ["0", "1", "5"]);
}

#[tokio::test(start_paused = true)]
async fn a_rejected_timer_delays_no_other() {
    pay_past_accounts_without_funds::<Payments>().await;
}

#[tokio::test(start_paused = true)]
async fn a_rejected_timer_delays_no_other_if_the_application_tells_only_the_first() {
    pay_past_accounts_without_funds::<FirstPayment>().await;
}

#[tokio::test(start_paused = true)]
async fn unreadable_timers_are_reported_until_a_command_corrects_them() {
    let cluster = Cluster::new(3);
    let members = cluster.start_all::<Payments>().await;
    execute(&members[0], "INSERT INTO payment VALUES (NULL, 1), (NOW, 3)").await.unwrap();
    sleep(Duration::from_secs(2)).await;
    for member in &members {
        let why = member.status().await.unwrap().timer_failure.unwrap();
        assert!(why.contains("due_us"), "{why}");
        assert_eq!(member.metrics().timers_failed.get(), 1);
    }

    execute(&members[1], "DELETE FROM payment WHERE due_us IS NULL").await.unwrap();
    sleep(Duration::from_secs(2)).await;
    assert_eq!(query(&members, "SELECT balance FROM account").await, ["0", "0", "5"]);
    for member in &members {
        assert_eq!(member.status().await.unwrap().timer_failure, None);
        assert_eq!(member.metrics().timers_failed.get(), 0);
    }
}
