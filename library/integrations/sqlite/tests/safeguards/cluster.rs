//! A simulated cluster with real database files, and an application whose commands are SQL.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::pin::Pin;
use std::time::Duration;

use tempfile::TempDir;
use tenure_runtime::{Context, Member, ProposeError, StartError, restore, testing};
use tenure_sqlite::rusqlite::fallible_iterator::FallibleIterator;
use tenure_sqlite::rusqlite::types::Value;
use tenure_sqlite::rusqlite::{self, Batch, Connection};
use tenure_sqlite::{Application, DataError, Error, Query, Sqlite};

type End = Pin<Box<dyn Future<Output = ()>>>;
pub(crate) type Output = Result<Vec<String>, DataError>;

/// The result for which a command panics.
pub(crate) const PANIC: &str = "panic";

/// An application whose commands are SQL, and return their rows.
pub(crate) struct Sql;

impl Application for Sql {
    type Command = String;
    type Output = Vec<String>;
    type Rejection = DataError;
    type Event = ();
    const SCHEMA: &str = "";

    fn apply(
        db: &Connection,
        _: &mut Context,
        sql: &String,
    ) -> Result<Vec<String>, Error<DataError>> {
        let rows = rows(db, sql)?;
        assert_ne!(rows, [PANIC]);
        Ok(rows)
    }
}

/// Runs statements, and returns the values of each row, separated by commas.
pub(crate) fn rows(db: &Connection, sql: &str) -> rusqlite::Result<Vec<String>> {
    let mut texts = Vec::new();
    let mut statements = Batch::new(db, sql);
    while let Some(mut statement) = statements.next()? {
        let mut rows = statement.query([])?;
        while let Some(row) = rows.next()? {
            let values = (0..row.as_ref().column_count()).map(|it| text(row.get_unwrap(it)));
            texts.push(values.collect::<Vec<_>>().join(","));
        }
    }
    Ok(texts)
}

fn text(value: Value) -> String {
    match value {
        Value::Integer(number) => number.to_string(),
        Value::Text(text) => text,
        other => format!("{other:?}"),
    }
}

pub(crate) struct Cluster {
    pub(crate) simulated: testing::Cluster,
    directory: TempDir,
    size: u8,
    /// The end of each member's latest process.
    ends: RefCell<BTreeMap<u8, End>>,
}

impl Cluster {
    pub(crate) fn new(size: u8) -> Cluster {
        let directory = TempDir::new().unwrap();
        Cluster {
            simulated: testing::Cluster::new(size.into(), size),
            directory,
            size,
            ends: RefCell::default(),
        }
    }

    pub(crate) fn path(&self, number: u8) -> PathBuf {
        self.directory.path().join(number.to_string())
    }

    /// Starts a member, and kills its former process.
    pub(crate) async fn start<A: Application>(
        &self,
        number: u8,
    ) -> Result<Member<Sqlite<A>>, StartError> {
        let options = self.simulated.options(number).replace_if_lost(true);
        // The tasks of a killed process can still write to a real file.
        let end = self.ends.borrow_mut().remove(&number);
        if let Some(end) = end {
            end.await;
        }
        let member = Member::start(options, Sqlite::open(self.path(number)).unwrap()).await?;
        let process = member.clone();
        let end = async move { drop(process.stop(None).await) };
        self.ends.borrow_mut().insert(number, Box::pin(end));
        Ok(member)
    }

    pub(crate) async fn start_all<A: Application>(&self) -> Vec<Member<Sqlite<A>>> {
        let mut members = Vec::new();
        for number in 0..self.size {
            members.push(self.start(number).await.unwrap());
        }
        members
    }
}

pub(crate) async fn eventually<T>(mut attempt: impl AsyncFnMut() -> Option<T>) -> T {
    for _ in 0..1200 {
        if let Some(result) = attempt().await {
            return result;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    panic!("it does not happen in time");
}

pub(crate) async fn execute<A>(member: &Member<Sqlite<A>>, sql: &str) -> Output
where
    A: Application<Command = String, Output = Vec<String>, Rejection = DataError>,
{
    eventually(async || match member.propose(sql.to_owned()).await {
        Err(ProposeError::NotExecuted(_)) => None,
        outcome => Some(outcome.unwrap()),
    })
    .await
}

/// Returns the rows of a query, which all members must agree on.
pub(crate) async fn query<A: Application>(
    members: &[Member<Sqlite<A>>],
    sql: &'static str,
) -> Vec<String> {
    let mut results = Vec::new();
    for member in members {
        results.push(eventually(async || member.query(move |db| rows(db, sql)).await.ok()).await);
    }
    results.dedup();
    assert_eq!(results.len(), 1, "{results:?}");
    results.remove(0)
}

/// Returns the only member of a cluster that is restored from a backup of `member`.
pub(crate) async fn restored<A: Application>(
    member: &Member<Sqlite<A>>,
) -> (Cluster, Member<Sqlite<A>>) {
    let mut backup = Vec::new();
    member.backup(&mut backup).await.unwrap();
    let cluster = Cluster::new(1);
    let database = Sqlite::<A>::open(cluster.path(0)).unwrap();
    restore(&cluster.simulated.options(0), database, &backup[..]).await.unwrap();
    let member = cluster.start(0).await.unwrap();
    (cluster, member)
}
