//! A client that stays with one member, and makes the same requests in either protocol.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use prost::Message;
use tenure_api::pb::etcdserverpb as pb;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::ClientConfig;

use super::zookeeper;
use crate::connection::{Connection, ResponseStream, Rpc, frame};

/// The time limit of a request, including the time to connect. It frees a client whose request was
/// lost in a fault well before the count begins.
const TIMEOUT: Duration = Duration::from_secs(3);
const VALUE: &[u8] = &[b'v'; 256];
/// The TTL of a lease in seconds. No lease expires during a measurement.
const LEASE_TTL: i64 = 3600;

type Error = Box<dyn std::error::Error>;

/// A connection with or without TLS.
trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

/// A kind of request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Request {
    /// A put, or ZooKeeper's setData.
    Put,
    /// A linearizable get, or ZooKeeper's sync and getData.
    Get,
    /// A lease keep-alive. ZooKeeper has nothing like it: a server answers a ping by itself.
    KeepAlive,
}

/// A member's client port.
#[derive(Clone)]
pub(crate) struct Endpoint {
    pub(crate) address: SocketAddr,
    /// Whether the port serves etcd's API, and not ZooKeeper's protocol.
    pub(crate) speaks_grpc: bool,
    pub(crate) tls: Option<Arc<ClientConfig>>,
}

impl Endpoint {
    /// Asks the member whether it is the leader.
    pub(crate) async fn is_leader(&self) -> Result<bool, String> {
        with_timeout(async {
            if !self.speaks_grpc {
                return Ok(zookeeper::is_leader(self.dial().await?).await?);
            }
            let request = frame(&pb::StatusRequest::default());
            let response = self.dial_grpc().await?.call(Rpc::Status, request).await?;
            let status = pb::StatusResponse::decode(response)?;
            Ok(status.header.is_some_and(|header| header.member_id == status.leader))
        })
        .await
    }

    async fn dial(&self) -> Result<Box<dyn Stream>, Error> {
        let stream = TcpStream::connect(self.address).await?;
        stream.set_nodelay(true)?;
        let Some(tls) = self.tls.clone() else { return Ok(Box::new(stream)) };
        Ok(Box::new(TlsConnector::from(tls).connect(self.address.ip().into(), stream).await?))
    }

    async fn dial_grpc(&self) -> Result<Connection, Error> {
        let scheme = if self.tls.is_some() { "https" } else { "http" };
        Ok(Connection::handshake(self.dial().await?, scheme, &self.address.to_string()).await?)
    }
}

/// A client with one key, and one request in flight. It connects for its first request, and again
/// after a failure.
pub(crate) struct Client {
    endpoint: Endpoint,
    key: String,
    session: Option<Session>,
}

enum Session {
    Grpc(Box<GrpcSession>),
    Zookeeper(zookeeper::Session<Box<dyn Stream>>),
}

impl Client {
    pub(crate) fn new(endpoint: &Endpoint, name: &str) -> Client {
        let key = format!("/bench-{}-{name}", endpoint.address.port());
        Client { endpoint: endpoint.clone(), key, session: None }
    }

    /// Sends a request, and waits for a successful response.
    pub(crate) async fn send(&mut self, request: Request) -> Result<(), String> {
        with_timeout(async {
            let mut session = match self.session.take() {
                Some(session) => session,
                None => self.connect().await?,
            };
            match (&mut session, request) {
                (Session::Grpc(grpc), Request::Put) => grpc.put(&self.key).await?,
                (Session::Grpc(grpc), Request::Get) => grpc.get(&self.key).await?,
                (Session::Grpc(grpc), Request::KeepAlive) => grpc.keep_alive().await?,
                (Session::Zookeeper(zk), Request::Put) => zk.set(&self.key, VALUE).await?,
                (Session::Zookeeper(zk), Request::Get) => zk.sync_and_get(&self.key).await?,
                (Session::Zookeeper(_), Request::KeepAlive) => Err("ZooKeeper has no leases")?,
            }
            self.session = Some(session);
            Ok(())
        })
        .await
    }

    async fn connect(&self) -> Result<Session, Error> {
        if self.endpoint.speaks_grpc {
            let connection = self.endpoint.dial_grpc().await?;
            return Ok(Session::Grpc(Box::new(GrpcSession { connection, lease: None })));
        }
        let mut session = zookeeper::Session::open(self.endpoint.dial().await?).await?;
        session.create(&self.key).await?;
        Ok(Session::Zookeeper(session))
    }
}

struct GrpcSession {
    connection: Connection,
    /// The id of the client's lease, and its keep-alive stream.
    lease: Option<(i64, ResponseStream)>,
}

impl GrpcSession {
    async fn put(&self, key: &str) -> Result<(), Error> {
        let key = key.to_owned().into();
        let request = pb::PutRequest { key, value: VALUE.into(), ..pb::PutRequest::default() };
        self.connection.call(Rpc::Put, frame(&request)).await?;
        Ok(())
    }

    async fn get(&self, key: &str) -> Result<(), Error> {
        let request = pb::RangeRequest { key: key.to_owned().into(), ..Default::default() };
        self.connection.call(Rpc::Range, frame(&request)).await?;
        Ok(())
    }

    /// Renews the client's lease. The first call grants it.
    async fn keep_alive(&mut self) -> Result<(), Error> {
        let (id, stream) = if let Some(lease) = &mut self.lease {
            lease
        } else {
            let request = frame(&pb::LeaseGrantRequest { ttl: LEASE_TTL, id: 0 });
            let response = self.connection.call(Rpc::LeaseGrant, request).await?;
            let stream = self.connection.open_stream(Rpc::LeaseKeepAlive).await?;
            self.lease.insert((pb::LeaseGrantResponse::decode(response)?.id, stream))
        };
        stream.requests.send(frame(&pb::LeaseKeepAliveRequest { id: *id }))?;
        let response = stream.next().await?.ok_or("the server closed a keep-alive stream")?;
        let is_alive = pb::LeaseKeepAliveResponse::decode(response)?.ttl > 0;
        if is_alive { Ok(()) } else { Err("a lease has expired".into()) }
    }
}

async fn with_timeout<T>(call: impl Future<Output = Result<T, Error>>) -> Result<T, String> {
    match tokio::time::timeout(TIMEOUT, call).await {
        Ok(result) => result.map_err(|error| error.to_string()),
        Err(_) => Err(format!("no response within {TIMEOUT:?}")),
    }
}
