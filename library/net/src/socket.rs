//! TCP and Unix sockets: listening at, and connecting to, the address in a URL.

use std::fmt;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};

use rustix::net::RecvFlags;
use rustix::net::sockopt::set_ipv6_v6only;
use tokio::io::{AsyncRead, AsyncWrite, Interest};
use tokio::net::{TcpListener, TcpSocket, TcpStream, UnixListener, UnixStream};
use tokio::sync::{Mutex, mpsc};
use tokio_util::either::Either;

use crate::url::Url;
use crate::{dns, tcp};

/// The listen backlog: the number of connections that the kernel may queue until they are accepted.
const BACKLOG: u32 = 4096;

/// A connection over TCP, over a Unix socket, or of another kind, such as a simulated one.
pub type Socket = Either<TcpStream, Either<UnixStream, Box<dyn Connection>>>;

/// A reliable, ordered, bidirectional byte stream. Implemented for every type that meets the
/// bounds.
pub trait Connection: AsyncRead + AsyncWrite + Send + Sync + Unpin + 'static {}

impl<T: AsyncRead + AsyncWrite + Send + Sync + Unpin + 'static> Connection for T {}

/// An incoming connection and its remote address.
pub type Incoming = (Socket, RemoteAddr);

/// A listener for any kind of [`Socket`].
pub enum SocketListener {
    /// A TCP port.
    Tcp(TcpListener),
    /// A Unix socket.
    File(UnixSocket),
    /// A queue of connections from another source, such as a simulated network.
    Queue(Mutex<mpsc::Receiver<Incoming>>),
}

/// The remote address of a connection, as shown in logs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RemoteAddr {
    /// The IP address and port of a TCP connection.
    Address(SocketAddr),
    /// A connection over a Unix socket, or over another transport without addresses.
    Local,
}

impl RemoteAddr {
    /// The remote IP address; `None` for a Unix socket.
    pub fn ip(self) -> Option<IpAddr> {
        let RemoteAddr::Address(address) = self else { return None };
        Some(address.ip().to_canonical())
    }

    /// The remote host, for per-host limits: an IPv4 address or an IPv6 /64 network. `None` for a
    /// Unix socket.
    pub fn host(self) -> Option<IpAddr> {
        let RemoteAddr::Address(address) = self else { return None };
        Some(match address.ip().to_canonical() {
            IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
            address @ IpAddr::V4(_) => address,
        })
    }
}

impl fmt::Display for RemoteAddr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RemoteAddr::Address(address) => address.fmt(f),
            RemoteAddr::Local => f.write_str("this machine"),
        }
    }
}

/// Connects to the address of a URL.
///
/// # Errors
///
/// Fails if the address cannot be resolved or reached, or refuses the connection.
pub async fn connect(url: &Url) -> io::Result<Socket> {
    connect_from(url, None).await
}

/// Connects to the address of a URL. A TCP connection has the local address `source`, if given.
///
/// # Errors
///
/// Fails like [`connect`], or if `source` is not an address of this machine.
pub async fn connect_from(url: &Url, source: Option<IpAddr>) -> io::Result<Socket> {
    Ok(match url.port() {
        Some(port) => Either::Left(tcp::connect(url.host(), port, source).await?),
        None => Either::Right(Either::Left(UnixStream::connect(url.address()).await?)),
    })
}

/// [Looks up](dns::prefetch) the hosts of `urls`, ahead of connection attempts with a timeout.
pub async fn prefetch(urls: &[Url]) {
    let hosts: Vec<&str> = urls.iter().filter(|url| url.port().is_some()).map(Url::host).collect();
    dns::prefetch(&hosts).await;
}

/// Wraps a custom connection, such as a simulated one.
pub fn other(connection: impl Connection) -> Socket {
    Either::Right(Either::Right(Box::new(connection)))
}

/// Waits for the first byte and returns it without consuming it, or `None` if the connection is
/// closed first. Fails with `Unsupported` for a custom connection.
pub async fn peek(socket: &Socket) -> io::Result<Option<u8>> {
    let peek = |socket: BorrowedFd<'_>| {
        let mut byte = [0];
        let (count, _) = rustix::net::recv(socket, &mut byte, RecvFlags::PEEK)?;
        Ok((count > 0).then_some(byte[0]))
    };
    match socket {
        Either::Left(stream) => stream.async_io(Interest::READABLE, || peek(stream.as_fd())).await,
        Either::Right(Either::Left(stream)) => {
            stream.async_io(Interest::READABLE, || peek(stream.as_fd())).await
        }
        Either::Right(Either::Right(_)) => Err(io::ErrorKind::Unsupported.into()),
    }
}

impl SocketListener {
    /// Listens at the address of a URL. With `reuse_port`, a TCP port can be shared with other
    /// processes that also set `SO_REUSEPORT`.
    ///
    /// As in Go, each of the wildcard addresses `0.0.0.0` and `[::]` accepts both IPv4 and IPv6.
    ///
    /// # Errors
    ///
    /// Fails if the address cannot be resolved or bound, for example because it is in use.
    pub async fn open(url: &Url, reuse_port: bool) -> io::Result<SocketListener> {
        match url.socket() {
            Some(path) => UnixSocket::open(path).await.map(SocketListener::File),
            None => listen(url.resolve().await?, reuse_port).map(SocketListener::Tcp),
        }
    }

    /// Accepts the next connection.
    ///
    /// # Errors
    ///
    /// Fails if the system call fails, for example because no file descriptor is left.
    pub async fn accept(&self) -> io::Result<(Socket, RemoteAddr)> {
        match self {
            SocketListener::Tcp(listener) => {
                let (stream, mut address) = listener.accept().await?;
                // A dual-stack socket reports an IPv4 client as `::ffff:a.b.c.d`.
                address.set_ip(address.ip().to_canonical());
                Ok((Either::Left(stream), RemoteAddr::Address(address)))
            }
            SocketListener::File(UnixSocket { listener, .. }) => {
                let (stream, _) = listener.accept().await?;
                Ok((Either::Right(Either::Left(stream)), RemoteAddr::Local))
            }
            SocketListener::Queue(backlog) => match backlog.lock().await.recv().await {
                Some(incoming) => Ok(incoming),
                // The queue is closed: the simulated process has crashed.
                None => std::future::pending().await,
            },
        }
    }

    /// Whether `connection`, an outgoing connection to `url`, has reached this very listener.
    pub fn is_target_of(&self, url: &Url, connection: &Socket) -> bool {
        match (self, connection) {
            (SocketListener::File(UnixSocket { path, .. }), _) => url.socket() == Some(path),
            (SocketListener::Tcp(listener), Either::Left(stream)) => {
                let (Ok(own), Ok(from), Ok(to)) =
                    (listener.local_addr(), stream.local_addr(), stream.peer_addr())
                else {
                    return false;
                };
                let is_this_machine = to.ip() == from.ip() || to.ip().is_loopback();
                own.port() == to.port()
                    && (own.ip() == to.ip() || own.ip().is_unspecified() && is_this_machine)
            }
            (SocketListener::Tcp(_), Either::Right(_)) | (SocketListener::Queue(_), _) => false,
        }
    }

    /// The local address of a TCP listener; `None` for other kinds of listener.
    pub fn address(&self) -> Option<SocketAddr> {
        match self {
            SocketListener::Tcp(listener) => listener.local_addr().ok(),
            SocketListener::File(_) | SocketListener::Queue(_) => None,
        }
    }
}

/// Formats the local address or the path of the Unix socket, for logs.
impl fmt::Display for SocketListener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self, self.address()) {
            (SocketListener::File(UnixSocket { path, .. }), _) => path.display().fmt(f),
            (_, Some(address)) => address.fmt(f),
            (_, None) => f.write_str("none"),
        }
    }
}

/// Binds a TCP listener, which accepts both address families if `address` is a wildcard. The
/// IPv4-mapped wildcard, `::ffff:0.0.0.0`, accepts only IPv4.
fn listen(address: SocketAddr, reuse_port: bool) -> io::Result<TcpListener> {
    if address.ip() == Ipv4Addr::UNSPECIFIED.to_ipv6_mapped() {
        let ipv4 = (Ipv4Addr::UNSPECIFIED, address.port()).into();
        return bind(TcpSocket::new_v4()?, ipv4, reuse_port);
    }
    if !address.ip().is_unspecified() {
        let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
        return bind(socket, address, reuse_port);
    }
    let dual_stack = TcpSocket::new_v6().and_then(|socket| {
        // The default depends on the system, for example on `net.ipv6.bindv6only`.
        set_ipv6_v6only(&socket, false)?;
        bind(socket, (Ipv6Addr::UNSPECIFIED, address.port()).into(), reuse_port)
    });
    match dual_stack {
        // The kernel has no IPv6, or a sandbox forbids it. Any other cause will occur again.
        Err(error) if error.kind() != io::ErrorKind::AddrInUse => {
            bind(TcpSocket::new_v4()?, (Ipv4Addr::UNSPECIFIED, address.port()).into(), reuse_port)
        }
        result => result,
    }
}

/// Makes `socket` listen at `address`, with a backlog of `BACKLOG` connections.
fn bind(socket: TcpSocket, address: SocketAddr, reuse_port: bool) -> io::Result<TcpListener> {
    // A restarted member must not have to wait until its old connections have left `TIME_WAIT`.
    socket.set_reuseaddr(true)?;
    socket.set_reuseport(reuse_port)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

/// A listening Unix socket. Dropping it removes the socket file.
pub struct UnixSocket {
    listener: UnixListener,
    path: PathBuf,
}

impl UnixSocket {
    /// Listens at `path`. Replaces a stale socket file that a killed server has left, but no other
    /// file. (etcd replaces any file, even the socket of a running server.)
    async fn open(path: &Path) -> io::Result<UnixSocket> {
        let listener = match UnixListener::bind(path) {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse && is_abandoned(path).await => {
                std::fs::remove_file(path)?;
                UnixListener::bind(path)?
            }
            bound => bound?,
        };
        Ok(UnixSocket { listener, path: path.to_owned() })
    }
}

impl Drop for UnixSocket {
    fn drop(&mut self) {
        // The listener is still open, so no other server has taken over the path. If the removal
        // fails, the next server replaces the file.
        let _ = std::fs::remove_file(&self.path);
    }
}

/// Whether `path` is a Unix socket on which no process listens any more.
async fn is_abandoned(path: &Path) -> bool {
    let is_socket = std::fs::symlink_metadata(path).is_ok_and(|file| file.file_type().is_socket());
    let is_refused = |error: io::Error| error.kind() == io::ErrorKind::ConnectionRefused;
    is_socket && UnixStream::connect(path).await.is_err_and(is_refused)
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test]
    async fn a_wildcard_accepts_both_families_and_reports_unmapped_addresses() {
        let loopbacks = [IpAddr::from(Ipv4Addr::LOCALHOST), Ipv6Addr::LOCALHOST.into()];
        let exists = |ip: &IpAddr| std::net::TcpListener::bind((*ip, 0)).is_ok();
        for wildcard in ["http://0.0.0.0:0", "http://[::]:0"] {
            let url = wildcard.parse().expect("a URL");
            let listener = SocketListener::open(&url, false).await.expect("a free port");
            let port = listener.address().expect("an address").port();
            for ip in loopbacks.into_iter().filter(exists) {
                let client = TcpStream::connect((ip, port)).await.expect(wildcard);
                let (_server, remote) = listener.accept().await.expect("a connection");
                let expected = client.local_addr().expect("an address");
                assert_eq!(remote.to_string(), expected.to_string());
                assert!(listener.is_target_of(&url, &Either::Left(client)));
            }
        }
    }

    #[tokio::test]
    async fn a_socket_is_replaced_only_if_its_server_is_gone() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("socket");
        let url: Url = format!("unix://{}", path.display()).parse().expect("a URL");
        drop(std::os::unix::net::UnixListener::bind(&path).expect("a free path"));
        assert!(path.exists(), "a killed server leaves its socket");

        let socket = SocketListener::open(&url, false).await.expect("it is replaced");
        let second = SocketListener::open(&url, false).await.err().expect("somebody listens there");
        assert_eq!(second.kind(), io::ErrorKind::AddrInUse);
        socket.accept().await.expect("the second one has looked who listens");
        let mut client = connect(&url).await.expect("the first one still listens");
        let (mut server, remote) = socket.accept().await.expect("a connection");
        assert_eq!(remote.to_string(), "this machine");
        client.write_all(b"x").await.expect("it is open");
        assert_eq!(server.read_u8().await.expect("it was sent"), b'x');
        drop(socket);
        assert!(!path.exists(), "a server that stops removes its socket");

        std::fs::write(&path, "text").expect("a file");
        assert!(SocketListener::open(&url, false).await.is_err());
        assert_eq!(std::fs::read(&path).expect("it is left alone"), b"text");
    }
}
