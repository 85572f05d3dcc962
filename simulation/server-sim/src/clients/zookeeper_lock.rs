//! A lock that is held as an ephemeral znode, which is how Kafka elects its controller.

use bytes::{Buf, BufMut, Bytes};
use tenure_net::socket::Socket;
use tenure_workload::Environment;
use tenure_workload::clients::zookeeper::{Connection, Request, get_bytes, put_bytes};

use crate::clients::lock_holders::{Session, TTL};
use crate::cluster::Cluster;

const PATH: &str = "/leader";
/// The offset of `ephemeralOwner` in a Stat.
const OWNER_OFFSET: usize = 4 * 8 + 3 * 4;

pub(super) struct ZooKeeperSession {
    id: i64,
    password: Bytes,
    connection: Option<Connection<Socket>>,
}

impl ZooKeeperSession {
    /// Connects to a random member, and creates or resumes the session. Returns whether the session
    /// exists.
    ///
    /// The client sends 0 as its last zxid, so the server cannot rely on that field to detect lost
    /// writes.
    async fn connect(&mut self, cluster: &Cluster) -> Option<bool> {
        let socket = cluster.dial_zookeeper(cluster.any_member()).await?;
        let mut connection = Connection::new(socket);
        let mut request = vec![0; 4 + 8];
        request.put_i32(TTL.as_millis() as i32);
        request.put_i64(self.id);
        put_bytes(&mut request, &self.password);
        connection.send([request].into_iter()).await?;

        let mut response = connection.receive().await?;
        response.advance(4);
        let timeout_ms = response.get_i32();
        self.id = response.get_i64();
        self.password = get_bytes(&mut response);
        self.connection = Some(connection);
        Some(timeout_ms > 0)
    }

    /// Sends one request, and returns the response's error code and body. Closes the connection if
    /// no response arrives.
    async fn call(&mut self, request: Request) -> Option<(i32, Bytes)> {
        let mut connection = self.connection.take()?;
        connection.send([request.encode(connection.next_xid, PATH)].into_iter()).await?;
        connection.next_xid += 1;
        let mut response = connection.receive().await?;
        self.connection = Some(connection);
        response.advance(4 + 8);
        Some((response.get_i32(), response))
    }
}

impl Session for ZooKeeperSession {
    const PROTOCOL: &str = "ZooKeeper";

    async fn open(cluster: &Cluster) -> Option<Self> {
        let mut session =
            ZooKeeperSession { id: 0, password: vec![0; 16].into(), connection: None };
        session.connect(cluster).await?.then_some(session)
    }

    async fn renew(&mut self, cluster: &Cluster) -> Option<std::time::Duration> {
        if self.connection.is_none() {
            return Some(TTL * u32::from(self.connect(cluster).await?));
        }
        let (error, _) = self.call(Request::Sync).await?;
        (error == 0).then_some(TTL)
    }

    async fn try_lock(&mut self) -> Option<bool> {
        self.call(Request::CreateOwn).await?;
        let (error, stat) = self.call(Request::Exists(PATH.to_owned())).await?;
        Some(error == 0 && stat.slice(OWNER_OFFSET..).get_i64() == self.id)
    }

    async fn unlock(&mut self) -> Option<()> {
        let (error, _) = self.call(Request::DeleteOwn).await?;
        (error == 0).then_some(())
    }
}
