//! Tests of both releases, in the simulator and as three real processes.

#[path = "../src/v1.rs"]
mod v1;
#[path = "../src/v2.rs"]
mod v2;

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tempfile::TempDir;
use tenure_testkit::Simulation;

const V1: &str = env!("CARGO_BIN_EXE_queue-v1");
const V2: &str = env!("CARGO_BIN_EXE_queue-v2");
const CLUSTER: &str = "0=unix://0.sock,1=unix://1.sock,2=unix://2.sock";

#[test]
fn it_has_at_most_three_hundred_lines() {
    let sources = [
        include_str!("../src/v1.rs"),
        include_str!("../src/v2.rs"),
        include_str!("../src/service.rs"),
    ];
    assert!(sources.concat().lines().count() <= 300);
}

#[test]
fn the_upgrade_is_safe_under_faults() {
    let first = Simulation::new(v1::Queue::default, |random, queue| match random.below(3) {
        0 => v1::Command::Enqueue { payload: random.below(100).to_string() },
        1 => v1::Command::Claim { seconds: random.below(2) as u32 },
        _ => v1::Command::Ack { id: queue.jobs.keys().next().copied().unwrap_or(0) },
    });
    let second = Simulation::new(v2::Queue::default, |random, queue| match random.below(3) {
        0 => v2::Command::Enqueue {
            payload: random.below(100).to_string(),
            priority: random.below(3) as u8,
        },
        1 => v2::Command::Claim { seconds: random.below(2) as u32 },
        _ => v2::Command::Ack { id: queue.jobs.keys().next().copied().unwrap_or(0) },
    });
    first.upgrade_to(second).run(0..10);
}

struct Process {
    child: Child,
    address: String,
}

impl Process {
    /// Starts a member process. Returns `None` if the process exits before it listens for HTTP.
    fn try_start(
        directory: &TempDir,
        program: &str,
        number: usize,
        variables: &[(&str, &str)],
    ) -> Option<Process> {
        let mut command = Command::new(program);
        command.args([&number.to_string(), CLUSTER, "127.0.0.1:0"]).envs(variables.iter().copied());
        let child = command.current_dir(directory).stdout(Stdio::piped()).spawn().unwrap();
        let mut process = Process { child, address: String::new() };
        let line = BufReader::new(process.child.stdout.take().unwrap()).lines().next()?.unwrap();
        process.address = line.replace("listening at ", "");
        Some(process)
    }

    /// Kills the process, starts `program` in its place, and waits until it serves a read, which
    /// needs a quorum.
    fn restart(
        &mut self,
        directory: &TempDir,
        program: &str,
        number: usize,
        variables: &[(&str, &str)],
    ) {
        self.kill();
        *self = Process::try_start(directory, program, number, variables).unwrap();
        self.queue();
    }

    fn kill(&mut self) {
        self.child.kill().and_then(|()| self.child.wait()).unwrap();
    }

    /// Sends an HTTP request, and returns the response body: as an error if the status is not 200.
    fn send(&self, request: &str, body: &str) -> Result<Vec<u8>, String> {
        let mut stream = TcpStream::connect(&self.address).unwrap();
        let mut response = Vec::new();
        write!(stream, "{request} HTTP/1.0\r\nContent-Length: {}\r\n\r\n{body}", body.len())
            .unwrap();
        stream.read_to_end(&mut response).unwrap();
        let body =
            response.split_off(response.windows(4).position(|it| it == b"\r\n\r\n").unwrap() + 4);
        if &response[9..12] == b"200" { Ok(body) } else { Err(String::from_utf8(body).unwrap()) }
    }

    fn call(&self, request: &str, body: &Value) -> Result<Value, String> {
        self.send(request, &body.to_string()).map(|body| serde_json::from_slice(&body).unwrap())
    }

    fn queue(&self) -> Value {
        eventually(|| self.call("GET /", &Value::Null).ok())
    }

    /// Opens a session, and returns the HTTP method and path that propose the session's first
    /// command.
    fn session(&self) -> String {
        let id = self.send("POST /sessions", "").unwrap();
        format!("POST /sessions/{}/1", serde_json::from_slice::<String>(&id).unwrap())
    }

    fn once(&self, command: &Value) -> Value {
        self.call(&self.session(), command).unwrap()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}

fn start_all(directory: &TempDir, program: &str, variables: &[(&str, &str)]) -> [Process; 3] {
    [0, 1, 2].map(|number| Process::try_start(directory, program, number, variables).unwrap())
}

fn eventually<T>(mut attempt: impl FnMut() -> Option<T>) -> T {
    let began = Instant::now();
    loop {
        if let Some(result) = attempt() {
            return result;
        }
        assert!(began.elapsed() < Duration::from_mins(1), "it does not happen");
        std::thread::sleep(Duration::from_millis(20));
    }
}

fn enqueue(payload: &str) -> Value {
    json!({ "Enqueue": { "payload": payload } })
}

#[test]
fn three_processes_are_upgraded_rolled_back_and_upgraded_for_good() {
    let directory = TempDir::new().unwrap();
    let mut members = start_all(&directory, V1, &[]);
    let urgent = json!({ "Enqueue": { "payload": "urgent", "priority": 9 } });
    let claim = json!({ "Claim": { "seconds": 600 } });
    members[0].once(&enqueue("first"));
    let session = members[0].session();
    let id = members[0].call(&session, &claim).unwrap()[0].clone();
    for (program, variables) in [(V2, &[("MAX_LEVEL", "1")][..]), (V1, &[]), (V2, &[])] {
        for (number, member) in members.iter_mut().enumerate() {
            member.restart(&directory, program, number, variables);
            member.once(&enqueue("usual"));
            assert_eq!(member.call(&session, &claim).unwrap()[0], id, "a retry gets the first job");
            if program == V2 && (number < 2 || !variables.is_empty()) {
                assert!(member.call("POST /", &urgent).unwrap_err().starts_with("not executed: "));
            }
            // This writes a snapshot, which the next release on this member has to load.
            member.send("GET /backup", "").unwrap();
        }
    }
    eventually(|| members[0].call("POST /", &urgent).ok());
    assert_eq!(members[1].once(&claim)[1]["payload"], "urgent");
    for member in &members {
        let queue = member.queue();
        assert_eq!((&queue["claims"], queue["jobs"].as_object().unwrap().len()), (&json!(1), 11));
    }
    members[0].kill();
    assert!(Process::try_start(&directory, V1, 0, &[]).is_none(), "the level has risen");
    members[0].restart(&directory, V2, 0, &[]);
}

#[test]
fn a_backup_of_the_first_release_is_restored_on_the_second() {
    let directory = TempDir::new().unwrap();
    let new_directory = TempDir::new().unwrap();
    let members = start_all(&directory, V1, &[]);
    let session = members[0].session();
    let saved = enqueue("saved");
    let id = members[0].call(&session, &saved).unwrap()[0].clone();
    members[1].once(&json!({ "Claim": { "seconds": 2 } }));
    std::fs::write(
        new_directory.path().join("backup"),
        members[2].send("GET /backup", "").unwrap(),
    )
    .unwrap();
    let lost_id = members[0].once(&enqueue("lost"))[0].as_u64();
    drop(members);

    let members = start_all(&new_directory, V2, &[("RESTORE", "backup")]);
    assert_eq!(members[0].call(&session, &saved).unwrap()[0], id, "the sessions are restored");
    let claimed = eventually(|| members[1].call("POST /claim/600", &Value::Null).ok());
    assert_eq!(claimed[0], id, "the timer releases the job, and the long poll gets it");
    assert!(members[2].once(&enqueue("new"))[0].as_u64() > lost_id, "no id is used again");
    assert_eq!(members[0].queue()["jobs"].as_object().unwrap().len(), 2);
}

#[test]
fn the_leader_task_goes_on_after_each_member_was_killed() {
    let directory = TempDir::new().unwrap();
    let variables = [("REPORT_SECONDS", "1")];
    let mut members = start_all(&directory, V1, &variables);
    // The first election needs all founders.
    for member in &members {
        member.queue();
    }
    for number in 0..3 {
        members[number].kill();
        let survivor = &members[(number + 1) % 3];
        let jobs = eventually(|| {
            survivor.queue()["jobs"].as_object().filter(|jobs| !jobs.is_empty()).cloned()
        });
        assert_eq!(jobs.values().map(|job| &job["payload"]).collect::<Vec<_>>(), ["report"]);
        survivor
            .once(&json!({ "Ack": { "id": jobs.keys().next().unwrap().parse::<u64>().unwrap() } }));
        members[number].restart(&directory, V1, number, &variables);
    }
}
