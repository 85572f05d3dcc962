//! Runs three members as real processes, and kills them with SIGKILL.

use std::io::{BufRead, BufReader, Read, Write};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};

struct Process(Child, BufReader<ChildStdout>);

impl Process {
    fn start(directory: &Path, number: usize) -> Process {
        let mut child = Command::new(env!("CARGO_BIN_EXE_replicated-sqlite"))
            .args([&number.to_string(), "0=unix://0.sock,1=unix://1.sock,2=unix://2.sock"])
            .current_dir(directory)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let output = BufReader::new(child.stdout.take().unwrap());
        Process(child, output)
    }

    fn run(&mut self, sql: &str) -> Result<Vec<String>, String> {
        writeln!(self.0.stdin.as_mut().unwrap(), "{sql}").unwrap();
        let mut rows = Vec::new();
        for line in self.1.by_ref().lines().map(Result::unwrap) {
            match line.as_str() {
                "ok" => return Ok(rows),
                _ if line.starts_with("error") => return Err(line),
                _ => rows.push(line),
            }
        }
        panic!("it has exited");
    }

    /// Runs `sql`, with up to five attempts to outlast an election.
    fn query(&mut self, sql: &str) -> Vec<String> {
        (0..5).find_map(|_| self.run(sql).ok()).expect("there is a leader")
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

#[test]
fn no_row_is_lost_or_doubled() {
    const COUNT: &str = "SELECT count(*), count(DISTINCT n) FROM t";
    let directory = tempfile::tempdir().unwrap();
    let start = |number| Process::start(directory.path(), number);
    let mut processes: Vec<Process> = (0..3).map(start).collect();
    processes[0].query("CREATE TABLE IF NOT EXISTS t (n)");
    processes[2].query(COUNT);
    let mut rows = 0;
    // The first victim recovers from its own file and the log. The other two miss so many writes
    // that they need a snapshot.
    for (victim, missed) in [(0, 5), (1, 300), (2, 300)] {
        drop(processes.remove(0));
        processes[0].query(COUNT);
        for _ in 0..missed {
            rows += 1;
            processes[0].run(&format!("INSERT INTO t VALUES ({rows})")).unwrap();
        }
        processes.push(start(victim));
        assert_eq!(processes[2].query(COUNT), [format!("{rows}|{rows}")]);
    }
    processes.clear();
    for process in &mut [0, 1, 2].map(start) {
        assert_eq!(process.query(COUNT), [format!("{rows}|{rows}")]);
    }
}
