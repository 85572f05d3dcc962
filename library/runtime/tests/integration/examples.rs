//! Runs the examples as real processes, and kills them with SIGKILL.

use std::path::Path;
use std::process::Stdio;

use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};

use crate::cluster::{eventually, in_time};

const NAMES: [&str; 3] = ["a", "b", "c"];
const CLUSTER: &str = "a=unix://a.sock,b=unix://b.sock,c=unix://c.sock";

struct Process {
    child: Child,
    input: ChildStdin,
    output: Lines<BufReader<ChildStdout>>,
}

impl Process {
    fn start(example: &str, directory: &Path, arguments: &[&str]) -> Process {
        let tests = std::env::current_exe().unwrap();
        let mut child =
            Command::new(tests.ancestors().nth(2).unwrap().join("examples").join(example))
                .args(arguments)
                .current_dir(directory)
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .kill_on_drop(true)
                .spawn()
                .expect("`cargo test` builds the examples, unless it is given --test");
        let input = child.stdin.take().unwrap();
        let output = child.stdout.take().unwrap();
        Process { child, input, output: BufReader::new(output).lines() }
    }

    async fn line(&mut self) -> String {
        in_time(self.output.next_line()).await.unwrap().expect("it goes on")
    }

    async fn ask(&mut self, line: &str) -> String {
        self.input.write_all(format!("{line}\n").as_bytes()).await.unwrap();
        self.line().await
    }

    async fn kill(&mut self) {
        self.child.kill().await.unwrap();
    }
}

#[test]
fn the_counter_has_at_most_sixty_lines() {
    assert!(include_str!("../../examples/counter.rs").lines().count() <= 60);
}

#[tokio::test]
async fn the_counter_survives_the_kill_of_each_process_and_of_all() {
    async fn read(process: &mut Process) -> i64 {
        eventually(async || process.ask("").await.parse().ok()).await
    }
    let directory = TempDir::new().unwrap();
    let start = |name| Process::start("counter", directory.path(), &[name, CLUSTER]);
    let mut processes = NAMES.map(start);
    for process in &mut processes {
        assert_eq!(read(process).await, 0);
    }
    for (victim, sum) in (0..3).zip(1..) {
        processes[victim].kill().await;
        let survivor = &mut processes[(victim + 1) % 3];
        assert_eq!(read(survivor).await, sum - 1);
        assert_eq!(survivor.ask("1").await, sum.to_string());
        processes[victim] = start(NAMES[victim]);
        assert_eq!(read(&mut processes[victim]).await, sum);
    }
    for process in &mut processes {
        process.kill().await;
    }
    assert_eq!(read(&mut NAMES.map(start)[0]).await, 3);
}

/// Starts the masters of `word_count`, and returns them with the list of their addresses.
async fn start_masters(directory: &Path) -> ([Process; 3], String) {
    let start =
        |name| Process::start("word_count", directory, &["master", name, CLUSTER, "127.0.0.1:0"]);
    let mut masters = NAMES.map(start);
    let mut addresses = Vec::new();
    for master in &mut masters {
        addresses.push(master.line().await.replace("listening at ", ""));
    }
    (masters, addresses.join(","))
}

#[tokio::test]
async fn every_file_counts_once_though_the_leader_and_a_worker_are_killed() {
    let directory = TempDir::new().unwrap();
    let path = |name| directory.path().join(name);
    let start = |arguments: &[&str]| Process::start("word_count", directory.path(), arguments);
    let (mut masters, addresses) = start_masters(directory.path()).await;
    std::fs::write(path("1"), "one fish, two fish").unwrap();
    std::fs::write(path("3"), "One more").unwrap();
    std::fs::write(path("4"), "more fish").unwrap();
    // A worker that reads a FIFO blocks until the FIFO has a writer.
    assert!(
        Command::new("mkfifo").args([path("2"), path("3-slow")]).status().await.unwrap().success()
    );
    std::fs::hard_link(path("3-slow"), path("pipe")).unwrap();
    let mut client = start(&["submit", &addresses, "1", "2", "3", "3-slow", "4"]);

    // One worker dies in the middle of its task.
    let mut killed = start(&["worker", &addresses]);
    while !killed.line().await.ends_with("/2") {}
    killed.kill().await;
    let replace = |name, text| {
        std::fs::write(path("new"), text).unwrap();
        std::fs::rename(path("new"), path(name)).unwrap();
    };
    replace("2", "red fish");
    // A second worker is slow, and reports only after a third has finished the same task.
    let mut slow = start(&["worker", &addresses]);
    while !slow.line().await.ends_with("/3-slow") {}
    let pipe = path("pipe");
    let open = tokio::task::spawn_blocking(|| std::fs::File::options().write(true).open(pipe));
    let mut pipe = in_time(open).await.unwrap().unwrap();
    replace("3-slow", "blue fish");

    let [a, b, c] = &mut masters;
    let leader = tokio::select! { _ = a.line() => 0, _ = b.line() => 1, _ = c.line() => 2 };
    masters[leader].kill().await;
    let mut third = start(&["worker", &addresses]);
    let expected = ["1 blue", "5 fish", "2 more", "2 one", "1 red", "1 two"];
    for line in expected {
        assert_eq!(client.line().await, line);
    }

    third.kill().await;
    std::io::Write::write_all(&mut pipe, b"blue fish").unwrap();
    drop(pipe);
    // The slow worker reports before it takes the next task.
    std::fs::write(path("1"), "new fish").unwrap();
    let mut client = start(&["submit", &addresses, "1", "4"]);
    for line in ["2 fish", "1 more", "1 new"] {
        assert_eq!(
            client.line().await,
            line,
            "a second job has its own counts, of the changed file"
        );
    }
}

#[tokio::test]
async fn an_unreadable_input_fails_its_job_and_not_the_worker() {
    let directory = TempDir::new().unwrap();
    let start = |arguments: &[&str]| Process::start("word_count", directory.path(), arguments);
    let (_masters, address) = start_masters(directory.path()).await;
    let mut worker = start(&["worker", &address]);
    std::fs::write(directory.path().join("text"), "fish fish").unwrap();

    let mut failing = start(&["submit", &address, "text", "."]);
    tokio::select! {
        status = in_time(failing.child.wait()) => assert!(!status.unwrap().success()),
        _ = worker.child.wait() => panic!("the worker has ended"),
    }
    assert_eq!(start(&["submit", &address, "text"]).line().await, "2 fish");
    while !worker.line().await.starts_with("reducing") {}
}
