//! Checks that the binary starts a cluster and serves a client. The tests in `end_to_end` cover it
//! thoroughly, but a plain `cargo test` does not run them.

#![forbid(unsafe_code)]

use std::time::{Duration, Instant};

use tenure_launcher::{Process, command, free_ports};

const TENURE: &str = env!("CARGO_BIN_EXE_tenure");

/// Retries a client command at the member with client port `port` until the command succeeds, and
/// returns its output. Panics after a minute.
fn run_client(port: u16, arguments: &[&str]) -> String {
    let deadline = Instant::now() + Duration::from_mins(1);
    loop {
        let mut client = command(TENURE);
        client.args(arguments).args(["--endpoints", &format!("127.0.0.1:{port}")]);
        let output = client.output().expect("the client starts");
        if output.status.success() {
            return String::from_utf8(output.stdout).expect("the output is text");
        }
        assert!(Instant::now() < deadline, "{output:?}");
        std::thread::sleep(Duration::from_millis(100));
    }
}

#[test]
fn a_put_at_one_member_is_read_at_the_others() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let port = free_ports(9);
    let mut dev = command(TENURE);
    dev.args(["dev", "--base-port", &port.to_string(), "--data"]);
    dev.arg(directory.path().join("data"));
    let _cluster = Process::start(dev, &directory.path().join("log")).expect("`dev` starts");

    run_client(port, &["put", "greeting", "hello"]);
    for other in [port + 2, port + 4] {
        assert_eq!(run_client(other, &["get", "greeting"]), "greeting\nhello\n");
    }
}
