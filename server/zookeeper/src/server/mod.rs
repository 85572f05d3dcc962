//! The ZooKeeper server: a task for each connection, and a task that passes the member's applied
//! updates to the connections.

mod address_limit;
mod admin;
mod admin_server;
mod config_node;
mod connection;
mod listeners;
mod monitoring;
mod ports;
mod proposal;
mod public_paths;
mod records;
mod shared;
mod statistics;

use std::pin::Pin;
use std::sync::Arc;

use tenure_service::{Service, TreeUpdate};
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::task::JoinSet;

pub use self::admin::WORDS;
pub use self::config_node::advertise;
pub use self::listeners::{Bind, Listeners};
pub use self::ports::Ports;
use self::shared::Server;
use crate::options::Options;

/// Spawns the tasks that serve ZooKeeper clients at `ports`.
///
/// The tasks end, and all connections are closed, when the service [stops](Service::stopping).
pub fn serve(
    service: &Service,
    options: Options,
    ports: Ports,
    updates: UnboundedReceiver<TreeUpdate>,
    tasks: &mut JoinSet<()>,
) {
    if matches!(&ports, Ports::Open(listeners) if listeners.clients.is_empty()) {
        return;
    }
    if options.skip_acl {
        tracing::warn!(
            "ACLs are not checked: every ZooKeeper client of this member can read and change all \
             znodes (remove --zookeeper-skip-acl)"
        );
    }
    if options.expose_znodes {
        tracing::warn!(
            "protected znodes are exposed to clients without a login (remove \
             --zookeeper-expose-znodes)"
        );
    }
    let server = Arc::new(Server::new(service.clone(), options));
    // The server owns the service, so a strong reference would keep both alive.
    let weak = Arc::downgrade(&server);
    service.count_watches_with(Box::new(move |table| {
        if let Some(server) = weak.upgrade() {
            server.count_watches(table);
        }
    }));
    let mut spawn = |task: Pin<Box<dyn Future<Output = ()> + Send>>| {
        let mut stopping = service.stopping().clone();
        tasks.spawn(async move {
            tokio::select! {
                () = task => {}
                _ = stopping.wait_for(|stop| *stop) => {}
            }
        });
    };
    spawn(Box::pin(ports.serve(server.clone())));
    spawn(Box::pin(warn_of_auth(service.clone())));
    spawn(Box::pin(server.clone().renew_overdue()));
    spawn(Box::pin(server.clone().follow_elections()));
    spawn(Box::pin(server.clone().drain()));
    tasks.spawn(server.follow(updates));
}

async fn warn_of_auth(service: Service) {
    if service.users().clone().wait_for(tenure_store::Users::is_enabled).await.is_ok() {
        tracing::warn!(
            "etcd authentication does not cover the ZooKeeper port: znodes are protected only by \
             their ACLs and by client certificates, and count towards the same quota (set an ACL \
             on /)"
        );
    }
}
