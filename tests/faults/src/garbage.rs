//! Sends invalid bytes to the members' ports. The other modules check that the members keep
//! working.

use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::address::at;
use tenure_workload::Random;

/// The HTTP/2 connection preface.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const MAX_NOISE_BYTES: u64 = 32 << 10;
/// Maximum time for which a connection that sends garbage is kept open.
const TIME_LIMIT: Duration = Duration::from_millis(500);
/// The pause between two connections. It keeps the load light, since this fault does not test the
/// connection limit.
const PAUSE: Duration = Duration::from_millis(5);

/// Sends garbage to randomly chosen `ports` until the future is dropped.
pub(crate) async fn send_for_ever(ports: Vec<u16>, mut random: Random) {
    loop {
        let port = random.pick(&ports);
        let bytes = chunk(&mut random);
        let _ = tokio::time::timeout(TIME_LIMIT, send(port, &bytes, random.percent(50))).await;
        tokio::time::sleep(PAUSE).await;
    }
}

/// Returns garbage of a randomly chosen kind.
fn chunk(random: &mut Random) -> Vec<u8> {
    let length = random.below(MAX_NOISE_BYTES) as usize;
    let noise = random.noise(length);
    let http = |head: &str| head.as_bytes().to_vec();
    match random.below(9) {
        0 => noise,
        1 => vec![0; length],
        // Peer frames whose length prefix is far too large, is correct, or exceeds the data by one
        // byte.
        2 => [&[0xff; 4][..], &noise].concat(),
        3 => [&(length as u32).to_be_bytes()[..], &noise].concat(),
        4 => [&(length as u32 + 1).to_be_bytes()[..], &noise].concat(),
        // HTTP to a port without HTTP, and invalid HTTP.
        5 => http("GET / HTTP/1.1\r\nHost: x\r\n\r\n"),
        6 => http("POST /etcdserverpb.KV/Put HTTP/9.9\r\nContent-Length: nonsense\r\n\r\n"),
        7 => [PREFACE, &noise].concat(),
        // An HTTP/2 frame header that announces 16 MiB.
        _ => [PREFACE, &[0xff, 0xff, 0xff, 0, 0, 0, 0, 0, 1]].concat(),
    }
}

/// Sends `bytes` on a new connection. If `waits` is set, reads until the other side closes the
/// connection; otherwise closes it immediately.
async fn send(port: u16, bytes: &[u8], waits: bool) -> std::io::Result<()> {
    let mut stream = TcpStream::connect(at(port)).await?;
    stream.write_all(bytes).await?;
    let mut response = [0; 4096];
    while waits && stream.read(&mut response).await? > 0 {}
    Ok(())
}
