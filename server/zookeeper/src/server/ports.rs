//! The ports of the front end, and the time at which they open.
//!
//! A member that is to take over ZooKeeper's address leaves that address alone until the import has
//! completed. ZooKeeper can serve there until then, and no client is told too early that its
//! session has expired. During a rehearsal, the member serves at other ports.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures_util::future::join_all;
use tenure_net::{Listener, LogThrottle};
use tenure_store::znodes::Rehearsal;
use tokio::time::sleep;

use super::listeners::{Bind, Listeners};
use super::shared::Server;
use super::{admin_server, connection};
use crate::auth::Purpose;

/// The interval at which a member checks whether the import has completed, and tries to bind.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The ports on which the front end serves.
pub enum Ports {
    /// Ports that are open from the start.
    Open(Listeners),
    /// Ports that open once the cluster has znodes.
    AfterImport {
        /// The socket that accepts the import until then, and afterwards only reports its outcome.
        import: Listener,
        /// The function that opens the ports.
        bind: Bind,
    },
}

impl Ports {
    /// Accepts connections until the future is dropped, or the tree is handed back to ZooKeeper.
    pub(super) async fn serve(self, server: Arc<Server>) {
        {
            let tree = server.lock().processor.tree().clone();
            server.note_hand_back(&tree);
        }
        let mut is_handed_back = server.is_handed_back.subscribe();
        tokio::select! {
            biased;
            _ = is_handed_back.wait_for(|it| *it) => {}
            () = self.accept_all(server) => {}
        }
    }

    async fn accept_all(self, server: Arc<Server>) {
        match self {
            Ports::Open(listeners) => serve_clients(&server, listeners).await,
            Ports::AfterImport { import, bind } => {
                tracing::info!(
                    address = %import.socket,
                    "waiting for an import; the ZooKeeper ports open after it"
                );
                let bind = server.bind.get_or_init(|| bind);
                let clients =
                    async { serve_clients(&server, bind_after_import(&server, bind).await).await };
                // The import port stays open, so that an importer can learn the outcome.
                tokio::join!(clients, accept(&server, import, Purpose::Import));
            }
        }
    }
}

async fn serve_clients(server: &Arc<Server>, listeners: Listeners) {
    let first = listeners.clients.first().and_then(|listener| listener.socket.address());
    server.port.store(first.map_or(0, |address| address.port()), Relaxed);
    let clients = listeners.clients.into_iter().map(|listener| {
        let address = tracing::field::display(&listener.socket);
        tracing::info!(address, tls = listener.tls.is_some(), "serving ZooKeeper clients");
        accept(server, listener, Purpose::Clients)
    });
    let admin = listeners.admin.into_iter().map(|listener| {
        tracing::info!(address = %listener.socket, "serving ZooKeeper's AdminServer");
        accept_probes(server, listener)
    });
    tokio::join!(join_all(clients), join_all(admin));
}

async fn bind_after_import(server: &Arc<Server>, bind: &Bind) -> Listeners {
    let mut failures = LogThrottle::default();
    loop {
        sleep(POLL_INTERVAL).await;
        let rehearsal = server.rehearsal();
        if rehearsal.is_none() && !server.has_taken_over() {
            continue;
        }
        match (bind(rehearsal.map(|it| it.port_offset)).await, rehearsal) {
            (Ok(listeners), None) => return listeners,
            (Ok(listeners), Some(rehearsal)) => serve_rehearsal(server, listeners, rehearsal).await,
            (Err(error), _) => {
                if let Some(times) = failures.record() {
                    tracing::warn!(%error, times, "cannot open the ZooKeeper ports; retrying");
                }
            }
        }
    }
}

/// Accepts clients until `rehearsal` has ended.
async fn serve_rehearsal(server: &Arc<Server>, listeners: Listeners, rehearsal: Rehearsal) {
    let clients = listeners.clients.into_iter().map(|listener| {
        tracing::info!(address = %listener.socket, "serving a rehearsal");
        accept(server, listener, Purpose::Rehearsal(rehearsal))
    });
    let ended = async {
        while server.rehearsal() == Some(rehearsal) {
            sleep(POLL_INTERVAL).await;
        }
    };
    let accepting = async {
        join_all(clients).await;
        // A member without ports has nothing to accept.
        std::future::pending::<()>().await;
    };
    tokio::select! {
        biased;
        () = ended => {}
        () = accepting => {}
    }
}

async fn accept(server: &Arc<Server>, listener: Listener, purpose: Purpose) {
    let mut acceptor = server.service.connections().listen(listener);
    loop {
        let server = server.clone();
        acceptor.next().await.spawn(move |accepted| connection::serve(server, accepted, purpose));
    }
}

async fn accept_probes(server: &Arc<Server>, listener: Listener) {
    let mut acceptor = server.service.connections().listen(listener);
    loop {
        let server = server.clone();
        acceptor.next().await.spawn(|accepted| admin_server::serve(server, accepted));
    }
}
