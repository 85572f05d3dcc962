//! The clients of a move: ZooKeeper's own, and those that the operator points at a rehearsal.

use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::{Buf, BufMut};
use tenure_net::socket::Socket;
use tenure_store::znodes::{AclEntry, Password, perms, zookeeper_password};
use tenure_workload::clients::zookeeper::{Connection, Request, put_bytes};
use tenure_workload::{Environment, RETRY_DELAY, Rule};
use tenure_zookeeper::{Client, Permission};
use tokio::time::{Instant, sleep};

use super::ensemble::{Ensemble, PARENT, SESSION_TIMEOUT, owned_path};
use super::{PORT_OFFSET, without_certificates};
use crate::cluster::Cluster;
use crate::server::{ZOOKEEPER_PORT, zookeeper_address};

/// Opens a session at `port` of a random member.
pub(super) async fn connect(cluster: &Cluster, port: u16) -> Option<Client> {
    let address = zookeeper_address(cluster.any_member(), port);
    Client::connect_from(&cluster.dialer.host, &[address], &without_certificates()).await.ok()
}

/// Presents ZooKeeper's session `id` to the members, until it has been resumed after the move or
/// has expired.
pub(super) async fn keep_session(cluster: Rc<Cluster>, ensemble: Rc<Ensemble>, id: i64) {
    let report = &cluster.report;
    let mut renewed_at = None;
    loop {
        cluster.pause(1000).await;
        let is_last = ensemble.is_replaced.get() && ensemble.is_calm.get();
        let is_impostor = cluster.percent(20);
        let password = if is_impostor { [0; 16] } else { zookeeper_password(id) };
        let sent_at = Instant::now();
        let Some((mut connection, is_granted)) = resume(&cluster, &ensemble, id, password).await
        else {
            continue;
        };
        report.require(!ensemble.is_running(), Rule::OneSystemServes, || {
            "a member responds to a client, but ZooKeeper runs".to_owned()
        });
        if is_impostor {
            let what = || "a session is resumed with a wrong password".to_owned();
            report.require(!is_granted, Rule::Permissions, what);
            continue;
        }
        let may_have_expired =
            |since: Option<Instant>| since.is_some_and(|it| it.elapsed() >= SESSION_TIMEOUT);
        let since = renewed_at.or(ensemble.stopped_at.get());
        report.require(is_granted || may_have_expired(since), Rule::SessionNotEarly, || {
            format!("ZooKeeper's session {id:#x} has expired before its timeout")
        });
        if !is_granted {
            return;
        }
        renewed_at = Some(sent_at);
        let Some(error) = exists(&mut connection, owned_path(id)).await else { continue };
        report.require(error == 0 || may_have_expired(renewed_at), Rule::MoveKeepsTree, || {
            format!("the ephemeral znode of the session {id:#x} gives the error {error}")
        });
        if is_last {
            return;
        }
    }
}

/// Asks a random member to resume a session. Returns the connection, and whether it has.
async fn resume(
    cluster: &Cluster,
    ensemble: &Ensemble,
    id: i64,
    password: Password,
) -> Option<(Connection<Socket>, bool)> {
    let mut connection = Connection::new(cluster.dial_zookeeper(cluster.any_member()).await?);
    let mut request = vec![0; 4];
    request.put_i64(ensemble.zxid.get());
    request.put_i32(SESSION_TIMEOUT.as_millis() as i32);
    request.put_i64(id);
    put_bytes(&mut request, &password);
    connection.send([request].into_iter()).await?;
    let timeout_ms = connection.receive().await?.slice(4..).get_i32();
    Some((connection, timeout_ms > 0))
}

/// Returns the error code with which a member responds to `exists`.
async fn exists(connection: &mut Connection<Socket>, path: String) -> Option<i32> {
    connection.send([Request::Exists(path).encode(1, "")].into_iter()).await?;
    Some(connection.receive().await?.slice(4 + 8..).get_i32())
}

/// Spoils the tree of each rehearsal for as long as its ports serve, until the faults have ended.
pub(super) async fn rehearse(cluster: Rc<Cluster>, ensemble: Rc<Ensemble>) {
    let port = ZOOKEEPER_PORT.saturating_add_signed(PORT_OFFSET.get());
    let open = [Permission::from(AclEntry::OPEN)];
    let read_only = [Permission::from(AclEntry { perms: perms::READ, ..AclEntry::OPEN })];
    let path = format!("{PARENT}/trial-");
    while !ensemble.is_calm.get() {
        cluster.pause(1000).await;
        let Some(mut client) = connect(&cluster, port).await else { continue };
        // Any request may fail, like the rehearsal itself.
        let _ = client.set_acl("/", &read_only, -1).await;
        while !ensemble.is_calm.get() && client.create(&path, b"", &open, true).await.is_ok() {
            cluster.pause(500).await;
        }
        client.close().await;
    }
}

/// Checks that the cluster has exactly the znodes that ZooKeeper had when it stopped.
pub(super) async fn check_tree(cluster: &Cluster, ensemble: &Ensemble) {
    let found = loop {
        if let Some(found) = read_children(cluster).await {
            break found;
        }
        sleep(RETRY_DELAY).await;
    };
    let expected = ensemble.children.borrow();
    let expected: BTreeMap<_, _> =
        expected.iter().map(|(name, &mzxid)| (name.clone(), (mzxid.to_string(), mzxid))).collect();
    cluster.report.require(found == expected, Rule::MoveKeepsTree, || {
        format!("the cluster has {found:?}, but ZooKeeper had {expected:?}")
    });
}

/// Returns the data and the `mzxid` of each child of [`PARENT`].
async fn read_children(cluster: &Cluster) -> Option<BTreeMap<String, (String, i64)>> {
    let mut client = connect(cluster, ZOOKEEPER_PORT).await?;
    let mut children = BTreeMap::new();
    for name in client.children(PARENT).await.ok()? {
        let (data, stat) = client.get(&format!("{PARENT}/{name}")).await.ok()?;
        children.insert(name, (String::from_utf8_lossy(&data).into_owned(), stat.mzxid));
    }
    client.close().await;
    Some(children)
}
