//! Tests of the application, with commands at the limits of their types.

use std::path::Path;
use std::time::Duration;

use replicated_sqlite::bank::{Bank, Command, MAX_NAME_BYTES, Rejection, SCHEMA, compute_hash};
use tempfile::tempdir;
use tenure_backup::{ContinuousBackup, Encryption, Settings, Target};
use tenure_runtime::testing::Cluster;
use tenure_runtime::{Member, Options, StateMachine};
use tenure_testkit::{Random, Simulation};

use crate::sqlite3;

fn open(id: i64, name: &str, balance: i64) -> Command {
    Command::Open { id, name: name.to_owned(), balance }
}

fn transfer(id: i64, payer: i64, payee: i64, amount: i64) -> Command {
    Command::Transfer { id, payer, payee, amount }
}

fn hash_is_current(bank: &Bank) -> bool {
    bank.state_hash() == Some(compute_hash(bank.database().connection()).unwrap())
}

fn rows(bank: &Bank) -> Vec<String> {
    let sql = "SELECT printf('%d %Q %d', id, name, balance) FROM account UNION ALL
               SELECT printf('%d %d %d %d', id, payer, payee, amount) FROM transfer ORDER BY 1";
    let mut select = bank.database().connection().prepare_cached(sql).unwrap();
    select.query_map([], |row| row.get(0)).unwrap().map(Result::unwrap).collect()
}

#[tokio::test]
async fn hostile_commands_are_rejected_and_change_nothing() {
    use Rejection::{Constraint, Duplicate, InvalidName, NoAccount, Overflow};
    let directory = tempdir().unwrap();
    let path = directory.path().join("db");
    sqlite3(&path, &[SCHEMA, "INSERT INTO account VALUES (1, 'ann', 10), (2, 'bob', 0)"]);
    let cluster = Cluster::new(1, 1);
    tenure_runtime::import(&cluster.options(0), Bank::open(&path).unwrap()).await.unwrap();
    let member = cluster.start(0, Bank::open(&path).unwrap()).await.unwrap();
    for (command, expected) in [
        (open(i64::MAX, "'); DROP TABLE account; --", i64::MAX), Ok(i64::MAX)),
        (open(i64::MIN, "random()", 0), Ok(0)),
        (open(3, "", 0), Err(InvalidName)),
        (open(3, "ann\0", 0), Err(InvalidName)),
        (open(3, &"é".repeat(MAX_NAME_BYTES), 0), Err(InvalidName)),
        (open(3, "ann", 0), Err(Duplicate)),
        (open(1, "cy", 0), Err(Duplicate)),
        (open(3, "cy", i64::MIN), Err(Constraint)),
        (Command::Deposit { account: 1, amount: i64::MAX }, Err(Overflow)),
        (Command::Deposit { account: 1, amount: i64::MIN }, Err(Constraint)),
        (Command::Deposit { account: 3, amount: 1 }, Err(NoAccount)),
        (transfer(i64::MAX, 1, 2, 4), Ok(6)),
        (transfer(i64::MAX, 1, 2, 4), Err(Duplicate)),
        (transfer(1, 1, 2, 7), Err(Constraint)),
        (transfer(1, 1, 1, 1), Err(Constraint)),
        (transfer(1, 1, 2, i64::MIN), Err(Constraint)),
        (transfer(1, 3, 2, 1), Err(NoAccount)),
        (transfer(1, 1, i64::MAX, 1), Err(Overflow)),
        (transfer(1, 1, 2, 6), Ok(0)),
    ] {
        let before = member.read(rows).await.unwrap();
        assert_eq!(member.propose(command.clone()).await.unwrap(), expected, "{command:?}");
        assert_eq!(member.read(rows).await.unwrap() == before, expected.is_err(), "{command:?}");
        assert!(member.read(hash_is_current).await.unwrap(), "{command:?}");
    }
}

#[test]
fn a_database_on_which_members_could_stop_or_differ_is_refused() {
    let trigger = "CREATE TRIGGER t INSERT ON account BEGIN SELECT raise(ROLLBACK, 'no'); END";
    for (input, reason) in [
        ([SCHEMA, trigger], "schema.sql"),
        ([SCHEMA, "INSERT INTO account VALUES (1, CAST(x'ff' AS TEXT), 0)"], "invalid utf-8"),
        (["PRAGMA encoding = 'UTF-16'", SCHEMA], "encoding"),
    ] {
        let directory = tempdir().unwrap();
        let path = directory.path().join("db");
        sqlite3(&path, &input);
        let error = Bank::open(&path).err().expect(reason).to_string();
        assert!(error.contains(reason), "{error}");
    }
}

#[tokio::test]
async fn the_continuous_backup_restores_imported_rows_and_later_commands() {
    let directory = tempdir().unwrap();
    let root = directory.path();
    let bank = |name: &str| Bank::open(&root.join(format!("{name}.sqlite"))).unwrap();
    let options = |name: &str| {
        let cluster = format!("{name}=unix://{}/{name}.sock", root.display());
        Options::new(name, root.join(name), &cluster).snapshot_entries(8)
    };
    let url = format!("file://{}/backup", root.display());
    let backup = ContinuousBackup::open(&url, Encryption::none()).unwrap();
    let accounts = "INSERT INTO account VALUES (1, 'ann', 100), (2, 'bob', 0)";
    sqlite3(&root.join("old.sqlite"), &[SCHEMA, accounts]);
    tenure_runtime::import(&options("old"), bank("old")).await.unwrap();
    let old = Member::start(options("old").max_backup_lag_bytes(1 << 20), bank("old"));
    let old = old.await.unwrap();

    let write = async {
        // The transfers must be in the log after the base snapshot, so that they are replayed.
        while backup.restore(&options("base"), bank("base"), None, Target::Latest).await.is_err() {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        for id in 0..50 {
            old.propose(transfer(id, 1, 2, 1)).await.unwrap().unwrap();
        }
        backup.flush(&old, Settings::default(), Duration::from_secs(30)).await
    };
    tokio::select! {
        result = backup.upload(old.clone(), Settings::default()) => panic!("{result:?}"),
        flushed = tokio::time::timeout(Duration::from_secs(60), write) => assert!(flushed.unwrap()),
    }

    backup.restore(&options("new"), bank("new"), None, Target::Latest).await.unwrap();
    let new = Member::start(options("new"), bank("new")).await.unwrap();
    assert_eq!(new.read(rows).await.unwrap(), old.read(rows).await.unwrap());
    assert_eq!(new.propose(transfer(50, 1, 2, 1)).await.unwrap(), Ok(49));
    assert!(new.read(hash_is_current).await.unwrap());
}

fn generate(random: &mut Random, _: &Bank) -> Command {
    let kind = random.below(4);
    let mut number = |bound| match random.below(20) {
        0 => i64::MIN,
        1 => i64::MAX,
        _ => random.below(bound) as i64 - 1,
    };
    match kind {
        0 => open(number(5), &number(20).to_string(), number(100)),
        1 => Command::Deposit { account: number(5), amount: number(20) },
        _ => transfer(number(200), number(5), number(5), number(50)),
    }
}

#[test]
fn the_members_agree_under_simulated_faults() {
    let open = |directory: &Path| Bank::open(&directory.join("db")).unwrap();
    let simulation = Simulation::with_database(open, generate, rows)
        .invariant("the hash is that of the rows", hash_is_current);
    let has_all_situations = |seeds| {
        let report = simulation.run(0..seeds);
        let counts =
            [report.crashes, report.power_losses, report.snapshots_installed, report.retries];
        !counts.contains(&0)
    };
    assert!([3, 12, 48].into_iter().any(has_all_situations));
}
