//! The clients' connections to the members.

use std::sync::Arc;
use std::time::Duration;

use tenure_workload::{Client, Members};
use tokio::net::TcpStream;

use crate::address::at;

/// Timeout for establishing a TCP connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Connects to the member at `port`, with `timeout` for each request. Returns `None` if the
/// connection fails.
pub(crate) async fn connect(port: u16, timeout: Duration) -> Option<Client> {
    let stream =
        tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(at(port))).await.ok()?.ok()?;
    stream.set_nodelay(true).ok()?;
    Client::from_stream(stream, timeout, None).await
}

/// Returns the handle through which the workload connects to the members at these client ports.
pub(crate) fn members(ports: &[u16]) -> Members {
    let ports = ports.to_vec();
    Members {
        count: ports.len(),
        connect: Arc::new(move |member, timeout| Box::pin(connect(ports[member], timeout))),
    }
}
