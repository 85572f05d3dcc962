//! Binds the addresses on which a member listens for clients.

use std::io;
use std::num::NonZeroI16;
use std::sync::Arc;

use tenure_etcd::Scope;
use tenure_net::tls::Tls;
use tenure_net::{Listener, Url};
use tenure_zookeeper::{Address, Bind, Listeners, Ports};

use crate::config::Config;

/// The error for a listen address that cannot be bound.
#[derive(Debug, thiserror::Error)]
#[error("cannot listen for {whom} at {url}: {source}. --{flag} sets another address")]
pub struct ListenError {
    whom: &'static str,
    flag: &'static str,
    url: String,
    r#source: io::Error,
}

impl ListenError {
    fn is_in_use(&self) -> bool {
        self.source.kind() == io::ErrorKind::AddrInUse
    }
}

/// Binds the listeners for etcd clients, and those for metrics and health probes, as far as
/// `is_wanted` accepts their scope.
pub(crate) async fn for_clients(
    config: &Config,
    tls: Option<&Arc<Tls>>,
    is_wanted: impl Fn(Scope) -> bool,
) -> Result<Vec<(Scope, Listener)>, ListenError> {
    let Config { listen_client_urls, listen_client_http_urls, listen_metrics_urls, .. } = config;
    let main_scope = if listen_client_http_urls.is_empty() { Scope::All } else { Scope::Grpc };
    let mut listeners = Vec::new();
    for (scope, urls, whom, flag) in [
        (main_scope, listen_client_urls, "clients", "listen-client-urls"),
        (Scope::Http, listen_client_http_urls, "clients", "listen-client-http-urls"),
        (Scope::Probes, listen_metrics_urls, "scrapers", "listen-metrics-urls"),
    ] {
        if !is_wanted(scope) {
            continue;
        }
        for url in urls {
            let has_both = has_both_schemes(url, urls);
            if url.is_encrypted() || !has_both {
                let mut listener = open(config, url, tls, whom, flag).await?;
                listener.accept_plain_text |= has_both;
                listeners.push((scope, listener));
            }
        }
    }
    Ok(listeners)
}

/// Binds the ports of the ZooKeeper front end, or only the import port if there is one.
pub(crate) async fn for_zookeeper(
    config: &Config,
    tls: Option<Arc<Tls>>,
) -> Result<Ports, ListenError> {
    let Some(address) = &config.listen_zookeeper_import_url else {
        let clients =
            for_zookeeper_clients(config, &config.listen_zookeeper_urls, tls.as_ref()).await?;
        let admin = for_admin_server(config, tls.as_ref()).await?;
        return Ok(Ports::Open(Listeners { clients, admin }));
    };
    let import =
        open(config, address.url(), tls.as_ref(), "an import", "listen-zookeeper-import-url").await;
    let import = import.map_err(|error| ListenError { url: address.to_string(), ..error })?;
    // ZooKeeper may hold the ports until the import. Any other error would remain after its stop.
    for address in &config.listen_zookeeper_urls {
        let url = address.url();
        let bound = open(config, url, tls.as_ref(), "ZooKeeper's clients", "listen-zookeeper-urls");
        if let Some(error) = bound.await.err().filter(|error| !error.is_in_use()) {
            return Err(ListenError { url: address.to_string(), ..error });
        }
    }
    for url in &config.listen_zookeeper_admin_urls {
        let bound = open(config, url, tls.as_ref(), "probes", "listen-zookeeper-admin-urls");
        bound.await.err().filter(|error| !error.is_in_use()).map_or(Ok(()), Err)?;
    }
    let config = Arc::new(config.clone());
    let bind: Bind = Box::new(move |port_offset| {
        let config = config.clone();
        let tls = tls.clone();
        Box::pin(async move {
            if let Some(offset) = port_offset {
                return for_rehearsal(&config, offset, tls.as_ref()).await;
            }
            let clients =
                for_zookeeper_clients(&config, &config.listen_zookeeper_urls, tls.as_ref()).await;
            let clients = clients.map_err(|error| error.to_string())?;
            // The sessions' timeouts are running, so the clients cannot wait for this port.
            let admin = for_admin_server(&config, tls.as_ref()).await;
            let admin = admin.map_err(|error| error.to_string())?;
            Ok(Listeners { clients, admin })
        })
    });
    Ok(Ports::AfterImport { import, bind })
}

/// Binds the addresses of ZooKeeper's clients at other ports.
async fn for_rehearsal(
    config: &Config,
    offset: NonZeroI16,
    tls: Option<&Arc<Tls>>,
) -> Result<Listeners, String> {
    let usual = &config.listen_zookeeper_urls;
    let moved =
        usual.iter().map(|it| it.with_port_offset(offset)).collect::<Result<Vec<_>, _>>()?;
    let is_usual = |it: &&Address| usual.iter().any(|own| own.url().port() == it.url().port());
    if let Some(address) = moved.iter().find(is_usual) {
        return Err(format!("a rehearsal must not serve the real clients at {address}"));
    }
    let clients = for_zookeeper_clients(config, &moved, tls).await;
    let explain = |ListenError { url, source, .. }| format!("cannot rehearse at {url}: {source}");
    Ok(Listeners { clients: clients.map_err(explain)?, admin: Vec::new() })
}

async fn for_zookeeper_clients(
    config: &Config,
    addresses: &[Address],
    tls: Option<&Arc<Tls>>,
) -> Result<Vec<Listener>, ListenError> {
    let mut listeners = Vec::new();
    for address in addresses {
        let url = address.url();
        let has_both = has_both_schemes(url, addresses.iter().map(Address::url));
        if url.is_encrypted() || !has_both {
            let mut listener =
                open(config, url, tls, "ZooKeeper's clients", "listen-zookeeper-urls")
                    .await
                    .map_err(|error| ListenError { url: address.to_string(), ..error })?;
            listener.accept_plain_text |= has_both;
            listeners.push(listener);
        }
    }
    Ok(listeners)
}

async fn for_admin_server(
    config: &Config,
    tls: Option<&Arc<Tls>>,
) -> Result<Vec<Listener>, ListenError> {
    let mut admin = Vec::new();
    for url in &config.listen_zookeeper_admin_urls {
        match open(config, url, tls, "probes", "listen-zookeeper-admin-urls").await {
            Ok(listener) => admin.push(listener),
            // A server of an ensemble runs without it too, so the conflict may be an old one.
            Err(error) if error.is_in_use() => {
                tracing::error!(%error, "the AdminServer is off until the next restart");
            }
            Err(error) => return Err(error),
        }
    }
    Ok(admin)
}

/// Returns the sockets of the ZooKeeper front end that are bound from the start.
pub(crate) fn bound(ports: &Ports) -> Vec<&Listener> {
    match ports {
        Ports::Open(listeners) => listeners.clients.iter().collect(),
        Ports::AfterImport { import, .. } => vec![import],
    }
}

/// Whether the address of `url` is listed both with and without TLS. As in etcd, one socket then
/// serves both. ZooKeeper calls this port unification.
fn has_both_schemes<'a>(url: &Url, urls: impl IntoIterator<Item = &'a Url>) -> bool {
    urls.into_iter().any(|other| {
        other.is_encrypted() != url.is_encrypted()
            && (other.socket(), other.address()) == (url.socket(), url.address())
    })
}

async fn open(
    config: &Config,
    url: &Url,
    tls: Option<&Arc<Tls>>,
    whom: &'static str,
    flag: &'static str,
) -> Result<Listener, ListenError> {
    let error = |source| ListenError { whom, flag, url: url.to_string(), source };
    config.host.bind(url, tls, config.socket_reuse_port).await.map_err(error)
}

/// Logs one warning if any listener accepts unencrypted connections on a non-loopback address.
pub(crate) fn warn_of_plain_text<'a>(listeners: impl Iterator<Item = &'a Listener>) {
    let plain = listeners.filter(|listener| listener.accept_plain_text);
    let addresses = plain.filter_map(|listener| listener.socket.address());
    let open: Vec<String> = addresses
        .filter(|address| !address.ip().is_loopback())
        .map(|address| address.to_string())
        .collect();
    if !open.is_empty() {
        tracing::warn!(
            addresses = open.join(","),
            "NOT ENCRYPTED: serving without TLS on a non-loopback address; data and passwords can \
             be read and changed in transit (set --cert-file and --peer-cert-file)"
        );
    }
}
