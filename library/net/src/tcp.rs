//! Outbound TCP connections to a host with several addresses ("Happy Eyeballs", RFC 8305).

use std::collections::VecDeque;
use std::io;
use std::net::{IpAddr, Ipv6Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use tokio::net::{TcpSocket, TcpStream};
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::dns;

/// The time after which the next address is tried, while earlier attempts continue (RFC 8305 §5).
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// Connects to the first address of `host` that accepts, and disables Nagle's algorithm. With
/// `source`, connects from that address, and only to addresses of its family.
///
/// # Errors
///
/// Fails if the name cannot be resolved, or all of its addresses have failed. There is no timeout.
pub async fn connect(host: &str, port: u16, source: Option<IpAddr>) -> io::Result<TcpStream> {
    let mut addresses = dns::resolve(host, port).await?;
    if let Some(source) = source {
        addresses.retain(|address| address.is_ipv4() == source.is_ipv4());
        if addresses.is_empty() {
            let why = format!("{host} has no address in the family of the local address {source}");
            return Err(io::Error::new(io::ErrorKind::AddrNotAvailable, why));
        }
    }
    race(interleave(addresses), |address| attempt(address, source)).await
}

/// Whether `address` belongs to this machine.
pub fn is_local(address: IpAddr) -> bool {
    // Binding alone proves nothing where `ip_nonlocal_bind` is set, so also ask for a route, which
    // sends no packet. IPv4 routes only from a local address. IPv6 routes from any, but chooses a
    // local destination as its own source (RFC 6724 §5).
    let bound = if address.is_ipv4() { address } else { Ipv6Addr::UNSPECIFIED.into() };
    let source = UdpSocket::bind((bound, 0)).and_then(|socket| {
        socket.connect((address, 1))?;
        socket.local_addr()
    });
    source.is_ok_and(|source| source.ip() == address)
}

async fn attempt(address: SocketAddr, source: Option<IpAddr>) -> io::Result<TcpStream> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    if let Some(source) = source {
        socket.bind((source, 0).into())?;
    }
    socket.set_nodelay(true)?;
    socket.connect(address).await
}

/// Alternates the address families, beginning with that of the first address (RFC 8305 §4).
fn interleave(addresses: Vec<SocketAddr>) -> VecDeque<SocketAddr> {
    let prefers_ipv4 = addresses.first().is_some_and(SocketAddr::is_ipv4);
    let (preferred, mut others): (VecDeque<_>, VecDeque<_>) =
        addresses.into_iter().partition(|address| address.is_ipv4() == prefers_ipv4);
    let mut ordered = VecDeque::new();
    for address in preferred {
        ordered.push_back(address);
        ordered.extend(others.pop_front());
    }
    ordered.extend(others);
    ordered
}

/// Starts the attempts in order, each after a delay or a failure, and returns the first success.
async fn race<A, T: Send + 'static, F: Future<Output = io::Result<T>> + Send + 'static>(
    mut addresses: VecDeque<A>,
    attempt: impl Fn(A) -> F,
) -> io::Result<T> {
    let mut attempts = JoinSet::new();
    let mut failure = io::Error::from(io::ErrorKind::AddrNotAvailable);
    loop {
        if let Some(address) = addresses.pop_front() {
            attempts.spawn(attempt(address));
        }
        let finished = tokio::select! {
            finished = attempts.join_next() => finished,
            () = sleep(ATTEMPT_DELAY), if !addresses.is_empty() => continue,
        };
        match finished.transpose()? {
            None => return Err(failure),
            Some(Ok(connection)) => return Ok(connection),
            // A refusal says more than an unreachable network: the host is up, but not its server.
            Some(Err(_)) if failure.kind() == io::ErrorKind::ConnectionRefused => {}
            Some(Err(error)) => failure = error,
        }
    }
}

#[cfg(test)]
mod tests {
    use io::ErrorKind::{ConnectionRefused, NetworkUnreachable, TimedOut};
    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_silent_address_costs_one_delay_and_a_failed_one_none() {
        let silent = (120_000, Err(TimedOut));
        let refused = (1, Err(ConnectionRefused));
        for (addresses, expected) in [
            (vec![silent, silent, (1, Ok(3))], (501, Ok(3))),
            (vec![refused, (1, Ok(2))], (2, Ok(2))),
            (vec![(900, Ok(1)), silent], (900, Ok(1))),
            (vec![refused, (1, Err(NetworkUnreachable))], (2, Err(ConnectionRefused))),
        ] {
            let started = Instant::now();
            let result = race(addresses.into(), |(delay_ms, result)| async move {
                sleep(Duration::from_millis(delay_ms)).await;
                result.map_err(io::Error::from)
            });
            let result = result.await.map_err(|error| error.kind());
            assert_eq!((started.elapsed().as_millis(), result), expected);
        }
    }

    #[test]
    fn families_alternate() {
        let addresses = ["[::1]:1", "[::1]:2", "127.0.0.1:3", "127.0.0.1:4", "127.0.0.1:5"];
        let ordered = interleave(addresses.map(|it| it.parse().expect("an address")).into());
        assert_eq!(ordered.iter().map(SocketAddr::port).collect::<Vec<_>>(), [1, 3, 2, 4, 5]);
    }
}
