//! Tests of the adapter, with an application that uses each of its features.

use std::path::Path;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tempfile::tempdir;
use tenure_redb::redb::{self, ReadTransaction, ReadableTable, TableDefinition};
use tenure_redb::{AnyTable, Application, Deadline, Error, Query, Redb, Tables};
use tenure_runtime::testing::Cluster;
use tenure_runtime::{ClusterTime, Context, Failure, Member, ProposeError, StateMachine, WallTime};
use tenure_testkit::{Random, Simulation};

const STOCK: TableDefinition<&str, u64> = TableDefinition::new("stock");
const DEADLINES: TableDefinition<(u64, &str), ()> = TableDefinition::new("deadlines");

#[derive(Clone, Debug, Serialize, Deserialize)]
enum Command {
    /// Changes the stock of items, all or none, and empties them a second later.
    Change(Vec<(String, i64)>),
    Expire,
}

struct Store;

impl Application for Store {
    type Command = Command;
    type Output = ();
    type Rejection = String;
    type Event = u64;
    const FEATURE_LEVEL: u8 = 2;
    const TABLES: &[&dyn AnyTable] = &[&STOCK, &DEADLINES];

    fn apply(
        tables: &Tables,
        context: &mut Context<u64>,
        command: &Command,
    ) -> Result<(), Error<String>> {
        let mut stock = tables.open(STOCK)?;
        let mut deadlines = tables.open(DEADLINES)?;
        let Command::Change(changes) = command else {
            let first =
                deadlines.first()?.map(|(key, _)| (key.value().0, key.value().1.to_owned()));
            if let Some((time, item)) = first.filter(|(time, _)| *time <= context.time.0) {
                deadlines.remove((time, item.as_str()))?;
                stock.remove(item.as_str())?;
            }
            return Ok(());
        };
        for (item, change) in changes {
            let old = stock.remove(item.as_str())?.map_or(0, |count| count.value());
            let new = old.checked_add_signed(*change).ok_or(Error::Rejected(item.clone()))?;
            stock.insert(item.as_str(), new)?;
            deadlines
                .insert((context.time.0 / 1_000_000 * 1_000_000 + 1_000_000, item.as_str()), ())?;
            context.notify(new);
        }
        Ok(())
    }

    fn on_upgrade(tables: &Tables, _: &mut Context<u64>) -> Result<(), redb::Error> {
        tables.open(STOCK)?.insert("gift", 1)?;
        Ok(())
    }

    fn next_timer(db: &ReadTransaction) -> Result<Option<(ClusterTime, Command)>, redb::Error> {
        let deadlines = db.open_table(DEADLINES)?;
        Ok(deadlines.first()?.map(|(key, _)| (ClusterTime(key.value().0), Command::Expire)))
    }
}

fn read_stock(db: &ReadTransaction) -> Result<Vec<(String, u64)>, redb::Error> {
    let table = db.open_table(STOCK)?;
    let rows = table.iter()?.map(|row| row.map(|(key, value)| (key.value().into(), value.value())));
    Ok(rows.collect::<Result<_, _>>()?)
}

fn stock(database: &Redb<Store>) -> Vec<(String, u64)> {
    read_stock(&database.snapshot().unwrap()).unwrap()
}

fn change(changes: &[(&str, i64)]) -> Command {
    Command::Change(changes.iter().map(|&(item, change)| (item.to_owned(), change)).collect())
}

#[test]
fn the_adapter_passes_the_conformance_suite_and_the_simulation() {
    let open = |directory: &Path| Redb::<Store>::open(directory.join("db")).unwrap();
    let generate = |random: &mut Random, _: &Redb<Store>| {
        change(
            &[(); 3].map(|()| (random.pick(&["a", "b", "c"]), random.below(9).cast_signed() - 3)),
        )
    };
    let report = Simulation::with_database(open, generate, stock).run(0..6);
    let counts =
        [report.database_crashes, report.crashes, report.snapshots_installed, report.retries];
    assert!(!counts.contains(&0), "{report:?}");
}

#[test]
fn a_rejected_command_leaves_no_rows_and_no_events() {
    let directory = tempdir().unwrap();
    let mut database = Redb::<Store>::open(directory.path().join("db")).unwrap();
    let mut context = Context::default();
    assert_eq!(database.apply(&mut context, &change(&[("a", 5)])), Ok(()));
    assert_eq!(context.take_events(), [5]);
    let before = (stock(&database), database.state_hash());
    let output = database.apply(&mut context, &change(&[("a", 1), ("b", 2), ("a", -7)]));
    assert_eq!((output, context.take_events()), (Err("a".to_owned()), Vec::new()));
    assert_eq!((stock(&database), database.state_hash()), before);
}

#[test]
fn an_interrupted_creation_is_repeated() {
    let directory = tempdir().unwrap();
    std::fs::write(directory.path().join("db.new"), [0; 4096]).unwrap();
    assert_eq!(stock(&Redb::open(directory.path().join("db")).unwrap()), []);
    assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 1);
}

/// Changes a closed database behind its member's back.
fn insert(path: &Path, table: TableDefinition<&str, u64>, item: &str) {
    let database = redb::Database::create(path).unwrap();
    let transaction = database.begin_write().unwrap();
    transaction.open_table(table).unwrap().insert(item, 7).unwrap();
    transaction.commit().unwrap();
}

#[tokio::test(start_paused = true)]
async fn existing_rows_are_imported_and_later_ones_are_refused() {
    let directory = tempdir().unwrap();
    let path = directory.path().join("db");
    let open = || Redb::<Store>::open(&path);
    let cluster = Cluster::new(1, 1);
    insert(&path, STOCK, "old");
    tenure_runtime::import(&cluster.options(0), open().unwrap()).await.unwrap();
    let member = cluster.start(0, open().unwrap()).await.unwrap();
    assert_eq!(member.query(read_stock).await.unwrap(), [("old".to_owned(), 7)]);
    member.shutdown().await.unwrap();

    insert(&path, STOCK, "smuggled");
    let error = cluster.start(0, open().unwrap()).await.unwrap_err().to_string();
    assert!(error.contains("changed outside a command"), "{error}");
    insert(&path, TableDefinition::new("other"), "unlisted");
    assert!(open().unwrap_err().to_string().contains("not in TABLES"));
}

/// Orders that each take one item at a wall-clock time. The migration sets the stock to `GIFT`, and
/// fails for 0.
struct Orders<const LEVEL: u8, const GIFT: u64>;

#[derive(Clone, Debug, Serialize, Deserialize)]
enum Order {
    Supply(String),
    Schedule { item: String, delay_s: u64 },
    Take { item: String, due: u64 },
    OpenTwice,
}

impl<const LEVEL: u8, const GIFT: u64> Application for Orders<LEVEL, GIFT> {
    type Command = Order;
    type Output = ();
    type Rejection = ();
    type Event = ();
    const FEATURE_LEVEL: u8 = LEVEL;
    const TABLES: &[&dyn AnyTable] = &[&STOCK, &DEADLINES];

    fn apply(tables: &Tables, context: &mut Context, order: &Order) -> Result<(), Error<()>> {
        let mut stock = tables.open(STOCK)?;
        let mut deadlines = tables.open(DEADLINES)?;
        match order {
            Order::Supply(item) => drop(stock.insert(item.as_str(), 1)?),
            Order::Schedule { item, delay_s } => {
                let due = context.wall_time.after(Duration::from_secs(*delay_s));
                deadlines.insert((due.0, item.as_str()), ())?;
            }
            Order::Take { item, due } => {
                deadlines.remove((*due, item.as_str()))?.ok_or(Error::Rejected(()))?;
                stock.remove(item.as_str())?.ok_or(Error::Rejected(()))?;
            }
            Order::OpenTwice => {
                stock.insert("undone", 1)?;
                tables.open(STOCK)?;
            }
        }
        Ok(())
    }

    fn on_upgrade(tables: &Tables, _: &mut Context) -> Result<(), redb::Error> {
        tables.open(STOCK)?.insert("gift", GIFT)?;
        if GIFT == 0 { Err(std::io::Error::other("no gift").into()) } else { Ok(()) }
    }

    fn timers(db: &ReadTransaction, limit: usize) -> Result<Vec<(Deadline, Order)>, redb::Error> {
        let mut timers = Vec::new();
        for row in db.open_table(DEADLINES)?.iter()?.take(limit) {
            let key = row?.0;
            let (due, item) = key.value();
            timers.push((WallTime(due).into(), Order::Take { item: item.to_owned(), due }));
        }
        Ok(timers)
    }
}

/// Starts the only member of a cluster, and gives it the time to become the leader and to migrate.
async fn start<A: Application>(cluster: &Cluster, directory: &Path) -> Member<Redb<A>> {
    let member = cluster.start(0, Redb::open(directory.join("db")).unwrap()).await.unwrap();
    tokio::time::sleep(Duration::from_secs(5)).await;
    member
}

#[tokio::test(start_paused = true)]
async fn an_invalid_use_of_redb_rejects_its_command() {
    let (cluster, directory) = (Cluster::new(1, 1), tempdir().unwrap());
    let member = start::<Orders<1, 1>>(&cluster, directory.path()).await;
    let error = member.propose(Order::OpenTwice).await.unwrap_err();
    assert!(matches!(error, ProposeError::Rejected { failure: Failure::Invalid, .. }), "{error:?}");
    assert_eq!(member.query(read_stock).await.unwrap(), []);
}

#[tokio::test(start_paused = true)]
async fn a_rejected_timer_delays_no_other() {
    let (cluster, directory) = (Cluster::new(1, 1), tempdir().unwrap());
    let member = start::<Orders<1, 1>>(&cluster, directory.path()).await;
    let schedule = |item: &str, delay_s| Order::Schedule { item: item.to_owned(), delay_s };
    for order in [Order::Supply("b".to_owned()), schedule("a", 1), schedule("b", 2)] {
        member.propose(order).await.unwrap().unwrap();
    }
    assert_eq!(member.query(read_stock).await.unwrap().len(), 1);
    tokio::time::sleep(Duration::from_millis(2500)).await;
    assert_eq!(member.query(read_stock).await.unwrap(), []);
}

#[tokio::test(start_paused = true)]
async fn a_migration_counts_only_if_it_succeeds_and_cannot_be_edited_then() {
    let (cluster, directory) = (Cluster::new(1, 1), tempdir().unwrap());
    let directory = directory.path();
    start::<Orders<1, 0>>(&cluster, directory).await.shutdown().await.unwrap();
    let member = start::<Orders<2, 0>>(&cluster, directory).await;
    let why = member.status().await.unwrap().upgrade_failure.unwrap();
    assert!(why.contains("no gift"), "{why}");
    assert_eq!((member.feature_level(), member.query(read_stock).await.unwrap()), (1, Vec::new()));
    member.shutdown().await.unwrap();
    start::<Orders<1, 0>>(&cluster, directory).await.shutdown().await.unwrap();

    let member = start::<Orders<2, 1>>(&cluster, directory).await;
    assert_eq!(member.query(read_stock).await.unwrap(), [("gift".to_owned(), 1)]);
    member.shutdown().await.unwrap();
    let edited = Redb::<Orders<2, 2>>::open(directory.join("db")).unwrap();
    let error = cluster.start(0, edited).await.unwrap_err().to_string();
    assert!(error.contains("Undo that edit"), "{error}");
}

#[test]
fn a_compaction_shrinks_the_file_and_keeps_the_rows() {
    let directory = tempdir().unwrap();
    let path = directory.path().join("db");
    let mut database = Redb::<Store>::open(&path).unwrap();
    let mut context = Context::default();
    database.apply(&mut context, &change(&[(&"x".repeat(4 << 20), 1)])).unwrap();
    context.time = ClusterTime(5_000_000);
    for command in [change(&[("kept", 1)]), Command::Expire] {
        database.apply(&mut context, &command).unwrap();
    }
    let size = || std::fs::metadata(&path).unwrap().len();
    let before = size();
    database.compact().unwrap();
    assert!(size() < before / 4, "{} of {before} bytes", size());
    assert_eq!(stock(&database), [("kept".to_owned(), 1)]);
}
