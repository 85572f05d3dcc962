//! Runs members as real processes, and kills them with SIGKILL.

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::Command;

use replicated_sqlite::bank::Bank;
use serde_json::{Value, json};
use tempfile::tempdir;
use tenure_sqlite::{Application, rusqlite};

use crate::process::{NAMES, Process, other_program, program, wait_until};
use crate::sqlite3;

/// The data to import. It exceeds SQLite's cache, so a load writes to the WAL before its commit.
const DATA: &str = "INSERT INTO account VALUES (1, 'ann', 1000), (2, 'bob', 0);
    INSERT INTO transfer SELECT -value, 2, 1, 1 << 62 FROM generate_series(1, 150000)";

fn deposit() -> Value {
    json!({ "Deposit": { "account": 2, "amount": 1 } })
}

fn hold(seconds: u32) -> Value {
    json!({ "Hold": { "id": 1, "account": 2, "amount": 1, "seconds": seconds } })
}

fn start(directory: &Path, number: usize) -> Process {
    Process::serve(program(directory, "start", number, 3))
}

fn start_with_account(directory: &Path) -> Vec<Process> {
    let members: Vec<_> = (0..3).map(|number| start(directory, number)).collect();
    members[0].execute("open", &json!({ "Open": { "id": 2, "name": "bob", "balance": 0 } }));
    members
}

/// Imports a database, and adds two members, which are killed while they load it.
fn import_and_grow(directory: &Path) -> Vec<Process> {
    let path = directory.join("a.sqlite");
    sqlite3(&path, &["PRAGMA page_size = 1024", Bank::SCHEMA, DATA]);
    let mut database = rusqlite::Connection::open(&path).unwrap();
    let transaction = database.transaction().unwrap();
    Bank::on_upgrade(&transaction, &mut Default::default()).unwrap();
    transaction.commit().unwrap();
    drop(database);
    let original = fs::read(&path).unwrap();
    let refusal = program(directory, "start", 0, 3).arg("127.0.0.1:0").output().unwrap();
    assert!(String::from_utf8_lossy(&refusal.stderr).contains("`import`"), "{refusal:?}");
    assert!(fs::read(&path).unwrap() == original, "a refused database is unchanged");

    assert!(program(directory, "import", 0, 1).status().unwrap().success());
    let mut members = vec![Process::serve(program(directory, "start", 0, 1))];
    for (number, name) in NAMES.iter().enumerate().skip(1) {
        members[0].admin("GET /admin/health", "");
        members[0]
            .admin("POST /admin/members", &format!(r#"{{"peer_url": "unix://{name}.sock"}}"#));
        let join = || Process::serve(program(directory, "join", number, number + 1));
        let loading = join();
        let wal = directory.join(format!("{name}.sqlite-wal"));
        wait_until(|| wal.metadata().is_ok_and(|file| file.len() > 200_000));
        drop(loading);
        members.push(join());
        assert_eq!(members[number].balances(), [1000, 0]);
        members[0].wait_for_voters(number + 1);
    }
    members
}

#[test]
fn a_database_is_imported_replicated_backed_up_and_restored_under_kills() {
    let old = tempdir().unwrap();
    let mut members = import_and_grow(old.path());
    let mut balance = 0;
    // The first victim catches up from the log. The others miss enough to need a snapshot.
    for (victim, deposits) in [(0, 5), (1, 100), (2, 100)] {
        let doomed = members.remove(0);
        let header = format!("Idempotency-Key: {}", balance + 1);
        let _in_flight = doomed.send("POST /commands", &header, &deposit().to_string());
        drop(doomed);
        for _ in 0..deposits {
            balance += 1;
            assert_eq!(members[0].execute(&balance.to_string(), &deposit()), balance);
        }
        members.push(start(old.path(), victim));
        assert_eq!(members[2].execute("1", &deposit()), 1);
    }
    members.clear();
    members.extend([0, 1, 2].map(|number| start(old.path(), number)));
    let backup = members[1].retry("GET /admin/backup", "Authorization: Bearer secret", "");
    members.clear();

    let new = tempdir().unwrap();
    fs::write(new.path().join("backup"), backup).unwrap();
    for number in 0..3 {
        assert!(
            program(new.path(), "restore", number, 3).arg("backup").status().unwrap().success()
        );
    }
    for member in &[0, 1, 2].map(|number| start(new.path(), number)) {
        assert_eq!(member.execute("7", &deposit()), 7);
        assert_eq!(member.balances(), [1000, 205]);
    }
    let hash = |path: &Path| sqlite3(path, &[".sha3sum transfer", "PRAGMA integrity_check"]);
    assert_eq!(hash(&new.path().join("c.sqlite")), hash(&old.path().join("a.sqlite")));
}

#[test]
fn members_that_lose_their_files_are_replaced_and_the_last_database_is_adopted() {
    let directory = tempdir().unwrap();
    let mut members = start_with_account(directory.path());
    for balance in 1..=50 {
        members[0].execute(&balance.to_string(), &deposit());
    }
    let remove = |pattern: &str| {
        let mut shell = Command::new("sh");
        shell.args(["-c", &format!("rm -r {pattern}")]).current_dir(directory.path());
        assert!(shell.status().unwrap().success());
    };
    for (number, lost) in ["a.sqlite*", "b.sqlite* b.raft", "c.sqlite*"].into_iter().enumerate() {
        drop(members.remove(0));
        remove(lost);
        members.push(start(directory.path(), number));
        assert_eq!(members[2].balances(), [50]);
        members[2].wait_for_voters(3);
    }
    assert_eq!(members[0].execute("hold", &hold(3)), 49);
    members.clear();
    remove("*.raft");
    assert!(program(directory.path(), "adopt", 0, 1).status().unwrap().success());
    let member = Process::serve(program(directory.path(), "start", 0, 1));
    wait_until(|| member.balances() == [50]);
}

#[test]
fn events_are_streamed_until_a_graceful_shutdown() {
    let directory = tempdir().unwrap();
    let mut members = start_with_account(directory.path());
    members[1].balances();
    let lines = BufReader::new(members[1].send("GET /events", "A: b", "")).lines();
    let mut events =
        lines.filter_map(|line| Some(line.unwrap().strip_prefix("data: ")?.to_owned()));
    assert_eq!(events.next().unwrap(), r#"[{"account":2,"balance":0}]"#);
    members[2].execute("deposit", &deposit());
    members[2].execute("hold", &hold(1));
    for balance in [1, 0, 1] {
        assert_eq!(events.next().unwrap(), format!(r#"{{"account":2,"balance":{balance}}}"#));
    }
    let terminate = format!("kill {}", members[1].child.id());
    assert!(Command::new("sh").args(["-c", &terminate]).status().unwrap().success());
    assert_eq!(events.next(), None);
    assert!(members[1].child.wait().unwrap().success());
}

#[test]
fn a_stream_of_events_resumes_at_another_member() {
    let directory = tempdir().unwrap();
    let members = start_with_account(directory.path());
    let first = |member: usize, header: &str, field: &str| {
        let mut lines = BufReader::new(members[member].send("GET /events", header, "")).lines();
        lines.find_map(|line| Some(line.unwrap().strip_prefix(field)?.to_owned())).unwrap()
    };
    members[1].balances();
    let resume = format!("Last-Event-ID: {}", first(1, "A: b", "id: "));
    members[2].execute("deposit", &deposit());
    assert_eq!(first(2, &resume, "data: "), r#"{"account":2,"balance":1}"#);
    assert_eq!(first(2, "Last-Event-ID: 7", "data: "), r#"[{"account":2,"balance":1}]"#);
}

#[test]
fn bad_requests_get_errors() {
    let directory = tempdir().unwrap();
    let members = start_with_account(directory.path());
    let huge = json!({ "Open": { "id": 3, "name": "x".repeat(100_000), "balance": 0 } });
    for (request, header, body, status) in [
        ("GET /admin/backup", "Authorization: Bearer wrong", String::new(), 401),
        ("POST /commands", "A: b", deposit().to_string(), 400),
        ("POST /commands", "Idempotency-Key: 1", "{".to_owned(), 400),
        ("POST /commands", "Idempotency-Key: open", deposit().to_string(), 422),
        ("POST /commands", "Idempotency-Key: 2", huge.to_string(), 422),
        ("POST /commands", "Idempotency-Key: 3", hold(1).to_string(), 409),
    ] {
        assert_eq!(members[1].call(request, header, &body).0, status, "{header}");
    }
}

#[test]
#[ignore = "needs the example of the last release in OLD_EXAMPLE: see the stage `embedding`"]
fn a_cluster_of_the_last_release_is_upgraded_one_member_at_a_time() {
    let path = std::env::var("OLD_EXAMPLE").unwrap();
    let directory = tempdir().unwrap();
    let start_old =
        |number| Process::serve(other_program(&path, directory.path(), "start", number, 3));
    let start_new = |number| start(directory.path(), number);
    let mut members = Vec::from([0, 1, 2].map(start_old));
    members[0].execute("open", &json!({ "Open": { "id": 2, "name": "bob", "balance": 0 } }));

    // Two members are upgraded, one of them is rolled back, and then the upgrade is completed.
    let mut balance = 0;
    for (number, is_upgrade) in [(0, true), (1, true), (1, false), (2, true), (1, true)] {
        drop(members.remove(number));
        // The stopped member misses enough to need a snapshot.
        for _ in 0..100 {
            balance += 1;
            assert_eq!(members[0].execute(&balance.to_string(), &deposit()), balance);
        }
        members.insert(number, if is_upgrade { start_new(number) } else { start_old(number) });
        assert_eq!(members[number].execute("1", &deposit()), 1, "the key is remembered");
        assert_eq!(members[number].balances(), [balance]);
    }
    for member in &members {
        assert_eq!(member.execute("hold", &hold(1)), balance - 1);
    }
    wait_until(|| members[2].balances() == [balance]);
}
