//! The ZooKeeper server: a task for each connection, and a task that passes the member's applied
//! updates to the connections.

mod address_limit;
mod admin;
mod config_node;
mod connection;
mod monitoring;
mod proposal;
mod records;
mod shared;
mod statistics;

use std::pin::Pin;
use std::sync::Arc;

use tenure_net::Listener;
use tenure_service::admission::connections::Acceptor;
use tenure_service::{AuthReadiness, Service, TreeUpdate};
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::task::JoinSet;

pub use self::config_node::advertise;
use self::shared::Server;
use crate::options::Options;

/// Spawns the tasks that serve ZooKeeper clients on `listeners`, if there are any listeners.
///
/// The tasks end, and all connections are closed, when the service [stops](Service::stopping).
pub fn serve(
    service: &Service,
    options: Options,
    listeners: Vec<Listener>,
    updates: UnboundedReceiver<TreeUpdate>,
    tasks: &mut JoinSet<()>,
) {
    let Some(first) = listeners.first() else { return };
    if options.skip_acl {
        tracing::warn!(
            "ACLs are not checked: every ZooKeeper client of this member can read and change all \
             znodes (remove --zookeeper-skip-acl)"
        );
    }
    let server = Arc::new(Server::new(
        service.clone(),
        options,
        first.socket.address().map_or(0, |it| it.port()),
    ));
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
    for listener in listeners {
        let address = tracing::field::display(&listener.socket);
        tracing::info!(address, tls = listener.tls.is_some(), "serving ZooKeeper clients");
        spawn(Box::pin(accept(server.clone(), service.connections().listen(listener))));
    }
    spawn(Box::pin(warn_of_auth(service.clone())));
    spawn(Box::pin(server.clone().renew_overdue()));
    spawn(Box::pin(server.clone().follow_elections()));
    spawn(Box::pin(server.clone().drain()));
    tasks.spawn(server.follow(updates));
}

async fn accept(server: Arc<Server>, mut acceptor: Acceptor) {
    loop {
        let server = server.clone();
        acceptor.next().await.spawn(|accepted| connection::serve(server, accepted));
    }
}

async fn warn_of_auth(service: Service) {
    let knows_users =
        service.auth_readiness().clone().wait_for(|it| *it == AuthReadiness::Yes).await.is_ok();
    if knows_users && !service.is_auth_enabled() && !service.requires_auth() {
        tracing::warn!(
            "etcd authentication is disabled: any client of the etcd port can save a snapshot, \
             which has all znodes whatever their ACLs (enable authentication, or restrict access \
             to that port)"
        );
    }
    if service.users().clone().wait_for(tenure_store::Users::is_enabled).await.is_ok() {
        tracing::warn!(
            "etcd authentication does not cover the ZooKeeper port: znodes are protected only by \
             their ACLs and by client certificates, and count towards the same quota (set an ACL \
             on /)"
        );
    }
}
