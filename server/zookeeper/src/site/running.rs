//! Asks the running server for what its files do not say.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpStream, ToSocketAddrs};
use std::time::Duration;

use super::Version;

const TIMEOUT: Duration = Duration::from_secs(10);
const MAX_RESPONSE_BYTES: u64 = 4 << 10;

/// Returns the version of the server that listens for clients at `address`.
pub(super) fn version(address: &str) -> Result<Version, String> {
    let response = ask(address, "srvr").map_err(|error| error.to_string())?;
    let text = response.lines().find_map(|line| line.strip_prefix("Zookeeper version: "));
    match text {
        Some(text) if text.contains("-tenure-") => Err("Tenure serves there".to_owned()),
        Some(text) => text.parse(),
        None => Err("the response to `srvr` has no version".to_owned()),
    }
}

/// Whether it is certain that no AdminServer listens at `address`. ZooKeeper runs without one if
/// Jetty is missing, or if another program has the port.
pub(super) fn lacks_admin_server(address: &str) -> bool {
    match ask(address, "GET /commands/ruok HTTP/1.0\r\n\r\n") {
        Ok(response) => !response.contains("\"command\""),
        Err(error) => error.kind() == io::ErrorKind::ConnectionRefused,
    }
}

/// Sends `request` to a listen address of this host, and returns the response.
fn ask(address: &str, request: &str) -> io::Result<String> {
    // Java listens at the first IPv4 address of a name.
    let resolved = address.to_socket_addrs()?.min_by_key(|it| !it.is_ipv4());
    let mut resolved = resolved.ok_or(io::ErrorKind::AddrNotAvailable)?;
    if resolved.ip().is_unspecified() {
        resolved.set_ip(Ipv4Addr::LOCALHOST.into());
    }
    let mut stream = TcpStream::connect_timeout(&resolved, TIMEOUT)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.write_all(request.as_bytes())?;
    let mut response = Vec::new();
    match stream.take(MAX_RESPONSE_BYTES).read_to_end(&mut response) {
        // A server may reset the connection after its response.
        Err(error) if response.is_empty() => Err(error),
        _ => Ok(String::from_utf8_lossy(&response).into_owned()),
    }
}
