//! A load generator for any server of the etcd v3 API. It uses the `etcd-client` crate with eight
//! connections.
//!
//! ```text
//! stock ENDPOINTS load KIND CLIENTS VALUE_BYTES SECONDS PIDS
//!     prints ops/s and, in µs, p50, p99, and the total and the event loop's CPU time per op
//! stock ENDPOINTS gets KEYS SECONDS PIDS      reads random keys; prints the CPU time per get
//! stock ENDPOINTS fleet CLIENTS RATE PIDS     see the module `fleet`
//! stock ENDPOINTS stall KEYS                  see the module `stall`
//! stock ADDRESS relay TARGET DELAY_US         see the module `relay`
//! stock ENDPOINTS fill KEYS VALUE_BYTES|FILE  puts random values, or variants of captured values
//! stock ENDPOINTS list                        reads the filled keys; prints their count and bytes
//! stock ENDPOINTS capture FILE                saves every put of the history
//! stock ENDPOINTS replay FILE                 repeats the saved puts
//! ```
//!
//! If `CERTIFICATES` names a directory with `ca.crt`, `leaf.crt` and `leaf.key`, the clients
//! connect with mutual TLS.

#![forbid(unsafe_code)]

mod bulk;
mod fleet;
mod load;
mod relay;
mod stall;

use std::time::Duration;

use etcd_client::{Certificate, Client, ConnectOptions, Identity, TlsOptions};

const CONNECTIONS: usize = 8;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

fn key(number: usize) -> String {
    format!("/registry/pods/namespace-{:04}/pod-{number:09}", number / 1000)
}

/// The common prefix of all generated keys.
const PREFIX: &str = "/registry/pods/namespace-";

fn random_value(bytes: usize) -> Vec<u8> {
    let mut value = vec![0; bytes];
    fastrand::fill(&mut value);
    value
}

async fn connect(endpoint: &str) -> Result<Client> {
    let Ok(directory) = std::env::var("CERTIFICATES") else {
        return Ok(Client::connect([endpoint], None).await?);
    };
    let read = |name: &str| std::fs::read(format!("{directory}/{name}"));
    let identity = Identity::from_pem(read("leaf.crt")?, read("leaf.key")?);
    let tls =
        TlsOptions::new().ca_certificate(Certificate::from_pem(read("ca.crt")?)).identity(identity);
    Ok(Client::connect([endpoint], Some(ConnectOptions::new().with_tls(tls))).await?)
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let (endpoints, command) =
        arguments.split_first().ok_or("usage: see bench/stock/src/main.rs")?;
    if let ["relay", target, delay_us] = *command {
        return relay::run(endpoints, target, Duration::from_micros(delay_us.parse()?));
    }
    let mut clients = Vec::new();
    for endpoint in endpoints.split(',').cycle().take(CONNECTIONS) {
        clients.push(connect(endpoint).await?);
    }
    match *command {
        ["load", kind, count, value_bytes, seconds, pids] => {
            let load = load::Load {
                kind: kind.parse()?,
                clients: count.parse()?,
                value_bytes: value_bytes.parse()?,
                seconds: seconds.parse()?,
            };
            load.run(&clients, pids).await
        }
        ["fill", keys, values] => match values.parse() {
            Ok(bytes) => bulk::fill(&clients, keys.parse()?, || random_value(bytes)).await,
            Err(_) => bulk::fill(&clients, keys.parse()?, bulk::variants(values)?).await,
        },
        ["gets", keys, seconds, pids] => {
            load::gets(&clients, keys.parse()?, seconds.parse()?, pids).await
        }
        ["fleet", agents, rate, pids] => {
            fleet::run(&clients, endpoints, agents.parse()?, rate.parse()?, pids).await
        }
        ["stall", keys] => stall::run(&clients, endpoints, keys.parse()?).await,
        ["list"] => {
            bulk::list(&clients[0], None).await.map(|(keys, bytes)| println!("{keys} {bytes}"))
        }
        ["capture", file] => bulk::capture(&clients[0], file).await,
        ["replay", file] => bulk::put_all(&clients, bulk::captured(file)?).await,
        _ => Err("usage: see bench/stock/src/main.rs".into()),
    }
}
