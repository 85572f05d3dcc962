//! Keeps the znode `/zookeeper/config` up to date. Each member maintains its own line, and removes
//! the lines of former members.
//!
//! A line has a client address only if the operator configures one. Curator replaces its connect
//! string with those addresses, and before 5.6 it loses its chroot in doing so: its next session
//! then writes to different znodes from the other clients of the same application.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::pin::Pin;
use std::time::Duration;

use tenure_kv::{KvReplica, Replica};
use tenure_raft::NodeId;
use tenure_service::Service;
use tenure_store::znodes::{CONFIG_PATH, Migration, Tree, TreeCommand};
use tokio::time::{sleep, timeout};

use super::shared::time_ms;
use crate::options::Address;

/// The delay before a failed proposal is retried.
const RETRY: Duration = Duration::from_millis(500);
/// The interval at which `/zookeeper/config` is checked for being up to date while the membership
/// does not change.
const INTERVAL: Duration = Duration::from_mins(1);

/// Returns a member's ZooKeeper server id. It has 31 bits, because Solr parses it as a Java `int`.
pub(super) fn server_id(member: NodeId) -> u64 {
    member.as_u64() % (1 << 31)
}

/// Returns the data of `/zookeeper/config` as text.
pub(super) fn text(tree: &Tree) -> String {
    String::from_utf8_lossy(tree.get(CONFIG_PATH).and_then(|node| node.data()).unwrap_or_default())
        .into_owned()
}

/// Returns a task that maintains this member's line in `/zookeeper/config`, until the task is
/// dropped or the member stops.
///
/// Without an `address` the member has no line. The line includes `address` as the client address
/// only if `lists_client_address` is true.
pub fn advertise(
    service: Service,
    address: Option<Address>,
    lists_client_address: bool,
) -> Pin<Box<dyn Future<Output = ()> + Send>> {
    Box::pin(async move {
        let mut members = service.member().membership();
        loop {
            // While etcd leads, the command cannot be proposed: etcd's log has no equivalent.
            if service.predecessor().is_some() {
                sleep(RETRY).await;
                continue;
            }
            let address = address.clone();
            let now_ms = time_ms(&service);
            let correct = move |replica: &Replica| {
                let line = address.map(|it| own_line(replica, &it, lists_client_address));
                correction(replica, line.as_deref(), now_ms)
            };
            match service.member().read_replica(correct).await {
                Ok(Some(command))
                    if service.execute_on_tree(command.clone(), None).await.is_ok() => {}
                Ok(None) => {
                    if let Ok(Err(_)) = timeout(INTERVAL, members.changed()).await {
                        return;
                    }
                }
                Ok(Some(_)) | Err(_) => sleep(RETRY).await,
            }
        }
    })
}

/// Returns the value for this member's `server.ID=` line.
fn own_line(replica: &Replica, address: &Address, lists_client_address: bool) -> String {
    let address = address.url().address();
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let is_voter = replica.applied_configuration().is_voter(replica.node().id());
    let role = if is_voter { "participant" } else { "observer" };
    let for_clients = if lists_client_address { format!(";{address}") } else { String::new() };
    // The format requires two distinct server ports. Nothing connects to them.
    format!("{host}:0:1:{role}{for_clients}")
}

/// Returns the command that corrects `/zookeeper/config`, or `None` if the znode is up to date.
/// `own` is the value for this member's `server.ID=` line in that znode.
fn correction(replica: &Replica, own: Option<&str>, time_ms: i64) -> Option<TreeCommand> {
    let tree = replica.store().tree();
    if tree.migration() == Migration::HandedBack {
        return None;
    }
    let before = text(tree);
    let parse = |line| {
        str::strip_prefix(line, "server.")?
            .split_once('=')
            .and_then(|(id, rest)| Some((id.parse().ok()?, rest)))
    };
    let listed: BTreeMap<u64, &str> = before.lines().filter_map(parse).collect();
    let line = |member| {
        let id = server_id(member);
        Some((id, if member == replica.node().id() { own? } else { listed.get(&id)? }))
    };
    let servers: BTreeMap<u64, &str> =
        replica.applied_configuration().members().filter_map(line).collect();
    if servers == listed {
        return None;
    }
    let mut data = String::new();
    for (id, line) in servers {
        writeln!(data, "server.{id}={line}").ok()?;
    }
    write!(data, "version={:x}", tree.zxid()).ok()?;
    Some(TreeCommand::Configure {
        mzxid: tree.get(CONFIG_PATH)?.stat().mzxid,
        data: data.into(),
        time_ms,
    })
}
