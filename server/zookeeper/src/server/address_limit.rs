//! The limit on the connections from one IP address, like ZooKeeper's `maxClientCnxns`.

use std::net::IpAddr;
use std::sync::Arc;

use tenure_net::socket::RemoteAddr;

use super::shared::Server;

/// A guard that counts a connection towards the limit of its address.
pub(super) struct AddressPermit(Option<(Arc<Server>, IpAddr)>);

impl AddressPermit {
    /// Counts a new connection. Logs a warning and returns `None` if its address is at the limit.
    pub(super) fn acquire(server: &Arc<Server>, remote: RemoteAddr) -> Option<AddressPermit> {
        let limit = server.options.max_client_connections;
        let Some(ip) = remote.ip().filter(|_| limit > 0) else { return Some(AddressPermit(None)) };
        let mut state = server.lock();
        let count = state.connections_by_ip.entry(ip).or_default();
        if *count < limit {
            *count += 1;
            return Some(AddressPermit(Some((server.clone(), ip))));
        }
        server.service.metrics().connections.over_limit.inc();
        if let Some(times) = state.refusals.record_from(remote, "too many connections") {
            tracing::warn!(
                address = %remote,
                limit,
                times,
                "too many connections from one address (see --zookeeper-max-client-connections)"
            );
        }
        None
    }
}

impl Drop for AddressPermit {
    fn drop(&mut self) {
        let Some((server, ip)) = &self.0 else { return };
        let counts = &mut server.lock().connections_by_ip;
        if let Some(count @ 2..) = counts.remove(ip) {
            counts.insert(*ip, count - 1);
        }
    }
}
