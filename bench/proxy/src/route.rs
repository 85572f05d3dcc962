//! The addresses of a proxy, and the ways in which it tells the members that dial it apart.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use crate::socket_owner;

/// The time limit for a dialer to send its handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// The number of times that a proxy dials again, if it waits for its target.
const DIAL_RETRIES: u32 = 50;
/// The pause after a failure to connect or to accept.
pub(crate) const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// The settings of one proxy.
#[derive(Clone)]
pub struct Route {
    /// The address at which the proxy listens.
    pub listen: SocketAddr,
    /// The address to which it forwards.
    pub target: SocketAddr,
    /// The member that listens at `target`.
    pub to: usize,
    /// The way to find the member that has dialed `listen`.
    pub dialer: Dialer,
    /// Whether the proxy dials again for a second if `target` refuses, on behalf of the dialer,
    /// which has not seen the refusal. Otherwise it closes the connection at once.
    pub waits_for_target: bool,
}

/// The way in which a proxy finds the member that has dialed it.
#[derive(Clone)]
pub enum Dialer {
    /// Only this member dials the proxy.
    Only(usize),
    /// By the process that owns the socket, among those given to
    /// [`Network::identify`](crate::Network::identify). This works with TLS, but only on Linux. Any
    /// other process is turned away, since it could get around an outage.
    ByProcess,
    /// By a function that parses the bytes that the dialer has sent so far.
    ByHandshake(Arc<ParseHandshake>),
}

type ParseHandshake = dyn Fn(&[u8]) -> Handshake + Send + Sync;

/// The meaning of the first bytes of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Handshake {
    /// More bytes are needed.
    Incomplete,
    /// The dialer is no known member. No link restricts its connection.
    Unknown,
    /// This member has dialed, for messages in this direction.
    Member(usize, Direction),
}

/// The direction of a connection's messages, which selects its links.
///
/// If the messages go in one direction, the link of that direction also carries the bytes that flow
/// back. So a fault of the opposite link does not affect the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// Each side's bytes take the link to the other side.
    Both,
    /// The dialer sends messages.
    FromDialer,
    /// The dialer receives messages.
    ToDialer,
}

/// The result of identifying a dialer.
pub(crate) struct Identity {
    /// The member and the direction of its messages, or `None` for an unrestricted connection.
    pub(crate) member: Option<(usize, Direction)>,
    /// The bytes that were read for this purpose, and still have to be passed on.
    pub(crate) handshake: Vec<u8>,
}

impl Route {
    /// Finds the member that has dialed `inbound`. Fails if the dialer must be turned away.
    pub(crate) async fn identify(
        &self,
        inbound: &mut TcpStream,
        pids: Vec<u32>,
    ) -> io::Result<Identity> {
        let member = match &self.dialer {
            Dialer::Only(member) => *member,
            Dialer::ByProcess => {
                let source = inbound.peer_addr()?;
                let listen = self.listen;
                let owner = spawn_blocking(move || socket_owner::find(source, listen, &pids));
                owner.await?.ok_or(io::ErrorKind::PermissionDenied)?
            }
            Dialer::ByHandshake(parse) => {
                return timeout(HANDSHAKE_TIMEOUT, read_handshake(inbound, &**parse)).await?;
            }
        };
        Ok(Identity { member: Some((member, Direction::Both)), handshake: Vec::new() })
    }

    /// Connects to the target.
    pub(crate) async fn dial(&self) -> io::Result<TcpStream> {
        let retries = if self.waits_for_target { DIAL_RETRIES } else { 0 };
        for _ in 0..retries {
            if let Ok(stream) = TcpStream::connect(self.target).await {
                return Ok(stream);
            }
            sleep(RETRY_PAUSE).await;
        }
        TcpStream::connect(self.target).await
    }
}

async fn read_handshake(inbound: &mut TcpStream, parse: &ParseHandshake) -> io::Result<Identity> {
    let mut handshake = Vec::new();
    while inbound.read_buf(&mut handshake).await? > 0 {
        let member = match parse(&handshake) {
            Handshake::Incomplete => continue,
            Handshake::Unknown => None,
            Handshake::Member(member, direction) => Some((member, direction)),
        };
        return Ok(Identity { member, handshake });
    }
    if handshake.is_empty() {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    // A truncated handshake must reach the member, like any other garbage.
    Ok(Identity { member: None, handshake })
}
