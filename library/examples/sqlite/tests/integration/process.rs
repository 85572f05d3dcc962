//! A member as a real process, and an HTTP client for it.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use serde_json::Value;

pub const NAMES: [&str; 3] = ["a", "b", "c"];
const PROGRAM: &str = env!("CARGO_BIN_EXE_replicated-sqlite");

/// Returns the command line of the member `number`, in a cluster of `size` members.
pub fn program(directory: &Path, action: &str, number: usize, size: usize) -> Command {
    other_program(PROGRAM, directory, action, number, size)
}

pub fn other_program(
    path: &str,
    directory: &Path,
    action: &str,
    number: usize,
    size: usize,
) -> Command {
    let urls = NAMES.map(|name| format!("{name}=unix://{name}.sock"));
    let mut command = Command::new(path);
    command.args([action, NAMES[number], &urls[..size].join(",")]).current_dir(directory);
    command.env("SNAPSHOT_ENTRIES", "20").env("ADMIN_TOKEN", "secret");
    command
}

#[track_caller]
pub fn wait_until(mut condition: impl FnMut() -> bool) {
    let start = Instant::now();
    while !condition() {
        assert!(start.elapsed() < Duration::from_secs(120), "timed out");
        std::thread::sleep(Duration::from_millis(5));
    }
}

/// A process that is killed with SIGKILL when it is dropped.
pub struct Process {
    pub child: Child,
    pub address: String,
}

impl Process {
    pub fn serve(mut command: Command) -> Process {
        let mut child = command.arg("127.0.0.1:0").stdout(Stdio::piped()).spawn().unwrap();
        let line = BufReader::new(child.stdout.take().unwrap()).lines().next();
        let line = line.expect("the member starts").unwrap();
        Process { child, address: line.split_once("http://").unwrap().1.to_owned() }
    }

    /// Sends a request such as `GET /balances`, and returns the connection.
    pub fn send(&self, request: &str, header: &str, body: &str) -> TcpStream {
        let mut stream = TcpStream::connect(&self.address).unwrap();
        let head = format!("{request} HTTP/1.0\r\n{header}\r\nContent-Type: application/json");
        write!(stream, "{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len()).unwrap();
        stream
    }

    /// Returns the status and the body of the response to a request.
    pub fn call(&self, request: &str, header: &str, body: &str) -> (u16, Vec<u8>) {
        let mut response = Vec::new();
        self.send(request, header, body).read_to_end(&mut response).unwrap();
        let head_bytes = response.windows(4).position(|it| it == b"\r\n\r\n").unwrap() + 4;
        (String::from_utf8_lossy(&response[9..12]).parse().unwrap(), response.split_off(head_bytes))
    }

    /// Repeats a request while the member is unavailable, and expects success.
    pub fn retry(&self, request: &str, header: &str, body: &str) -> Vec<u8> {
        let mut response = (0, Vec::new());
        wait_until(|| {
            response = self.call(request, header, body);
            response.0 != 503
        });
        assert_eq!(response.0, 200, "{}", String::from_utf8_lossy(&response.1));
        response.1
    }

    pub fn admin(&self, request: &str, body: &str) -> Value {
        serde_json::from_slice(&self.retry(request, "Authorization: Bearer secret", body)).unwrap()
    }

    /// Executes a command, and returns the new balance.
    pub fn execute(&self, key: &str, command: &Value) -> i64 {
        let body =
            self.retry("POST /commands", &format!("Idempotency-Key: {key}"), &command.to_string());
        serde_json::from_slice::<Value>(&body).unwrap()["balance"].as_i64().unwrap()
    }

    pub fn balances(&self) -> Vec<i64> {
        let rows: Vec<Value> =
            serde_json::from_slice(&self.retry("GET /balances", "A: b", "")).unwrap();
        rows.iter().map(|row| row["balance"].as_i64().unwrap()).collect()
    }

    pub fn wait_for_voters(&self, count: usize) {
        wait_until(|| {
            self.admin("GET /admin/members", "").to_string().matches("voter").count() == count
        });
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }
}
