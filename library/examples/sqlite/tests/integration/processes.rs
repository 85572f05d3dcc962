//! Runs members as real processes, and kills them with SIGKILL.

use std::fs;
use std::io::{BufRead, BufReader, Lines, Write};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

use replicated_sqlite::bank::SCHEMA;
use tempfile::tempdir;

use crate::sqlite3;

const NAMES: [&str; 3] = ["a", "b", "c"];
/// The data to import. It exceeds SQLite's cache, so a load writes to the WAL before its commit.
const DATA: &str = "INSERT INTO account VALUES (1, 'ann', 1000), (2, 'bob', 0);
    INSERT INTO transfer SELECT -value, 2, 1, 1 << 62 FROM generate_series(1, 150000)";

/// Returns the command line of the member `number`, in a cluster of `size` members.
fn program(directory: &Path, action: &str, number: usize, size: usize) -> Command {
    let urls = NAMES.map(|name| format!("{name}=unix://{name}.sock"));
    let mut command = Command::new(env!("CARGO_BIN_EXE_replicated-sqlite"));
    command.args([action, NAMES[number], &urls[..size].join(",")]).current_dir(directory);
    command.env("SNAPSHOT_ENTRIES", "20").env("TMPDIR", directory);
    command
}

#[track_caller]
fn wait_until(mut condition: impl FnMut() -> bool) {
    let start = Instant::now();
    while !condition() {
        assert!(start.elapsed() < Duration::from_secs(120), "timed out");
        std::thread::sleep(Duration::from_millis(5));
    }
}

struct Process {
    child: Child,
    output: Lines<BufReader<ChildStdout>>,
}

impl Process {
    fn spawn(mut command: Command) -> Process {
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let output = BufReader::new(child.stdout.take().unwrap()).lines();
        Process { child, output }
    }

    fn send(&mut self, request: impl AsRef<[u8]>) {
        self.child.stdin.as_mut().unwrap().write_all(&[request.as_ref(), b"\n"].concat()).unwrap();
    }

    fn receive(&mut self) -> Result<Vec<String>, String> {
        let mut rows = Vec::new();
        loop {
            let line = self.output.next().expect("the member is running").unwrap();
            match line.as_str() {
                "ok" => return Ok(rows),
                _ if line.starts_with("error") => return Err(line),
                _ => rows.push(line),
            }
        }
    }

    fn run(&mut self, request: impl AsRef<[u8]>) -> Result<Vec<String>, String> {
        self.send(request);
        self.receive()
    }

    /// Repeats a request until it succeeds, for example after an election.
    fn retry(&mut self, request: &str) -> Vec<String> {
        let mut rows = None;
        wait_until(|| {
            rows = self.run(request).ok();
            rows.is_some()
        });
        rows.unwrap()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }
}

/// Imports a database, and adds two members, which are killed while they load it.
fn import_and_grow(directory: &Path) -> Vec<Process> {
    let path = directory.join("a.sqlite");
    sqlite3(&path, &["PRAGMA page_size = 1024", SCHEMA, DATA]);
    let original = fs::read(&path).unwrap();
    let refusal = program(directory, "start", 0, 1).output().unwrap();
    assert!(String::from_utf8_lossy(&refusal.stderr).contains("`import`"), "{refusal:?}");
    assert!(fs::read(&path).unwrap() == original, "a refused database is unchanged");

    assert!(program(directory, "import", 0, 1).status().unwrap().success());
    let mut members = vec![Process::spawn(program(directory, "start", 0, 1))];
    for (number, name) in NAMES.iter().enumerate().skip(1) {
        members[0].retry(&format!("add unix://{name}.sock"));
        let join = || Process::spawn(program(directory, "join", number, number + 1));
        let loading = join();
        let wal = directory.join(format!("{name}.sqlite-wal"));
        wait_until(|| wal.metadata().is_ok_and(|file| file.len() > 200_000));
        drop(loading);
        members.push(join());
        assert_eq!(members[number].retry("accounts"), ["1 ann 1000", "2 bob 0"]);
        wait_until(|| members[0].retry("members").iter().all(|line| line.ends_with("voter")));
    }
    members
}

#[test]
fn a_database_is_imported_replicated_backed_up_and_restored_under_kills() {
    let old = tempdir().unwrap();
    let start = |directory, number| Process::spawn(program(directory, "start", number, 3));
    let mut members = import_and_grow(old.path());
    let mut balance = 0;
    // The first victim catches up from the log. The others miss enough to need a snapshot.
    for (victim, deposits) in [(0, 5), (1, 100), (2, 100)] {
        let mut doomed = Some(members.remove(0));
        (0..deposits).for_each(|_| members[0].send("deposit 2 1"));
        for _ in 0..deposits {
            balance += 1;
            assert_eq!(members[0].receive().unwrap(), [balance.to_string()]);
            drop(doomed.take());
        }
        members.push(start(old.path(), victim));
        assert_eq!(members[2].retry("accounts")[1], format!("2 bob {balance}"));
    }
    members.clear();
    members.extend([0, 1, 2].map(|number| start(old.path(), number)));
    assert_eq!(members[0].run("transfer 1 1 2 95").unwrap(), ["905"]);
    members[1].retry("accounts");
    members[1].run("backup bank.backup").unwrap();
    members.clear();
    for file in fs::read_dir(old.path()).unwrap() {
        let path = file.unwrap().path();
        let expected = ["sqlite", "sqlite-wal", "sqlite-shm", "raft", "sock", "backup"];
        assert!(expected.iter().any(|it| path.extension() == Some(it.as_ref())), "{path:?}");
    }

    let new = tempdir().unwrap();
    for number in 0..3 {
        let mut restore = program(new.path(), "restore", number, 3);
        assert!(restore.arg(old.path().join("bank.backup")).status().unwrap().success());
    }
    for member in &mut [0, 1, 2].map(|number| start(new.path(), number)) {
        assert_eq!(member.retry("accounts"), ["1 ann 905", "2 bob 300"]);
    }
    let hash = |path: &Path| sqlite3(path, &[".sha3sum transfer", "PRAGMA integrity_check"]);
    assert_eq!(hash(&new.path().join("c.sqlite")), hash(&old.path().join("a.sqlite")));
}

#[test]
fn malformed_requests_get_errors() {
    let directory = tempdir().unwrap();
    let mut member = Process::spawn(program(directory.path(), "start", 0, 1));
    assert_eq!(member.run("open 1 ann 5").unwrap(), ["5"]);
    let huge = format!("open 2 {} 0", "x".repeat(100_000));
    let requests: [&[u8]; 5] =
        [b"", b"\xff", b"deposit 1 9223372036854775808", b"backup a.sqlite", huge.as_bytes()];
    for request in requests {
        member.run(request).unwrap_err();
    }
    assert_eq!(member.run("deposit 1 1").unwrap(), ["6"]);
}
