//! A minimal ZooKeeper client for the command line: one connection, one request at a time, and no
//! watches. It works with Apache ZooKeeper too.

use std::io;
use std::time::Duration;

use bytes::{BufMut, Bytes};
use tenure_net::socket;
use tenure_net::tls::{self, Stream, Tls};
use tenure_runtime::Host;
use tenure_store::znodes::{AclEntry, Code, ImportStep, Kind, Node, Stat, perms};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use crate::options::Address;
use crate::permission::Permission;
use crate::wire::jute::{
    RawAclEntry, Reader, put_acl_entry, put_bytes, put_frame, put_list, put_nullable,
};
use crate::wire::opcode;
use crate::wire::response::put_multi_header;

const SESSION_TIMEOUT_MS: i32 = 10_000;
const PING_INTERVAL: Duration = Duration::from_secs(2);
/// The timeout for connecting to a server, and for each request.
const TIMEOUT: Duration = Duration::from_secs(10);

/// An error of a request to a ZooKeeper server. Every request of a [`Client`] can fail with it.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The server has rejected the request with this ZooKeeper error code.
    #[error(
        "{}",
        Code::from_number(*.0).map_or_else(|| format!("error {}", .0), |code| format!("{code:?}"))
    )]
    Refused(i32),
    /// The connection has failed or timed out, or the response is malformed. The request may have
    /// been executed.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// A client with one ZooKeeper session, on one connection.
pub struct Client {
    stream: Stream,
    address: Address,
    session: i64,
}

/// The response to a request, with the last zxid that the server had applied.
pub(crate) type Reply<T> = (i64, Result<T, ClientError>);

/// The responses of [`Client::inspect`] for one znode.
pub(crate) struct Inspection {
    pub(crate) data: Reply<(Option<Bytes>, Stat)>,
    pub(crate) acl: Reply<Vec<RawAclEntry>>,
}

/// Sends a four-letter word to a server, and returns the start of its response.
pub(crate) async fn ask(
    host: &Host,
    address: &Address,
    tls: &Tls,
    word: [u8; 4],
) -> io::Result<String> {
    const MAX_BYTES: u64 = 4 << 10;
    let ask = async {
        prefetch(host, address).await;
        let mut stream =
            tls::connect(address.url(), host.connect(address.url()).await?, tls).await?;
        stream.write_all(&word).await?;
        stream.flush().await?;
        let mut text = String::new();
        // A server that does not know the word may reset the connection.
        let _ = stream.take(MAX_BYTES).read_to_string(&mut text).await;
        Ok(text)
    };
    timeout(TIMEOUT, ask).await?
}

/// Resolves the name in `address`, for as long as that takes.
async fn prefetch(host: &Host, address: &Address) {
    if !host.is_simulated() {
        socket::prefetch(std::slice::from_ref(address.url())).await;
    }
}

impl Client {
    /// Opens a session at the first of these servers that accepts the handshake.
    ///
    /// # Errors
    ///
    /// Fails if none of the servers accepts it. The error has the reason for each address.
    pub async fn connect(addresses: &[Address], tls: &Tls) -> Result<Client, ClientError> {
        Client::connect_from(&Host::default(), addresses, tls).await
    }

    /// Like [`Client::connect`], from a host that may be simulated.
    ///
    /// # Errors
    ///
    /// Fails as [`Client::connect`] does.
    pub async fn connect_from(
        host: &Host,
        addresses: &[Address],
        tls: &Tls,
    ) -> Result<Client, ClientError> {
        let mut errors = Vec::new();
        for address in addresses {
            prefetch(host, address).await;
            match timeout(TIMEOUT, Client::open(host, address, tls))
                .await
                .unwrap_or_else(|elapsed| Err(elapsed.into()))
            {
                Ok(client) => return Ok(client),
                Err(error) => errors.push(format!("{address}: {error}")),
            }
        }
        Err(io::Error::other(format!("cannot connect to {}", errors.join("; "))).into())
    }

    async fn open(host: &Host, address: &Address, tls: &Tls) -> io::Result<Client> {
        let socket = host.connect(address.url()).await?;
        let stream = tls::connect(address.url(), socket, tls).await?;
        let mut client = Client { stream, address: address.clone(), session: 0 };
        let handshake = |out: &mut Vec<u8>| {
            out.put_i32(0);
            out.put_i64(0);
            out.put_i32(SESSION_TIMEOUT_MS);
            out.put_i64(0);
            put_bytes(&[0; 16], out);
        };
        let mut response = client.exchange(&handshake).await?;
        // The protocol's version and the timeout come first.
        let session = response.long().and_then(|_| response.long()).filter(|&id| id != 0);
        client.session =
            session.ok_or_else(|| io::Error::other("the server has opened no session"))?;
        Ok(client)
    }

    /// The address of the server that this client is connected to.
    pub fn address(&self) -> &Address {
        &self.address
    }

    /// The id of the session.
    pub fn session(&self) -> i64 {
        self.session
    }

    async fn exchange(&mut self, put: &(dyn Fn(&mut Vec<u8>) + Sync)) -> io::Result<Reader> {
        let mut frame = Vec::new();
        put_frame(&mut frame, put);
        self.stream.write_all(&frame).await?;
        self.stream.flush().await?;
        self.receive().await
    }

    async fn receive(&mut self) -> io::Result<Reader> {
        let closed =
            || io::Error::other("the server has closed the connection; its log may say why");
        let length = self.stream.read_u32().await.map_err(|_| closed())?;
        let mut frame = Vec::new();
        let count = (&mut self.stream).take(length.into()).read_to_end(&mut frame).await?;
        if count == length as usize { Ok(Reader(frame.into())) } else { Err(closed()) }
    }

    async fn call<T>(
        &mut self,
        opcode: i32,
        put: &(dyn Fn(&mut Vec<u8>) + Sync),
        take: fn(&mut Reader) -> Option<T>,
    ) -> Result<T, ClientError> {
        let request = |out: &mut Vec<u8>| {
            out.put_i32(if opcode == opcode::AUTH { -4 } else { 1 });
            out.put_i32(opcode);
            put(out);
        };
        let reader = timeout(TIMEOUT, self.exchange(&request)).await.map_err(io::Error::from)??;
        parse_reply(reader, take).1
    }

    /// Reads the data and the ACL of each of `paths`, with all requests in flight at once.
    pub(crate) async fn inspect(&mut self, paths: &[&Bytes]) -> io::Result<Vec<Inspection>> {
        let mut frames = Vec::new();
        for path in paths {
            for opcode in [opcode::GET_DATA, opcode::GET_ACL] {
                put_frame(&mut frames, |out: &mut Vec<u8>| {
                    out.put_i32(1);
                    out.put_i32(opcode);
                    put_bytes(path, out);
                    out.extend((opcode == opcode::GET_DATA).then_some(0));
                });
            }
        }
        timeout(TIMEOUT, self.stream.write_all(&frames)).await??;
        self.stream.flush().await?;
        let mut inspections = Vec::new();
        for _ in paths {
            let data = timeout(TIMEOUT, self.receive()).await??;
            let acl = timeout(TIMEOUT, self.receive()).await??;
            inspections.push(Inspection {
                data: parse_reply(data, |reader| Some((reader.nullable()?, reader.stat()?))),
                acl: parse_reply(acl, Reader::acl),
            });
        }
        Ok(inspections)
    }

    async fn read<T>(
        &mut self,
        opcode: i32,
        path: &str,
        take: fn(&mut Reader) -> Option<T>,
    ) -> Result<T, ClientError> {
        let put = |out: &mut Vec<u8>| {
            put_bytes(path.as_bytes(), out);
            out.put_u8(0);
        };
        self.call(opcode, &put, take).await
    }

    /// Authenticates with the digest scheme. `credentials` has the form `user:password`.
    ///
    /// # Errors
    ///
    /// Fails if the server rejects the credentials, or the connection fails.
    pub async fn authenticate(&mut self, credentials: &str) -> Result<(), ClientError> {
        let put = |out: &mut Vec<u8>| {
            out.put_i32(0);
            put_bytes(b"digest", out);
            put_bytes(credentials.as_bytes(), out);
        };
        self.call(opcode::AUTH, &put, |_| Some(())).await
    }

    /// Sends a token of a SASL login, and returns the server's.
    pub(crate) async fn sasl(&mut self, token: &[u8]) -> Result<Option<Bytes>, ClientError> {
        self.call(opcode::SASL, &|out| put_bytes(token, out), Reader::nullable).await
    }

    /// Returns the names of a znode's children, in ascending order.
    ///
    /// # Errors
    ///
    /// Fails if the server rejects the request, for example because the znode does not exist, or if
    /// the connection fails.
    pub async fn children(&mut self, path: &str) -> Result<Vec<String>, ClientError> {
        let mut names = self.read(opcode::GET_CHILDREN, path, |reader| reader.list(text)).await?;
        names.sort_unstable();
        Ok(names)
    }

    /// Returns a znode's data and metadata. Null data is returned as empty.
    ///
    /// # Errors
    ///
    /// Fails if the server rejects the request, for example because the znode does not exist, or if
    /// the connection fails.
    pub async fn get(&mut self, path: &str) -> Result<(Bytes, Stat), ClientError> {
        self.get_nullable(path).await.map(|(data, stat)| (data.unwrap_or_default(), stat))
    }

    /// Returns a znode's data, or `None` for null, and its metadata. Fails as [`Client::get`] does.
    pub async fn get_nullable(&mut self, path: &str) -> Result<(Option<Bytes>, Stat), ClientError> {
        self.read(opcode::GET_DATA, path, |reader| Some((reader.nullable()?, reader.stat()?))).await
    }

    /// Returns a znode's metadata.
    ///
    /// # Errors
    ///
    /// Fails if the server rejects the request, for example because the znode does not exist, or if
    /// the connection fails.
    pub async fn stat(&mut self, path: &str) -> Result<Stat, ClientError> {
        self.read(opcode::EXISTS, path, Reader::stat).await
    }

    /// Returns a znode's ACL.
    ///
    /// # Errors
    ///
    /// Fails if the server rejects the request, for example because the znode does not exist, or if
    /// the connection fails.
    pub async fn acl(&mut self, path: &str) -> Result<Vec<Permission>, ClientError> {
        let take = |reader: &mut Reader| {
            reader.list(|reader| {
                Some(Permission { perms: reader.int()?, scheme: text(reader)?, id: text(reader)? })
            })
        };
        self.call(opcode::GET_ACL, &|out| put_bytes(path.as_bytes(), out), take).await
    }

    /// Replaces a znode's ACL, and returns the new metadata. Fails unless `version` is the ACL's
    /// current version or -1.
    pub async fn set_acl(
        &mut self,
        path: &str,
        acl: &[Permission],
        version: i32,
    ) -> Result<Stat, ClientError> {
        let put = |out: &mut Vec<u8>| {
            put_bytes(path.as_bytes(), out);
            put_acl(acl, out);
            out.put_i32(version);
        };
        self.call(opcode::SET_ACL, &put, Reader::stat).await
    }

    /// Creates a persistent znode, and returns its path. With `is_sequential`, the server appends a
    /// sequence number to the path.
    ///
    /// # Errors
    ///
    /// Fails if the server rejects the request, for example because the znode exists or has no
    /// parent, or if the connection fails.
    pub async fn create(
        &mut self,
        path: &str,
        data: &[u8],
        acl: &[Permission],
        is_sequential: bool,
    ) -> Result<String, ClientError> {
        let put = |out: &mut Vec<u8>| {
            put_bytes(path.as_bytes(), out);
            put_bytes(data, out);
            put_acl(acl, out);
            out.put_i32(if is_sequential { 2 } else { 0 });
        };
        self.call(opcode::CREATE, &put, text).await
    }

    /// Creates a znode with the path, data, ACL and kind of `node`. An ephemeral copy belongs to
    /// this session. Fails as [`Client::create`] does.
    pub async fn create_copy(&mut self, node: &Node) -> Result<(), ClientError> {
        let (opcode, flags) = match node.kind() {
            Kind::Persistent => (opcode::CREATE, 0),
            Kind::Ephemeral(_) => (opcode::CREATE, 1),
            Kind::Container => (opcode::CREATE_CONTAINER, 4),
            Kind::Ttl(_) => (opcode::CREATE_TTL, 5),
        };
        let put = |out: &mut Vec<u8>| {
            put_bytes(node.path(), out);
            put_nullable(node.data(), out);
            put_list(node.acl(), out, put_acl_entry);
            out.put_i32(flags);
            if let Kind::Ttl(ttl_ms) = node.kind() {
                out.put_i64(ttl_ms);
            }
        };
        self.call(opcode, &put, |_| Some(())).await
    }

    /// Replaces a znode's data, and returns the new metadata. Fails unless `version` is the znode's
    /// current version or -1.
    pub async fn set(
        &mut self,
        path: &str,
        data: &[u8],
        version: i32,
    ) -> Result<Stat, ClientError> {
        self.set_nullable(path, Some(data), version).await
    }

    /// Replaces a znode's data, with null for `None`. Fails as [`Client::set`] does.
    pub async fn set_nullable(
        &mut self,
        path: &str,
        data: Option<&[u8]>,
        version: i32,
    ) -> Result<Stat, ClientError> {
        let put = |out: &mut Vec<u8>| {
            put_bytes(path.as_bytes(), out);
            put_nullable(data, out);
            out.put_i32(version);
        };
        self.call(opcode::SET_DATA, &put, Reader::stat).await
    }

    /// Deletes a znode that has no children. Fails unless `version` is the znode's current version
    /// or -1.
    pub async fn delete(&mut self, path: &str, version: i32) -> Result<(), ClientError> {
        let put = |out: &mut Vec<u8>| {
            put_bytes(path.as_bytes(), out);
            out.put_i32(version);
        };
        self.call(opcode::DELETE, &put, |_| Some(())).await
    }

    /// Creates and deletes the znode `path` `count` times, in one multi, which advances the
    /// sequence counter of its parent by `count`. Fails as [`Client::create`] and
    /// [`Client::delete`] do.
    pub async fn create_and_delete(&mut self, path: &str, count: u32) -> Result<(), ClientError> {
        let put = |out: &mut Vec<u8>| {
            for _ in 0..count {
                put_create(path, &open_acl(), out);
                put_delete(path, out);
            }
        };
        self.multi(&put).await?.map_or(Ok(()), |(_, error)| Err(ClientError::Refused(error)))
    }

    /// Checks that this client has `permission` on the znode `path`, without changing anything.
    /// `permission` is `CREATE`, `DELETE` or `WRITE`, and is tried out in a multi that is aborted.
    ///
    /// # Errors
    ///
    /// Fails as such a write would, or if the connection fails.
    pub async fn probe(&mut self, path: &str, permission: i32) -> Result<(), ClientError> {
        match self.aborted(&|out| put_probe(path, permission, out)).await? {
            (0, error) if !is_permitted(permission, error) => Err(ClientError::Refused(error)),
            _ => Ok(()),
        }
    }

    /// Returns whether `acl` would give this client `permission`, without changing anything. The
    /// [probe](Client::probe) uses a child of `parent`; `None` if that cannot be created.
    ///
    /// # Errors
    ///
    /// Fails if the server does not accept the ACL, or if the connection fails.
    pub async fn probe_acl(
        &mut self,
        parent: &str,
        acl: &[Permission],
        permission: i32,
    ) -> Result<Option<bool>, ClientError> {
        let path = probe_path(parent);
        let put = |out: &mut Vec<u8>| {
            put_create(&path, acl, out);
            put_probe(&path, permission, out);
        };
        match self.aborted(&put).await? {
            (0, error) if error == Code::InvalidAcl as i32 => Err(ClientError::Refused(error)),
            (0, _) => Ok(None),
            (index, error) => Ok(Some(index > 1 || is_permitted(permission, error))),
        }
    }

    /// Sends a read whose frame has `bytes`, without the field for its length.
    ///
    /// # Errors
    ///
    /// Fails if the connection does. A server closes it if the request is above its size limit.
    pub async fn probe_size(&mut self, bytes: usize) -> Result<(), ClientError> {
        // The header, the path and the flag for a watch take 14 bytes.
        let put = |out: &mut Vec<u8>| {
            put_bytes(b"/", out);
            out.put_bytes(0, 1 + bytes.saturating_sub(14));
        };
        match self.call(opcode::EXISTS, &put, |_| Some(())).await {
            Err(ClientError::Refused(_)) => Ok(()),
            result => result,
        }
    }

    /// Sends the operations of `put` in a multi whose last operation always fails. Returns the
    /// index and the error of the first operation that has failed.
    async fn aborted(
        &mut self,
        put: &(dyn Fn(&mut Vec<u8>) + Sync),
    ) -> Result<(usize, i32), ClientError> {
        let put = |out: &mut Vec<u8>| {
            put(out);
            put_delete("/", out);
        };
        self.multi(&put).await?.ok_or_else(|| io::Error::other("the response is malformed").into())
    }

    async fn multi(
        &mut self,
        put: &(dyn Fn(&mut Vec<u8>) + Sync),
    ) -> Result<Option<(usize, i32)>, ClientError> {
        let put = |out: &mut Vec<u8>| {
            put(out);
            put_multi_header(-1, true, -1, out);
        };
        let (index, error) = self.call(opcode::MULTI, &put, multi_error).await?;
        Ok((error != 0).then_some((index, error)))
    }

    pub(crate) async fn import(&mut self, step: &ImportStep) -> Result<(), ClientError> {
        let mut bytes = Vec::new();
        step.encode(&mut bytes);
        self.call(opcode::IMPORT, &|out| put_bytes(&bytes, out), |_| Some(())).await
    }

    /// Declares the cluster's move from ZooKeeper finished, so that new sessions get random
    /// passwords.
    ///
    /// # Errors
    ///
    /// Fails without the permission ADMIN on `/`, or if there has been no such move.
    pub async fn finish_migration(&mut self) -> Result<(), ClientError> {
        self.import(&ImportStep::Finish).await
    }

    pub(crate) async fn ping(&mut self) -> Result<(), ClientError> {
        self.call(opcode::PING, &|_| (), |_| Some(())).await
    }

    /// Keeps the session alive until `work` completes, and returns its output.
    ///
    /// # Errors
    ///
    /// Fails if the connection fails. `work` is then dropped.
    pub async fn keep_alive<T>(&mut self, work: impl Future<Output = T>) -> Result<T, ClientError> {
        let mut work = std::pin::pin!(work);
        loop {
            if let Ok(output) = timeout(PING_INTERVAL, &mut work).await {
                return Ok(output);
            }
            self.ping().await?;
        }
    }

    /// Closes the session. Errors are ignored, since the session then expires by its timeout.
    pub async fn close(mut self) {
        let _ = self.call(opcode::CLOSE_SESSION, &|_| (), |_| Some(())).await;
    }
}

fn parse_reply<T>(mut reader: Reader, take: fn(&mut Reader) -> Option<T>) -> Reply<T> {
    let malformed = || io::Error::other("the response is malformed").into();
    let (_xid, zxid) = (reader.int(), reader.long().unwrap_or(0));
    match reader.int() {
        Some(0) => (zxid, take(&mut reader).ok_or_else(malformed)),
        error => (zxid, Err(error.map_or_else(malformed, ClientError::Refused))),
    }
}

fn put_acl(acl: &[Permission], out: &mut Vec<u8>) {
    put_list(acl.iter(), out, |Permission { perms, scheme, id }, out| {
        out.put_i32(*perms);
        put_bytes(scheme.as_bytes(), out);
        put_bytes(id.as_bytes(), out);
    });
}

fn open_acl() -> [Permission; 1] {
    [AclEntry::OPEN.into()]
}

fn put_create(path: &str, acl: &[Permission], out: &mut Vec<u8>) {
    put_multi_header(opcode::CREATE, false, -1, out);
    put_bytes(path.as_bytes(), out);
    put_nullable(None, out);
    put_acl(acl, out);
    out.put_i32(0);
}

fn put_delete(path: &str, out: &mut Vec<u8>) {
    put_multi_header(opcode::DELETE, false, -1, out);
    put_bytes(path.as_bytes(), out);
    out.put_i32(-1);
}

fn probe_path(parent: &str) -> String {
    format!("{}/tenure-probe", parent.trim_end_matches('/'))
}

/// Encodes an operation of a multi that needs `permission` on the znode `path`.
fn put_probe(path: &str, permission: i32, out: &mut Vec<u8>) {
    match permission {
        perms::CREATE => put_create(&probe_path(path), &open_acl(), out),
        perms::DELETE => put_delete(&probe_path(path), out),
        _ => {
            assert_eq!(permission, perms::WRITE, "a multi can use no other permission");
            put_multi_header(opcode::SET_DATA, false, -1, out);
            put_bytes(path.as_bytes(), out);
            put_bytes(b"probe", out);
            out.put_i32(-1);
        }
    }
}

/// Whether the operation of [`put_probe`] gets `error` only after `permission` was checked.
fn is_permitted(permission: i32, error: i32) -> bool {
    matches!(
        (permission, Code::from_number(error)),
        (perms::CREATE, Some(Code::NodeExists))
            | (perms::DELETE, Some(Code::NoNode | Code::NotEmpty))
    )
}

/// Returns the index of the operation that has aborted a multi and its error, which is 0 if there
/// is none. All results of an aborted multi are errors, and those before that one have the code 0.
fn multi_error(reader: &mut Reader) -> Option<(usize, i32)> {
    let mut index = 0;
    while let (opcode::ERROR, false, _) = (reader.int()?, reader.boolean()?, reader.int()?) {
        let error = reader.int()?;
        if error != 0 {
            return Some((index, error));
        }
        index += 1;
    }
    Some((index, 0))
}

fn text(reader: &mut Reader) -> Option<String> {
    Some(String::from_utf8_lossy(&reader.bytes()?).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_aborted_multi_has_the_error_of_its_failed_operation() {
        let mut out = Vec::new();
        for error in [0, Code::NoAuth as i32, Code::RuntimeInconsistency as i32] {
            put_multi_header(opcode::ERROR, false, error, &mut out);
            out.put_i32(error);
        }
        put_multi_header(-1, true, -1, &mut out);
        assert_eq!(multi_error(&mut Reader(out.into())), Some((1, Code::NoAuth as i32)));
    }
}
