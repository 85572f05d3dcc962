//! Unix sockets for clients, peers and probes, and a separate listener for HTTP only.

use std::path::Path;
use std::process::{Command, Output};

use rustix::process::Signal;
use tempfile::TempDir;
use tenure_client::Client;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;

use crate::eventually;
use crate::process::{Process, tenure};

/// A cluster that uses only Unix sockets. They are in one directory, which is the working directory
/// of all processes.
struct Members {
    directory: TempDir,
    names: &'static [&'static str],
}

impl Members {
    fn new(names: &'static [&'static str]) -> Members {
        Members { directory: tempfile::tempdir().expect("a directory"), names }
    }

    fn tenure(&self) -> Command {
        let mut command = tenure();
        command.current_dir(self.directory.path());
        command
    }

    /// Returns the command that runs the member `name`, with the socket `NAME:1` for clients and
    /// `NAME:2` for peers.
    fn serve(&self, name: &str) -> Command {
        let member = |name: &&str| format!("{name}=unix://{name}:2");
        let members = self.names.iter().map(member).collect::<Vec<_>>().join(",");
        let mut command = self.tenure();
        command.arg("serve").args(["--name", name, "--initial-cluster", &members]);
        command.arg(format!("--listen-client-urls=unix://{name}:1"));
        command.arg(format!("--advertise-client-urls=unix://{name}:1"));
        command.arg(format!("--listen-peer-urls=unix://{name}:2"));
        command.arg(format!("--initial-advertise-peer-urls=unix://{name}:2"));
        command
    }

    fn start(&self, name: &str) -> Process {
        Process::start(self.serve(name), &self.directory.path().join(format!("{name}.log")))
    }

    /// Retries a client command until it succeeds, and returns its output.
    async fn run(&self, words: &str) -> String {
        eventually(words, async || {
            let Output { status, stdout, .. } =
                self.tenure().args(words.split(' ')).output().expect("it starts");
            status.success().then(|| String::from_utf8(stdout).expect("text"))
        })
        .await
    }

    fn has(&self, socket: &str) -> bool {
        self.directory.path().join(socket).exists()
    }
}

/// Sends `GET path` over a Unix socket, and returns the whole response, including its status line.
async fn get(socket: &Path, path: &str) -> String {
    let mut stream = UnixStream::connect(socket).await.expect("somebody listens");
    let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.expect("it reads");
    let mut response = String::new();
    stream.read_to_string(&mut response).await.expect("it answers");
    response
}

#[tokio::test]
async fn a_cluster_runs_on_unix_sockets_only() {
    let members = Members::new(&["n1", "n2", "n3"]);
    let [first, second, third] = ["n1", "n2", "n3"].map(|name| members.start(name));
    assert_eq!(members.run("put k v --endpoints unix://n1:1").await, "OK\n");
    assert_eq!(members.run("get k --print-value-only --endpoints unix:n2:1").await, "v\n");
    eventually("all members have published their client URLs", async || {
        let list = members.run("member list --endpoints unix://n3:1").await;
        members.names.iter().all(|name| list.contains(&format!("unix://{name}:1"))).then_some(())
    })
    .await;
    let status = members.run("endpoint health --cluster --endpoints unix://n3:1").await;
    assert_eq!(status.matches(" is healthy").count(), 3, "{status}");

    let second_server =
        members.serve("n1").args(["--data-dir", "other"]).output().expect("it starts");
    let said = String::from_utf8_lossy(&second_server.stderr);
    assert!(said.contains("cannot listen for clients at unix://n1:1"), "{said}");

    // A killed member leaves its socket files behind, and replaces them at its next start.
    first.kill();
    assert!(members.has("n1:1") && members.has("n1:2"));
    let mut first = members.start("n1");
    assert_eq!(members.run("get k --print-value-only --endpoints unix://n1:1").await, "v\n");
    let endpoint = format!("unix://{}", members.directory.path().join("n1:1").display());
    let pair = Client::new([endpoint]).expect("an endpoint").get("k").await.expect("a response");
    assert_eq!(pair.expect("it was put").value, "v");

    first.signal(Signal::TERM);
    assert!(first.ended().await.success(), "{}", first.log());
    assert!(first.log().contains("serving client traffic address=n1:1"), "{}", first.log());
    assert!(
        !members.has("n1:1") && !members.has("n1:2"),
        "a member that stops removes its sockets"
    );
    drop((second, third));
}

#[tokio::test]
async fn http_and_probes_may_have_sockets_of_their_own() {
    let members = Members::new(&["n"]);
    let mut command = members.serve("n");
    command.args(["--listen-client-http-urls=unix://http", "--listen-metrics-urls=unix://metrics"]);
    let _member = Process::start(command, &members.directory.path().join("log"));
    assert_eq!(members.run("put k v --endpoints unix://n:1").await, "OK\n");

    let [grpc, http, metrics] =
        ["n:1", "http", "metrics"].map(|socket| members.directory.path().join(socket));
    for (socket, path, status) in [
        (&grpc, "/health", 404),
        (&http, "/health", 200),
        (&http, "/version", 200),
        (&metrics, "/health", 200),
        (&metrics, "/version", 404),
    ] {
        let response = get(socket, path).await;
        assert!(
            response.starts_with(&format!("HTTP/1.1 {status} ")),
            "{}{path}: {response}",
            socket.display()
        );
    }
    let mut put = members.tenure();
    let Output { status, .. } =
        put.args(["put", "k", "v", "--endpoints", "unix://http"]).output().expect("it starts");
    assert!(!status.success(), "no gRPC is served there");
}
