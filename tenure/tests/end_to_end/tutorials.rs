//! The commands in `docs/start` print what the tutorials show. The tutorial for embedders is a
//! doctest of `tenure-server` instead, and `tests/raft-tester` follows `write-raft.md`.

use std::fmt::Write;
use std::path::Path;
use std::process::Command;

use tenure_launcher::free_ports;

use crate::process::Process;

const SEPARATOR: &str = "--next command--";
const DEV_PORT: u16 = 22379;

/// Runs the `$` lines of a tutorial in one shell. Each command must succeed, and print the lines
/// shown below it, in order. A leading `…` matches any beginning of a line.
async fn follow(page: &str) {
    let port = free_ports(9);
    let page = page.split(&format!(":{}", DEV_PORT / 100)).collect::<Vec<_>>().join(":@");
    let page = (0..9).fold(page, |page, at| {
        page.replace(&format!("@{}", DEV_PORT % 100 + at), &(port + at).to_string())
    });
    let page = page.replace("$ tenure dev", &format!("$ tenure dev --base-port {port}"));
    let mut steps: Vec<(&str, Vec<&str>)> = Vec::new();
    for block in page.split("```console\n").skip(1) {
        for line in block.lines().take_while(|line| *line != "```") {
            match line.strip_prefix("$ ") {
                Some(command) => steps.push((command, Vec::new())),
                None => steps.last_mut().expect("a command comes first").1.push(line),
            }
        }
    }
    let mut script = "set -e\ntrap 'kill $(jobs -p) 2>/dev/null || true' EXIT\n".to_owned();
    for (command, _) in &steps {
        writeln!(script, "{command}\necho '{SEPARATOR}'").expect("a string takes everything");
    }
    let directory = tempfile::tempdir().expect("a temporary directory");
    let binaries = Path::new(env!("CARGO_BIN_EXE_tenure")).parent().expect("a directory");
    let path = format!("{}:{}", binaries.display(), std::env::var("PATH").unwrap_or_default());
    let mut shell = Command::new("bash");
    shell.args(["-c", &script]).current_dir(&directory).env_clear().env("PATH", path);
    let mut shell = Process::start(shell, &directory.path().join("output"));
    assert!(shell.ended().await.success() && !steps.is_empty(), "{}", shell.log());
    for ((command, shown), printed) in steps.iter().zip(shell.log().split(SEPARATOR)) {
        let mut lines = printed.lines();
        for shown in shown {
            let is_it = |line: &str| {
                shown.strip_prefix('…').map_or(line == *shown, |end| line.ends_with(end))
            };
            assert!(lines.any(is_it), "`{command}` does not print {shown:?}:{printed}");
        }
    }
}

#[tokio::test]
async fn the_tutorial_for_operators() {
    follow(include_str!("../../../docs/start/first-cluster.md")).await;
}

#[tokio::test]
async fn the_tutorial_for_students() {
    follow(include_str!("../../../docs/start/learn-raft.md")).await;
}

#[tokio::test]
async fn the_tutorial_that_undoes_a_deletion() {
    follow(include_str!("../../../docs/start/undo-a-deletion.md")).await;
}
