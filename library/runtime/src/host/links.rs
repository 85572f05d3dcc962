//! The outbound connections that the Raft groups of a process share: one for each peer URL and
//! lane. Each connection of a member is a stream in one of them.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tenure_net::Url;
use tenure_net::socket::{self, Socket};
use tenure_peer::Lane;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::mux;
use super::socket_options::prepare;

const DIAL_TIMEOUT: Duration = Duration::from_secs(5);
/// The minimum time between two dials of one URL for one lane, however many groups ask. Together
/// with a sender's backoff, it stays below the time for which a new founder listens for its peers.
const DIAL_INTERVAL: Duration = Duration::from_millis(100);

/// One attempt to connect, and then its result. The channel closes when the next attempt may begin.
#[derive(Clone)]
pub(super) struct Link(watch::Receiver<Option<io::Result<mux::Client>>>);

impl Link {
    /// Dials in a task on `runtime`, which runs the connection until it breaks or is unused.
    pub(super) fn start(
        dial: impl Future<Output = io::Result<Socket>> + Send + 'static,
        runtime: &Handle,
    ) -> Link {
        let (publish, result) = watch::channel(None);
        runtime.spawn(async move {
            let next_attempt = sleep(DIAL_INTERVAL);
            let connect = async {
                let socket = timeout(DIAL_TIMEOUT, dial).await??;
                prepare(&socket).map(|()| mux::connect(socket))
            };
            match connect.await {
                Ok((client, running)) => {
                    publish.send_replace(Some(Ok(client)));
                    if let Err(error) = running.await {
                        tracing::debug!(%error, "shared peer connection lost");
                    }
                }
                Err(error) => drop(publish.send_replace(Some(Err(error)))),
            }
            next_attempt.await;
        });
        Link(result)
    }

    /// Waits for the connection, and opens a stream to the peer's member of `group`.
    pub(super) async fn open(mut self, group: &str) -> io::Result<Socket> {
        let result = self.0.wait_for(Option::is_some).await;
        match result.as_deref() {
            Ok(Some(Ok(client))) => client.open(group.as_bytes()).map(socket::other),
            Ok(Some(Err(error))) => Err(io::Error::new(error.kind(), error.to_string())),
            Ok(None) | Err(_) => Err(io::ErrorKind::ConnectionAborted.into()),
        }
    }
}

/// The current link for each peer URL and lane.
#[derive(Default)]
pub(super) struct Links(Mutex<BTreeMap<(Url, Lane), Link>>);

impl Links {
    pub(super) fn get_or_start(&self, url: &Url, lane: Lane, start: impl FnOnce() -> Link) -> Link {
        let mut links = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        links.retain(|_, link| link.0.has_changed().is_ok());
        links.entry((url.clone(), lane)).or_insert_with(start).clone()
    }
}
