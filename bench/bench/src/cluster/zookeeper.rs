//! The few requests of ZooKeeper's client protocol that the benchmark needs. A session sends no
//! pings, since it is never idle for long.
//!
//! Integers are big-endian. A packet, a string and a byte array each follow their 32-bit length.

use std::io;

use bytes::BufMut;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};

const CREATE: i32 = 1;
const GET_DATA: i32 = 4;
const SET_DATA: i32 = 5;
const SYNC: i32 = 9;
const NODE_EXISTS: i32 = -110;
const ALL_PERMISSIONS: i32 = 31;
const ANY_VERSION: i32 = -1;
const PERSISTENT: i32 = 0;
/// The longest session timeout that a server grants by default.
const SESSION_TIMEOUT_MS: i32 = 40_000;
const MAX_RESPONSE_BYTES: u32 = 1 << 20;
/// The offset of the error code in a response, after the xid and the zxid.
const ERROR_OFFSET: usize = 12;

/// A session on one connection.
pub(super) struct Session<S> {
    stream: BufReader<S>,
    /// The packets that are sent before the next response is awaited.
    unsent: Vec<u8>,
    xid: i32,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Session<S> {
    /// Opens a new session.
    pub(super) async fn open(stream: S) -> io::Result<Session<S>> {
        let mut request = Vec::new();
        request.put_i32(0); // protocol version
        request.put_i64(0); // last zxid seen
        request.put_i32(SESSION_TIMEOUT_MS);
        request.put_i64(0); // session id
        put_bytes(&mut request, &[0; 16]); // password
        request.put_u8(0); // not read-only
        let mut session = Session { stream: BufReader::new(stream), unsent: Vec::new(), xid: 0 };
        put_bytes(&mut session.unsent, &request);
        session.next_packet().await?;
        Ok(session)
    }

    /// Creates an empty znode, unless it exists.
    pub(super) async fn create(&mut self, path: &str) -> io::Result<()> {
        let mut rest = Vec::new();
        put_bytes(&mut rest, b"");
        rest.put_i32(1); // length of the ACL
        rest.put_i32(ALL_PERMISSIONS);
        put_bytes(&mut rest, b"world");
        put_bytes(&mut rest, b"anyone");
        rest.put_i32(PERSISTENT);
        self.queue(CREATE, path, &rest);
        self.await_success().await
    }

    pub(super) async fn set(&mut self, path: &str, data: &[u8]) -> io::Result<()> {
        let mut rest = Vec::new();
        put_bytes(&mut rest, data);
        rest.put_i32(ANY_VERSION);
        self.queue(SET_DATA, path, &rest);
        self.await_success().await
    }

    /// Sends a sync and a getData together, and waits for both.
    pub(super) async fn sync_and_get(&mut self, path: &str) -> io::Result<()> {
        self.queue(SYNC, path, &[]);
        self.queue(GET_DATA, path, &[0]); // no watch
        self.await_success().await?;
        self.await_success().await
    }

    fn queue(&mut self, opcode: i32, path: &str, rest: &[u8]) {
        self.xid += 1;
        let mut request = Vec::new();
        request.put_i32(self.xid);
        request.put_i32(opcode);
        put_bytes(&mut request, path.as_bytes());
        request.put_slice(rest);
        put_bytes(&mut self.unsent, &request);
    }

    async fn await_success(&mut self) -> io::Result<()> {
        let response = self.next_packet().await?;
        match response.get(ERROR_OFFSET..).unwrap_or_default().read_i32().await? {
            0 | NODE_EXISTS => Ok(()),
            code => Err(io::Error::other(format!("ZooKeeper error {code}"))),
        }
    }

    async fn next_packet(&mut self) -> io::Result<Vec<u8>> {
        self.stream.write_all(&self.unsent).await?;
        self.stream.flush().await?;
        self.unsent.clear();
        let length = self.stream.read_u32().await?;
        if length > MAX_RESPONSE_BYTES {
            return Err(io::Error::other("an oversized response: not a ZooKeeper server?"));
        }
        let mut packet = vec![0; length as usize];
        self.stream.read_exact(&mut packet).await?;
        Ok(packet)
    }
}

/// Asks a server whether it is the leader, with the four-letter word `srvr`.
pub(super) async fn is_leader(mut stream: impl AsyncRead + AsyncWrite + Unpin) -> io::Result<bool> {
    stream.write_all(b"srvr").await?;
    stream.flush().await?;
    let mut lines = BufReader::new(stream.take(MAX_RESPONSE_BYTES.into())).lines();
    while let Some(line) = lines.next_line().await? {
        if let Some(mode) = line.strip_prefix("Mode: ") {
            return Ok(mode == "leader");
        }
    }
    Ok(false)
}

fn put_bytes(buffer: &mut Vec<u8>, bytes: &[u8]) {
    buffer.put_u32(bytes.len() as u32);
    buffer.put_slice(bytes);
}
