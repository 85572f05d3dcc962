//! Connections of TCP, and of sockets that are files: listens and connects where a URL says.

use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};

use rustix::net::RecvFlags;
use tokio::io::Interest;
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};
use tokio_util::either::Either;

use crate::descriptors;
use crate::url::Url;

/// A connection of either kind.
pub(crate) type Socket = Either<TcpStream, UnixStream>;

/// Where connections of either kind are accepted.
pub(crate) enum Door {
    Tcp(TcpListener),
    File(SocketFile),
}

/// The other end of a connection, as the log names it.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Caller {
    Address(SocketAddr),
    /// Through a socket that is a file.
    Local,
}

impl fmt::Display for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Caller::Address(address) => address.fmt(f),
            Caller::Local => f.write_str("this machine"),
        }
    }
}

/// Connects to the address of a URL.
pub(crate) async fn connect(url: &Url) -> io::Result<Socket> {
    match url.socket() {
        Some(path) => UnixStream::connect(path).await.map(Either::Right),
        None => TcpStream::connect(url.address()).await.map(Either::Left),
    }
}

/// Waits for the first byte, and leaves it to be read. None if the connection ends before.
pub(crate) async fn peek(socket: &Socket) -> io::Result<Option<u8>> {
    let peek = |socket: BorrowedFd<'_>| {
        let mut byte = [0];
        let (count, _) = rustix::net::recv(socket, &mut byte, RecvFlags::PEEK)?;
        Ok((count > 0).then_some(byte[0]))
    };
    match socket {
        Either::Left(stream) => stream.async_io(Interest::READABLE, || peek(stream.as_fd())).await,
        Either::Right(stream) => stream.async_io(Interest::READABLE, || peek(stream.as_fd())).await,
    }
}

impl Door {
    /// Listens at the address of a URL; with `reuses_port`, beside other processes that set `SO_REUSEPORT` too.
    pub(crate) async fn open(url: &Url, reuses_port: bool) -> io::Result<Door> {
        match url.socket() {
            Some(path) => SocketFile::open(path).await.map(Door::File),
            None => descriptors::listen(url.resolve().await?, reuses_port).map(Door::Tcp),
        }
    }

    pub(crate) async fn accept(&self) -> io::Result<(Socket, Caller)> {
        match self {
            Door::Tcp(listener) => {
                let (stream, address) = listener.accept().await?;
                Ok((Either::Left(stream), Caller::Address(address)))
            }
            Door::File(SocketFile { listener, .. }) => {
                let (stream, _) = listener.accept().await?;
                Ok((Either::Right(stream), Caller::Local))
            }
        }
    }

    /// The address that other machines may reach.
    pub(crate) fn address(&self) -> Option<SocketAddr> {
        match self {
            Door::Tcp(listener) => listener.local_addr().ok(),
            Door::File(_) => None,
        }
    }
}

/// A socket that is a file. The file is removed when it is dropped.
pub(crate) struct SocketFile {
    listener: UnixListener,
    path: PathBuf,
}

impl SocketFile {
    /// Replaces what a killed server has left. (etcd replaces any file, even the socket of a server that runs.)
    async fn open(path: &Path) -> io::Result<SocketFile> {
        let listener = match UnixListener::bind(path) {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse && is_abandoned(path).await => {
                std::fs::remove_file(path)?;
                UnixListener::bind(path)?
            }
            bound => bound?,
        };
        Ok(SocketFile { listener, path: path.to_owned() })
    }
}

impl Drop for SocketFile {
    fn drop(&mut self) {
        // Until then no other server listens there. If the file stays, the next one replaces it.
        let _ = std::fs::remove_file(&self.path);
    }
}

/// Whether a path is a socket at which nobody listens any more.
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
    async fn a_socket_is_replaced_only_if_its_server_is_gone() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("socket");
        let url: Url = format!("unix://{}", path.display()).parse().expect("a URL");
        drop(std::os::unix::net::UnixListener::bind(&path).expect("a free path"));
        assert!(path.exists(), "a killed server leaves its socket");

        let door = Door::open(&url, false).await.expect("it is replaced");
        let second = Door::open(&url, false).await.err().expect("somebody listens there");
        assert_eq!(second.kind(), io::ErrorKind::AddrInUse);
        door.accept().await.expect("the second one has looked who listens");
        let mut client = connect(&url).await.expect("the first one still listens");
        let (mut server, caller) = door.accept().await.expect("a connection");
        assert_eq!(caller.to_string(), "this machine");
        client.write_all(b"x").await.expect("it is open");
        assert_eq!(server.read_u8().await.expect("it was sent"), b'x');
        drop(door);
        assert!(!path.exists(), "a server that stops removes its socket");

        std::fs::write(&path, "text").expect("a file");
        assert!(Door::open(&url, false).await.is_err());
        assert_eq!(std::fs::read(&path).expect("it is left alone"), b"text");
    }
}
