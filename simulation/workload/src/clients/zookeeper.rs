//! A ZooKeeper client that pipelines its requests, moves its session between members, and sometimes
//! stops sending until the session expires.
//!
//! The client has its own encoding of the protocol, so that it cannot share an encoding bug with
//! the server.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::{Instant, sleep, timeout};

use crate::environment::{Environment, RETRY_DELAY, TIMEOUT};
use crate::rules::Rule;

const SESSION_TIMEOUT: Duration = Duration::from_secs(4);
/// The path of the znode that every client writes and watches.
const SHARED: &str = "/shared";
/// The path of a znode whose ACL allows no client to read it.
const PROTECTED: &str = "/protected";

const EVENT_XID: i32 = -1;
const NO_NODE: i32 = -101;
const NO_AUTH: i32 = -102;

/// A request. "Own" refers to the session's ephemeral znode.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "the names are ZooKeeper's operations and their znodes")]
pub enum Request {
    CreateOwn,
    DeleteOwn,
    Create(&'static str),
    SetOwn(u64),
    GetOwn,
    SetShared,
    Sync,
    /// Reads the znode `/shared`, which all clients write, and sets a watch on it. The field is the
    /// lowest version that the response may show.
    GetShared(i32),
    GetProtected,
    Exists(String),
}

#[derive(Clone)]
struct Session {
    id: i64,
    password: Bytes,
    /// The earliest time at which the session may expire: one timeout after the last successful
    /// request was sent.
    promised_until: Instant,
    /// How often the operator had used `--force-new-cluster` when the session began. The next use
    /// ends the session.
    forced_clusters: u32,
    has_own_node: bool,
    /// The number that was last written to the session's ephemeral znode.
    written: u64,
}

struct Client<E> {
    cluster: Rc<E>,
    /// The highest version of the znode `/shared` that any client has seen in a response.
    shared_version: Rc<Cell<i32>>,
    session: Option<Session>,
    last_zxid: i64,
    /// The paths of the ephemeral znodes of all sessions that this client has had.
    own_nodes: Vec<String>,
    counter: u64,
}

/// A connection to a member's ZooKeeper port.
pub struct Connection<S> {
    socket: S,
    /// The id of the next request.
    pub next_xid: i32,
    /// The version of the znode `/shared` when this connection set a watch on it, or `None` if no
    /// watch is waiting to fire.
    watched: Option<i32>,
    /// Whether the last write to the session's ephemeral znode was made on this connection.
    has_written: bool,
}

/// Appends a buffer with its length.
pub fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    out.put_i32(bytes.len() as i32);
    out.put_slice(bytes);
}

/// Takes a buffer with its length from the start of `frame`.
pub fn get_bytes(frame: &mut Bytes) -> Bytes {
    let length = frame.get_i32().max(0) as usize;
    frame.split_to(length)
}

/// Reads the `version` field of the Stat at the start of `frame`.
fn get_version(frame: &mut Bytes) -> i32 {
    frame.advance(4 * 8);
    frame.get_i32()
}

impl Request {
    /// Encodes the request with the id `xid`, for a session whose ephemeral znode is `own`.
    pub fn encode(&self, xid: i32, own: &str) -> Vec<u8> {
        let (opcode, path) = match self {
            Request::CreateOwn => (1, own),
            Request::Create(path) => (1, *path),
            Request::DeleteOwn => (2, own),
            Request::Exists(path) => (3, path.as_str()),
            Request::GetOwn => (4, own),
            Request::GetShared(_) => (4, SHARED),
            Request::GetProtected => (4, PROTECTED),
            Request::SetOwn(_) => (5, own),
            Request::SetShared => (5, SHARED),
            Request::Sync => (9, SHARED),
        };
        let mut out = [xid, opcode].map(i32::to_be_bytes).concat();
        put_bytes(&mut out, path.as_bytes());
        let data = if let Request::SetOwn(number) = self { *number } else { 0 }.to_be_bytes();
        match opcode {
            1 => {
                put_bytes(&mut out, &data);
                // An ACL with one entry, which grants all permissions.
                out.extend([1, 31].map(i32::to_be_bytes).concat());
                let id = if path == PROTECTED { ["ip", "192.0.2.1"] } else { ["world", "anyone"] };
                for text in id {
                    put_bytes(&mut out, text.as_bytes());
                }
                out.put_i32((path == own).into());
            }
            2 => out.put_i32(-1),
            3 | 4 => out.put_u8((path == SHARED).into()),
            5 => {
                put_bytes(&mut out, &data);
                out.put_i32(-1);
            }
            _ => {}
        }
        out
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> Connection<S> {
    /// Wraps a socket on which nothing has been sent.
    pub fn new(socket: S) -> Connection<S> {
        Connection { socket, next_xid: 1, watched: None, has_written: false }
    }

    /// Sends frames in one write. Returns `None` if the connection is broken.
    pub async fn send(&mut self, frames: impl Iterator<Item = Vec<u8>>) -> Option<()> {
        let mut out = Vec::new();
        frames.for_each(|frame| put_bytes(&mut out, &frame));
        self.socket.write_all(&out).await.ok()
    }

    /// Receives a frame. Returns `None` if none arrives in time.
    pub async fn receive(&mut self) -> Option<Bytes> {
        let read = async {
            let mut frame = vec![0; self.socket.read_u32().await? as usize];
            self.socket.read_exact(&mut frame).await.map(|_| frame.into())
        };
        timeout(TIMEOUT, read).await.ok()?.ok()
    }
}

/// Runs a ZooKeeper client, which uses one session after another until the epoch is over. Then
/// waits until the ephemeral znodes of all those sessions have been deleted.
pub async fn run(cluster: Rc<impl Environment>, shared_version: Rc<Cell<i32>>) {
    let mut client = Client {
        cluster: cluster.clone(),
        shared_version,
        session: None,
        last_zxid: 0,
        own_nodes: Vec::new(),
        counter: 0,
    };
    while !cluster.is_epoch_over() {
        client.work().await;
        cluster.pause(if cluster.percent(10) { 7000 } else { 300 }).await;
    }
    client.session = None;
    while !client.own_nodes.is_empty() && client.await_expiry().await.is_none() {
        sleep(RETRY_DELAY).await;
    }
}

impl<E: Environment> Client<E> {
    fn require(&self, holds: bool, rule: Rule, what: &str) {
        self.cluster.report().require(holds, rule, || what.to_owned());
    }

    /// Connects to a random member, and resumes the session or creates a new one. Sometimes sends a
    /// wrong password instead, and checks that it is rejected.
    async fn connect(&mut self) -> Option<Connection<E::Stream>> {
        let socket = self.cluster.dial_zookeeper(self.cluster.any_member()).await?;
        let mut connection = Connection::new(socket);
        let is_impostor = self.session.is_some() && self.cluster.percent(5);
        let mut request = vec![0; 4];
        let promised_until = Instant::now() + SESSION_TIMEOUT;
        request.put_i64(self.last_zxid);
        request.put_i32(SESSION_TIMEOUT.as_millis() as i32);
        request.put_i64(self.session.as_ref().map_or(0, |session| session.id));
        let known = if is_impostor { None } else { self.session.as_ref() };
        put_bytes(&mut request, known.map_or(&[0; 16][..], |session| &session.password[..]));
        connection.send([request].into_iter()).await?;

        let mut response = connection.receive().await?;
        let _protocol_version = response.get_i32();
        let is_granted = response.get_i32() > 0;
        let id = response.get_i64();
        if is_impostor {
            self.require(
                !is_granted,
                Rule::Permissions,
                "a session is resumed with a wrong password",
            );
            return None;
        }
        if !is_granted {
            let session = self.session.take()?;
            let is_fenced = session.forced_clusters != self.cluster.forced_clusters();
            let is_early = Instant::now() < session.promised_until && !is_fenced;
            self.require(
                !is_early,
                Rule::SessionNotEarly,
                "a session has expired before its timeout",
            );
            return None;
        }
        if self.session.is_some() {
            self.cluster.report().pass(Rule::SessionNotEarly);
        }
        let password = get_bytes(&mut response);
        let session = self.session.get_or_insert(Session {
            id,
            password,
            promised_until,
            forced_clusters: self.cluster.forced_clusters(),
            has_own_node: false,
            written: 0,
        });
        session.promised_until = promised_until;
        Some(connection)
    }

    fn own_node(&self) -> String {
        format!("/session-{:x}", self.session.as_ref().map_or(0, |session| session.id))
    }

    /// Connects, and sends random batches of requests until the connection fails, the epoch is
    /// over, or the client randomly disconnects.
    async fn work(&mut self) -> Option<()> {
        let mut connection = self.connect().await?;
        self.own_nodes.push(self.own_node());
        self.exchange(
            &mut connection,
            &[Request::Create(SHARED), Request::Create(PROTECTED), Request::CreateOwn],
        )
        .await?;
        let mut random = self.cluster.split_random();
        while !self.cluster.is_epoch_over() && !random.percent(4) {
            let mut batch = Vec::new();
            let floor = self.shared_version.get();
            for _ in 0..random.between(1, 5) {
                self.counter += 1;
                match random.below(11) {
                    0..2 => batch.push(Request::SetOwn(self.counter)),
                    2..4 => batch.push(Request::GetOwn),
                    4..6 => batch.push(Request::SetShared),
                    6..8 => batch.extend([Request::Sync, Request::GetShared(floor)]),
                    8..10 => {
                        batch.push(Request::GetShared(
                            if self.cluster.has_linearizable_znode_reads() { floor } else { 0 },
                        ));
                    }
                    _ => batch.push(Request::GetProtected),
                }
            }
            self.exchange(&mut connection, &batch).await?;
            self.cluster.pause(1000).await;
        }
        Some(())
    }

    async fn await_expiry(&mut self) -> Option<()> {
        let mut connection = self.connect().await?;
        while let Some(path) = self.own_nodes.last().cloned() {
            if self.exchange(&mut connection, &[Request::Exists(path)]).await? == NO_NODE {
                self.own_nodes.pop();
            } else {
                sleep(RETRY_DELAY).await;
            }
        }
        Some(())
    }

    /// Sends a batch of pipelined requests, and checks their responses. Returns the error code of
    /// the last response, or `None` if the connection must be closed.
    async fn exchange(
        &mut self,
        connection: &mut Connection<E::Stream>,
        batch: &[Request],
    ) -> Option<i32> {
        let own = self.own_node();
        let first_xid = connection.next_xid;
        let promised_until = Instant::now() + SESSION_TIMEOUT;
        connection.next_xid += batch.len() as i32;
        connection
            .send(batch.iter().zip(first_xid..).map(|(request, xid)| request.encode(xid, &own)))
            .await?;
        let mut error = 0;
        for (request, expected_xid) in batch.iter().zip(first_xid..) {
            let mut frame = connection.receive().await?;
            while frame.starts_with(&EVENT_XID.to_be_bytes()) {
                connection.watched = None;
                frame = connection.receive().await?;
            }
            let xid = frame.get_i32();
            let zxid = frame.get_i64();
            error = frame.get_i32();
            self.require(
                xid == expected_xid,
                Rule::SessionOrder,
                "responses are not in the order of their requests",
            );
            if error == 0 {
                self.require(
                    zxid >= self.last_zxid,
                    Rule::ZxidNeverFalls,
                    "a response has an older zxid than an earlier one",
                );
                self.last_zxid = zxid;
                self.session.as_mut()?.promised_until = promised_until;
            }
            self.check(connection, request, error, frame)?;
        }
        Some(error)
    }

    /// Checks one response. Returns `None` for an error after which the client closes the
    /// connection.
    fn check(
        &mut self,
        connection: &mut Connection<E::Stream>,
        request: &Request,
        error: i32,
        mut body: Bytes,
    ) -> Option<()> {
        const NODE_EXISTS: i32 = -110;
        let mut session = self.session.clone()?;
        match (request, error) {
            (Request::CreateOwn, 0 | NODE_EXISTS) => {
                self.require(
                    error != 0 || !session.has_own_node,
                    Rule::SessionNotEarly,
                    "an ephemeral znode has gone before its session",
                );
                session.has_own_node = true;
            }
            (Request::SetOwn(number), 0) => {
                session.written = *number;
                connection.has_written = true;
            }
            (Request::GetOwn, 0) => {
                let found = get_bytes(&mut body).get_u64();
                let holds =
                    found == session.written || found > session.written && !connection.has_written;
                self.require(
                    holds,
                    Rule::SessionOrder,
                    "a read does not show exactly the session's earlier writes",
                );
            }
            (Request::SetShared | Request::GetShared(_), 0) => {
                let floor =
                    if let Request::GetShared(floor) = request { Some(*floor) } else { None };
                floor.map(|_| get_bytes(&mut body));
                let version = get_version(&mut body);
                if let Some(floor) = floor.filter(|&floor| floor > 0) {
                    let what = "a read after a sync misses a write";
                    self.require(version >= floor, Rule::SyncSeesAll, what);
                }
                if let Some(watched) = connection.watched {
                    let what = "a response shows a change before its event";
                    self.require(watched == version, Rule::EventBeforeResponse, what);
                }
                connection.watched = connection.watched.or(floor.map(|_| version));
                self.shared_version.set(self.shared_version.get().max(version));
            }
            (Request::GetProtected, 0 | NO_AUTH) => {
                self.require(error != 0, Rule::Permissions, "a znode is read against its ACL");
            }
            (Request::Create(_), 0 | NODE_EXISTS)
            | (Request::Sync, 0)
            | (Request::Exists(_), 0 | NO_NODE) => {}
            // The session may have expired, which deletes its ephemeral znode.
            (Request::GetOwn | Request::SetOwn(_), NO_NODE)
                if Instant::now() >= session.promised_until =>
            {
                return None;
            }
            (_, NO_NODE | NO_AUTH) => {
                self.cluster
                    .report()
                    .fail(Rule::SessionOrder, format!("{request:?} fails with the error {error}"));
            }
            _ => return None,
        }
        self.session = Some(session);
        Some(())
    }
}
