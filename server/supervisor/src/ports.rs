//! The supervisor's two ports: one for its peers, and one for health probes while no member runs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use hyper::StatusCode;
use tenure_net::Url;
use tenure_net::tls::Tls;
use tenure_runtime::Host;
use tenure_server::{Config, ServeError};
use tokio::sync::{Mutex, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::declaration::{DeclaredMember, MAX_MEMBERS, host_of};
use crate::error::SupervisorError;
use crate::http::{self, Handler, MemberHosts};
use crate::invariants;
use crate::status::{Poll, Status};

const STATUS_PATH: &str = "/status";
/// The timeout for reading a peer's status, including the name lookup and the TLS handshake.
const POLL_TIMEOUT: Duration = Duration::from_secs(3);

/// The port on which supervisors read each other's status. It has the hosts and the TLS settings of
/// the peer port.
pub(crate) struct StatusPort {
    host: Host,
    port: u16,
    tls: Arc<Tls>,
    published: watch::Sender<Status>,
    /// The peer URLs of the processes that have recently read the status. Each sends its URL as the
    /// query of its request. The value is whether it had a member's certificate.
    callers: watch::Sender<BTreeMap<String, bool>>,
    /// The callers without a member's certificate, among those that were taken last. Their status
    /// may be forged, and is not read. They may also be unknown members that have data, so they
    /// still count as callers, which prevents a bootstrap.
    unknown_peers: watch::Sender<BTreeSet<String>>,
    /// The hosts of all declared and listed members since this process has started. A removed
    /// member stays, so that it can learn of its removal.
    hosts: MemberHosts,
    _listeners: JoinSet<()>,
}

impl StatusPort {
    pub(crate) async fn open(
        config: &Config,
        port: u16,
        status: Status,
    ) -> Result<StatusPort, SupervisorError> {
        let tcp_urls = config.listen_peer_urls.iter().filter(|url| url.socket().is_none());
        let urls: BTreeSet<Url> = tcp_urls.map(|url| with_port(url, port)).collect();
        let urls = Vec::from_iter(urls);
        let tls = Tls::for_urls(&config.peer_tls, &config.tls_protocol_with_flag_names(), &urls)
            .map_err(ServeError::from)?;
        let hosts = MemberHosts::new(hosts_in(&status).collect());
        let (published, current) = watch::channel(status);
        let callers = watch::Sender::new(BTreeMap::new());
        let recorder = callers.clone();
        let handler: Handler = Arc::new(move |uri, refusal| match uri.path() {
            STATUS_PATH => {
                if let Some(url) = uri.query().filter(|url| host_of(url).is_some()) {
                    recorder.send_modify(|urls| {
                        if urls.len() < MAX_MEMBERS {
                            *urls.entry(url.to_owned()).or_default() |= refusal.is_none();
                        }
                    });
                }
                if let Some(why) = refusal {
                    return (StatusCode::FORBIDDEN, format!("{why}\n"));
                }
                let json = serde_json::to_string(&*current.borrow());
                (StatusCode::OK, json.expect("a status is valid JSON"))
            }
            _ => (StatusCode::NOT_FOUND, String::new()),
        });
        let flag = "declared-cluster-port";
        let listeners = listen(config, &urls, Some((&tls, &hosts)), flag, handler).await?;
        Ok(StatusPort {
            host: config.host.clone(),
            port,
            tls,
            published,
            callers,
            unknown_peers: watch::Sender::default(),
            hosts,
            _listeners: listeners,
        })
    }

    /// Checks that this process would accept its own certificate at its advertised URL.
    ///
    /// Otherwise a rolling update that enables TLS would go through: each updated member serves by
    /// dialing one that still accepts plaintext, until the last of those stops.
    pub(crate) async fn check_certificate(&self, config: &Config) -> Result<(), SupervisorError> {
        let advertised = &config.advertised_peer_urls()[0];
        let is_tls = |url: &&Url| url.is_encrypted() && url.socket().is_none();
        let listening = config.listen_peer_urls.iter().find(is_tls);
        let Some(listening) = listening else { return Ok(()) };
        if !advertised.is_encrypted() {
            return Ok(());
        }
        // The advertised name is not looked up, because a new pod's may not resolve yet.
        let request = async {
            let socket = self.host.connect(&with_port(listening, self.port)).await.ok()?;
            http::get(socket, advertised, &self.tls, STATUS_PATH, None).await.err()
        };
        match timeout(POLL_TIMEOUT, request).await {
            Ok(Some(error)) => Err(SupervisorError::Certificate {
                url: advertised.to_string(),
                why: error.to_string(),
            }),
            Ok(None) | Err(_) => Ok(()),
        }
    }

    pub(crate) fn publish(&self, status: &Status) {
        invariants::check_step(&self.published.borrow(), status);
        self.hosts.send_modify(|hosts| hosts.extend(hosts_in(status)));
        self.published.send_replace(status.clone());
    }

    /// Reads the status of `peer`.
    pub(crate) async fn poll(&self, peer: &DeclaredMember) -> Poll {
        let path = format!("{STATUS_PATH}?{}", self.published.borrow().process.peer_url);
        let poll = self.get(&peer.peer_url, &path).await;
        match poll.status().map(|status| &status.process) {
            // A stale DNS record can lead to another process, even to one of another cluster.
            Some(found) if !found.is(peer) => Poll::Silent(format!(
                "its address belongs to {:?}, which advertises {:?}",
                found.name, found.peer_url
            )),
            _ => poll,
        }
    }

    /// Returns the peer URLs of the processes that have read the status since the previous call.
    pub(crate) fn take_callers(&self) -> BTreeSet<String> {
        let callers = self.callers.send_replace(BTreeMap::new());
        let is_known =
            |url: &str| host_of(url).is_some_and(|host| self.hosts.borrow().contains(&host));
        let unknown_peers = callers.iter().filter(|&(url, is_member)| !is_member && !is_known(url));
        self.unknown_peers.send_replace(unknown_peers.map(|(url, _)| url.clone()).collect());
        callers.into_keys().collect()
    }

    /// Reads the status of whichever process is at `peer_url`, which must be a valid TCP URL. The
    /// request does not name this process, or the two would poll each other as callers forever.
    pub(crate) async fn poll_url(&self, peer_url: &str) -> Poll {
        if self.unknown_peers.borrow().contains(peer_url) {
            return Poll::Unreadable(format!("{peer_url} has no member's certificate"));
        }
        self.get(peer_url, STATUS_PATH).await
    }

    async fn get(&self, peer_url: &str, path: &str) -> Poll {
        let url = with_port(&peer_url.parse().expect("the URL was checked"), self.port);
        let result = timeout(POLL_TIMEOUT, self.request(&url, path)).await;
        result.unwrap_or_else(|_| Poll::Silent(format!("timeout on port {}", self.port)))
    }

    async fn request(&self, url: &Url, path: &str) -> Poll {
        let socket = match self.host.connect(url).await {
            Ok(socket) => socket,
            Err(error) => return Poll::Silent(format!("{url}: {error}")),
        };
        let response = http::get(socket, url, &self.tls, path, None).await;
        if let Ok((StatusCode::FORBIDDEN, why)) = &response {
            return Poll::Unreadable(format!("{url}: {}", String::from_utf8_lossy(why).trim_end()));
        }
        match response.and_then(|(_, body)| Ok(serde_json::from_slice(&body)?)) {
            Ok(status) => Poll::Status(status),
            Err(error) => Poll::Unreadable(format!("{url}: {error}")),
        }
    }
}

/// The responder to `/livez` and `/readyz` at the plaintext metrics URLs, while no member serves
/// them. Clones refer to the same ports.
#[derive(Clone, Default)]
pub(crate) struct Probes {
    /// Whether the process is ready, and the body of all responses.
    response: watch::Sender<(bool, String)>,
    listeners: Arc<Mutex<JoinSet<()>>>,
}

impl Probes {
    /// Sets the response, and opens the ports if they are closed.
    pub(crate) async fn respond(
        &self,
        config: &Config,
        is_ready: bool,
        message: &str,
    ) -> Result<(), SupervisorError> {
        self.response.send_replace((is_ready, format!("{message}\n")));
        let mut listeners = self.listeners.lock().await;
        if !listeners.is_empty() {
            return Ok(());
        }
        let response = self.response.subscribe();
        let handler: Handler = Arc::new(move |uri, _| {
            let path = uri.path();
            let (is_ready, message) = response.borrow().clone();
            let succeeds = path == "/livez" || path == "/readyz" && is_ready;
            (if succeeds { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE }, message)
        });
        let mut urls = config.listen_metrics_urls.clone();
        urls.retain(|url| !url.is_encrypted());
        *listeners = listen(config, &urls, None, "listen-metrics-urls", handler).await?;
        Ok(())
    }

    /// Releases the ports, so that a member can bind them.
    pub(crate) async fn close(&self) {
        self.listeners.lock().await.shutdown().await;
    }
}

async fn listen(
    config: &Config,
    urls: &[Url],
    tls: Option<(&Arc<Tls>, &MemberHosts)>,
    flag: &'static str,
    handler: Handler,
) -> Result<JoinSet<()>, SupervisorError> {
    let (tls, hosts) = tls.unzip();
    let hosts = hosts.cloned().unwrap_or_default();
    let mut tasks = JoinSet::new();
    for url in urls {
        let bound = config.host.bind(url, tls, config.socket_reuse_port).await;
        let failed = |source| SupervisorError::Listen { url: url.to_string(), flag, source };
        tasks.spawn(http::serve(bound.map_err(failed)?, hosts.clone(), handler.clone()));
    }
    Ok(tasks)
}

/// Returns the hosts of the process, of the declared members and of the cluster's members.
fn hosts_in(status: &Status) -> impl Iterator<Item = String> {
    let declared = status.declaration.iter().flat_map(|declaration| &declaration.members);
    let urls = declared.chain([&status.process]).map(|member| &member.peer_url);
    let listed = status.data.iter().flat_map(|data| &data.state.member_urls);
    urls.chain(listed).filter_map(|url| host_of(url))
}

/// Replaces the port of a TCP URL.
fn with_port(url: &Url, port: u16) -> Url {
    let scheme = if url.is_encrypted() { "https" } else { "http" };
    let (host, _) = url.address().rsplit_once(':').expect("a TCP address has a port");
    format!("{scheme}://{host}:{port}").parse().expect("only the port has changed")
}
