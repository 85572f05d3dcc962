#!/usr/bin/env bash
# hyper-util 0.1.21, 0.1.22 and 0.1.23 with hyper 1.12.0: `server::conn::auto`, which serves HTTP/1
# and HTTP/2 on one port.
#
# From 0.1.22 on, a valid HTTP/2 client gets an HTTP/1 error response if its connection preface
# arrives in two TCP segments, the first of which ends after the request line. 0.1.21 waits for the
# rest. An h2 client reports that response as FRAME_SIZE_ERROR.
#
# Seen: for a preface in one piece, all versions send SETTINGS. For one that is split after 18 of
# its 24 bytes, 0.1.21 sends SETTINGS, and the later versions "HTTP/1.1 400".
#
# Needs cargo. Everything is built in a temporary directory.
set -euo pipefail
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"

mkdir src
cat >src/main.rs <<'RUST'
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

#[tokio::main(flavor = "current_thread")]
async fn main() {
    for split in [24, 18] {
        let (mut client, server) = tokio::io::duplex(4096);
        tokio::spawn(async {
            let service = hyper::service::service_fn(|_| async {
                Ok::<_, std::convert::Infallible>(hyper::Response::new(String::new()))
            });
            let builder = hyper_util::server::conn::auto::Builder::new(TokioExecutor::new());
            let _ = builder.serve_connection(TokioIo::new(server), service).await;
        });
        let (head, tail) = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".split_at(split);
        client.write_all(head).await.unwrap();
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
        let _ = client.write_all(tail).await;
        let mut response = [0; 12];
        client.read_exact(&mut response).await.unwrap();
        match response[3] {
            4 => print!("SETTINGS;"),
            _ => print!("{};", response.escape_ascii()),
        }
    }
}
RUST

# check VERSION EXPECTED
check() {
    cat >Cargo.toml <<TOML
[package]
name = "preface"
version = "0.1.0"
edition = "2021"
[dependencies]
hyper = "=1.12.0"
hyper-util = { version = "=$1", features = ["server-auto", "tokio"] }
tokio = { version = "1", features = ["io-util", "macros", "rt", "time"] }
[profile.dev]
debug = false
TOML
    seen=$(cargo run --quiet)
    echo "hyper-util $1: $seen"
    [[ $seen == "$2" ]]
}
check 0.1.21 'SETTINGS;SETTINGS;'
check 0.1.22 'SETTINGS;HTTP/1.1 400;'
check 0.1.23 'SETTINGS;HTTP/1.1 400;'
