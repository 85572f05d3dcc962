//! The clients' connections to the members.

use std::sync::Arc;
use std::time::Duration;

use tenure_workload::{Client, Members};
use tokio::net::TcpStream;

use crate::address::at;

/// Timeout for establishing a TCP connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Timeout of requests that may be retried.
pub(crate) const ASK_TIMEOUT: Duration = Duration::from_millis(400);

/// Connects to the member at `port`, with `timeout` for each request. Returns `None` if the
/// connection fails.
pub(crate) async fn connect(port: u16, timeout: Duration) -> Option<Client> {
    let stream = connect_tcp(port).await?;
    Client::from_stream(stream, timeout, None).await
}

/// Opens a TCP connection to `port`.
pub(crate) async fn connect_tcp(port: u16) -> Option<TcpStream> {
    let stream =
        tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(at(port))).await.ok()?.ok()?;
    stream.set_nodelay(true).ok()?;
    Some(stream)
}

/// Returns the term in which the member at `port` leads, if it does.
pub(crate) async fn led_term(port: u16) -> Option<u64> {
    let status = connect(port, ASK_TIMEOUT).await?.status().await.ok()?;
    (status.header?.member_id == status.leader).then_some(status.raft_term)
}

/// Returns the handle through which the workload connects to the members at these client ports.
pub(crate) fn members(ports: &[u16]) -> Members {
    let ports = ports.to_vec();
    Members {
        count: ports.len(),
        connect: Arc::new(move |member, timeout| Box::pin(connect(ports[member], timeout))),
    }
}
