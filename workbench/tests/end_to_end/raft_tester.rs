//! `tenure lab test` on real processes: its reports, and programs that misbehave.

use std::fs;
use std::io::{BufRead, BufReader, Read};
use std::path::Path;
use std::process::{Command, Stdio};

const WORKBENCH: &str = env!("CARGO_BIN_EXE_tenure-workbench");
/// Shell functions that write a valid `init_ok`, and an `idle` with more fields.
const PRELUDE: &str = r#"
ok() { echo '{"src":"n1","dest":"c0","body":{"type":"init_ok","lockstep":1,"election_timeout":300}}'; }
idle() { echo '{"src":"n1","dest":"lab","body":{"type":"idle"'"$1"'}}'; }
"#;

fn tester(directory: &Path, flags: &str, program: &[&str]) -> Command {
    let mut command = Command::new(WORKBENCH);
    command.current_dir(directory).args(["lab", "test", "--junit", "junit.xml"]);
    command.args(flags.split(' ')).arg("--").args(program);
    command
}

/// Returns the exit status and stdout.
fn test(directory: &Path, flags: &str, program: &[&str]) -> (Option<i32>, String) {
    let output = tester(directory, flags, program).output().unwrap();
    (output.status.code(), String::from_utf8(output.stdout).unwrap())
}

#[test]
fn a_failure_is_reported_and_replayed() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let read = |name: &str| fs::read_to_string(directory.join(name)).unwrap();
    let program = [WORKBENCH, "lab", "node", "--mistake", "match-own-log"];
    let (status, text) = test(directory, "--seeds 1", &program);
    assert_eq!(status, Some(1), "{text}");
    let replay = "--script raft-reports/replication-1.txt";
    assert!(text.contains(&format!("Replay: tenure lab test {replay} --")), "{text}");
    assert!(read("junit.xml").contains(r#"tests="5" failures="1" errors="0" skipped="3""#));

    test(directory, "--stage replication --seeds 2 --jobs 2 --reports again", &program);
    assert_eq!(read("raft-reports/replication-1.txt"), read("again/replication-1.txt"));

    let cause = text.lines().find(|line| line.starts_with("  At ")).unwrap();
    assert!(test(directory, replay, &program).1.contains(cause));
    assert_eq!(test(directory, replay, &program[..3]).0, Some(0));
    assert_eq!(test(directory, "--script junit.xml", &program).0, Some(2));
    assert_eq!(test(directory, "--seed 1", &["./missing"]).0, Some(2));
}

#[test]
fn a_misbehaving_program_gets_an_error_with_its_node_and_line() {
    let flood = r#"ok; yes '{"src":"n1","dest":"n2","body":{"type":"x"}}'"#;
    let varying = r#"while read line; do ok; idle ",\"pid\":$$,$state"; done"#;
    for (script, rule, explanation) in [
        ("exit 3", "Exit", "ended with exit status: 3"),
        ("sleep 600 & exit 3", "Exit", "ended with exit status: 3"),
        ("sleep 600", "Hang", "wrote no idle within 1 s"),
        ("ok; echo hello; cat", "Protocol", "at line 2 of its output, wrote an invalid line"),
        ("idle; cat", "Protocol", "init_ok must come before idle"),
        (r"printf '<b>\033[2J\n'; cat", "Protocol", "<b>\u{fffd}[2J"),
        (flood, "Flood", "more than 1000 lines"),
        ("yes | tr -d '\n'", "Flood", "a line of over 4 MiB"),
        ("yes >&2", "Flood", "4 MiB to stderr"),
        (varying, "Determinism", "line 2 of its output was first"),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let state = r#"state='"state":{"role":"follower","term":0}'"#;
        fs::write(directory.path().join("node"), format!("{PRELUDE}{state}\n{script}")).unwrap();
        let flags = format!("--no-shrink --step-timeout {}", if rule == "Hang" { 1 } else { 60 });
        let (status, text) = test(directory.path(), &flags, &["sh", "node"]);
        assert_eq!(status, Some(1), "{script}: {text}");
        for part in [&format!("seed 1: {rule}\n"), " ms, n1", explanation] {
            assert!(text.contains(part), "{script}: {text}");
        }
        let junit = fs::read_to_string(directory.path().join("junit.xml")).unwrap();
        assert!(!junit.contains("<b>") && !junit.contains('\x1b'), "{junit}");
    }
}

#[test]
fn no_process_outlives_a_tester_that_is_killed() {
    let directory = tempfile::tempdir().unwrap();
    let fifo = directory.path().join("fifo");
    assert!(Command::new("mkfifo").arg(&fifo).status().unwrap().success());
    let script = "read line && { (sleep 60; echo survived) & echo started; wait; } >fifo";
    // `timeout` creates a process group of its own.
    let program = ["timeout", "600", "sh", "-c", script];
    let mut command = tester(directory.path(), "--step-timeout 600", &program);
    let mut child = command.stdout(Stdio::null()).spawn().unwrap();
    let mut fifo = BufReader::new(fs::File::open(fifo).unwrap());
    let mut text = String::new();
    fifo.read_line(&mut text).unwrap();
    child.kill().unwrap();
    child.wait().unwrap();
    // The FIFO ends when the node and its descendants have ended.
    fifo.read_to_string(&mut text).unwrap();
    assert_eq!(text, "started\n");
    let junit = fs::read_to_string(directory.path().join("junit.xml")).unwrap();
    assert!(junit.contains(r#"errors="5""#), "{junit}");
}

#[test]
fn a_starter_overwrites_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let mut command = Command::new(WORKBENCH);
    command.args(["lab", "starter", "rust"]).arg(directory.path());
    assert!(command.output().unwrap().status.success());
    let file = directory.path().join("src/main.rs");
    fs::write(&file, "mine").unwrap();
    assert_eq!(command.output().unwrap().status.code(), Some(2));
    assert_eq!(fs::read_to_string(file).unwrap(), "mine");
}

#[test]
fn an_exemption_is_disclosed_and_can_be_forbidden() {
    let directory = tempfile::tempdir().unwrap();
    let script = r#""$0" lab node | while read -r line; do
        case $line in *init_ok*) line=${line%??}',"ordered_links":true}}' ;; esac
        echo "$line"
    done"#;
    for (flags, expected) in [("--seeds 1", 0), ("--strict", 1)] {
        let flags = format!("--stage election {flags}");
        let (status, text) = test(directory.path(), &flags, &["sh", "-c", script, WORKBENCH]);
        assert_eq!(status, Some(expected), "{text}");
        let junit = fs::read_to_string(directory.path().join("junit.xml")).unwrap();
        assert!(junit.contains("declares ordered_links"), "{junit}");
    }
}
