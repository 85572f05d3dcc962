//! Tests of the application: without a cluster, with a backup, and under simulated faults.

use std::path::Path;
use std::time::Duration;

use replicated_sqlite::bank::{Balance, Bank, Command, MAX_NAME_BYTES, Rejection, balances};
use tempfile::tempdir;
use tenure_backup::{ContinuousBackup, Encryption, Settings, Target};
use tenure_runtime::{Context, Member, Options, StateMachine};
use tenure_sqlite::{Application, Sqlite};
use tenure_testkit::{Random, Simulation};

use crate::sqlite3;

type Db = Sqlite<Bank>;

/// The account with the largest balance.
const RICH: i64 = i64::MAX - 1;

fn open(id: i64, name: &str, balance: i64) -> Command {
    Command::Open { id, name: name.to_owned(), balance }
}

fn transfer(id: i64, payer: i64, payee: i64, amount: i64) -> Command {
    Command::Transfer { id, payer, payee, amount }
}

fn hold(id: i64, account: i64, amount: i64) -> Command {
    Command::Hold { id, account, amount, seconds: 1 }
}

fn rows(bank: &Db) -> Vec<Balance> {
    balances(&bank.snapshot().unwrap()).unwrap()
}

#[test]
fn hostile_commands_are_rejected_and_change_nothing() {
    use Rejection::{Constraint, Duplicate, InvalidName, NoAccount, Overflow};
    let directory = tempdir().unwrap();
    let mut bank = Db::open(directory.path().join("db")).unwrap();
    let mut context = Context::default();
    context.feature_level = 2;
    bank.on_upgrade(&mut context).unwrap();
    bank.apply(&mut context, &open(1, "ann", 10)).unwrap();
    bank.apply(&mut context, &open(2, "bob", 0)).unwrap();
    for (command, expected) in [
        (open(i64::MAX, "last", 0), Err(Overflow)),
        (open(RICH, "'); DROP TABLE account; --", i64::MAX), Ok(i64::MAX)),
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
        (transfer(9, 1, 2, 4), Ok(6)),
        (transfer(9, 1, 2, 4), Err(Duplicate)),
        (transfer(1, 1, 2, 7), Err(Constraint)),
        (transfer(1, 1, 1, 1), Err(Constraint)),
        (transfer(1, 1, 2, i64::MIN), Err(Constraint)),
        (transfer(1, 3, 2, 1), Err(NoAccount)),
        (transfer(1, 1, RICH, 1), Err(Overflow)),
        (hold(1, 1, 7), Err(Constraint)),
        (hold(1, 1, i64::MIN), Err(Overflow)),
        (hold(1, RICH, 5), Ok(i64::MAX - 5)),
        (Command::Deposit { account: RICH, amount: 1 }, Err(Overflow)),
        (Command::Release { hold: 1 }, Err(NoAccount)),
        (transfer(1, 1, 2, 6), Ok(0)),
    ] {
        let before = rows(&bank);
        assert_eq!(bank.apply(&mut context, &command), expected, "{command:?}");
        assert_eq!(rows(&bank) == before, expected.is_err(), "{command:?}");
    }
}

#[tokio::test]
async fn the_continuous_backup_restores_imported_rows_and_later_commands() {
    let directory = tempdir().unwrap();
    let root = directory.path();
    let bank = |name: &str| Db::open(root.join(format!("{name}.sqlite"))).unwrap();
    let options = |name: &str| {
        let cluster = format!("{name}=unix://{}/{name}.sock", root.display());
        Options::new(name, root.join(name), &cluster).snapshot_entries(8)
    };
    let url = format!("file://{}/backup", root.display());
    let backup = ContinuousBackup::open(&url, Encryption::none()).unwrap();
    let accounts = "INSERT INTO account VALUES (1, 'ann', 100), (2, 'bob', 0)";
    sqlite3(&root.join("old.sqlite"), &[Bank::SCHEMA, accounts]);
    tenure_runtime::import(&options("old").max_feature_level(1), bank("old")).await.unwrap();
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
}

fn generate(random: &mut Random, _: &Db) -> Command {
    let kind = random.below(5);
    let mut number = |bound| match random.below(20) {
        0 => i64::MIN,
        1 => i64::MAX,
        _ => random.below(bound) as i64 - 1,
    };
    match kind {
        0 => open(number(5), &number(20).to_string(), number(100)),
        1 => Command::Deposit { account: number(5), amount: number(20) },
        2 => hold(number(50), number(5), number(20)),
        _ => transfer(number(200), number(5), number(5), number(50)),
    }
}

#[test]
fn the_members_agree_under_simulated_faults() {
    let open = |directory: &Path| Db::open(directory.join("db")).unwrap();
    let report = Simulation::with_database(open, generate, rows)
        .invariant("no balance is negative", |bank| rows(bank).iter().all(|it| it.balance >= 0))
        .run(0..20);
    assert!(report.power_losses > 0 && report.snapshots_installed > 0, "{report:?}");
}
