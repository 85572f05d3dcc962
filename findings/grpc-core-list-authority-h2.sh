#!/usr/bin/env bash
# gRPC's C core (grpcio 1.86.1) and h2 0.4.21, the HTTP/2 of hyper and tonic in Rust.
#
# A channel to several addresses, `ipv4:127.0.0.1:PORT,127.0.0.1:PORT`, sends the whole list as the
# `:authority` of every request. h2 resets such a request with PROTOCOL_ERROR before the server's
# code sees it; with one address the same request arrives. So a client in Python or C++ that is
# given all members of a cluster cannot talk to a server in Rust, though each member answers when it
# is alone in the target.
#
# Seen: one address: the server sees the authority 127.0.0.1:PORT. Two addresses: the server sees
# nothing, and the client gets an error of the stream.
#
# Needs cargo and python3 with venv. Everything is installed in a temporary directory.
set -euo pipefail
work=$(mktemp -d)
trap 'kill $(jobs -p) 2>/dev/null || true; rm -rf "$work"' EXIT
cd "$work"

mkdir -p server/src
cat >server/Cargo.toml <<'TOML'
[package]
name = "server"
version = "0.1.0"
edition = "2021"
[dependencies]
h2 = "=0.4.21"
http = "1"
tokio = { version = "1", features = ["net", "rt", "macros"] }
TOML
cat >server/src/main.rs <<'RUST'
// Prints its port, then the authority of each request, and answers with gRPC's status 0 and no message.
#[tokio::main(flavor = "current_thread")]
async fn main() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    println!("{}", listener.local_addr().unwrap().port());
    loop {
        let (stream, _) = listener.accept().await.unwrap();
        tokio::spawn(async move {
            let mut connection = h2::server::handshake(stream).await.unwrap();
            while let Some(Ok((request, mut respond))) = connection.accept().await {
                println!("authority {}", request.uri().authority().unwrap());
                let answer = http::Response::builder()
                    .header("content-type", "application/grpc")
                    .header("grpc-status", "0");
                respond.send_response(answer.body(()).unwrap(), true).unwrap();
            }
        });
    }
}
RUST
cargo build --quiet --manifest-path server/Cargo.toml
python3 -m venv python
python/bin/pip install --quiet --disable-pip-version-check grpcio==1.86.1

server/target/debug/server >seen &
until [[ -s seen ]]; do sleep 0.1; done
port=$(head -n 1 seen)

# call TARGET: prints what the client gets.
call() {
    python/bin/python - "$1" <<'PYTHON'
import sys
import grpc
channel = grpc.insecure_channel(sys.argv[1])
call = channel.unary_unary('/example.Example/Call')
try:
    call(b'', timeout=10)
    print('answered')
except grpc.RpcError as error:
    print(error.code().name, error.details())
PYTHON
}
one=$(call "ipv4:127.0.0.1:$port")
echo "one address:   client: $one; server: $(tail -n +2 seen)"
lines=$(wc -l <seen)
two=$(call "ipv4:127.0.0.1:$port,127.0.0.1:$port")
echo "two addresses: client: $two; server: $(tail -n +$((lines + 1)) seen)"

[[ $lines == 2 && $(tail -n 1 seen) == "authority 127.0.0.1:$port" ]]
[[ $two == *RST_STREAM* && $(wc -l <seen) == 2 ]]
