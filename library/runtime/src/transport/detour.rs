//! The task that sends one lane's messages to a peer through a relay, while the direct link is
//! down.
//!
//! The direct sender keeps dialing and sending keepalives meanwhile, which shows when the link is
//! back. A change of the path may reorder messages, as a reconnection does.

use std::io;
use std::time::Duration;

use tenure_net::ReasonThrottle;
use tenure_raft::NodeId;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, timeout};

use super::connection::is_end;
use super::handshake::Established;
use super::mesh::Routes;
use super::relayed;
use super::sender::Sender;
use crate::input::Input;

/// The time that a direct link gets to reconnect, and the pause after a failed attempt to relay.
const GRACE_PERIOD: Duration = Duration::from_millis(500);
/// The time for which a direct link must be up before messages return to it. It is short, because
/// the relay may be too thin for the entries, and quadruples each time that the link fails again
/// within `MAX_HOLD_TIME`.
const MIN_HOLD_TIME: Duration = Duration::from_secs(1);
const MAX_HOLD_TIME: Duration = Duration::from_mins(1);
/// The time for which a tunnel stays open after the return, for the messages in its queue.
const DRAIN_TIME: Duration = Duration::from_secs(1);

/// The state of the task that sends through relays.
pub(super) struct Detour {
    /// The sender of the queue that the event loop uses while the lane is relayed.
    sender: Sender,
    routes: watch::Receiver<Routes>,
    /// The peer's id, for the log.
    name: String,
    /// The number of failed attempts, which selects the URL for the next one.
    failures: usize,
    failure_log: ReasonThrottle,
    hold_time: Duration,
    returned_at: Option<Instant>,
}

impl Detour {
    pub(super) fn new(sender: Sender) -> Detour {
        Detour {
            routes: sender.transport.mesh(sender.lane).routes(),
            name: format!("{:x}", sender.peer.as_u64()),
            sender,
            failures: 0,
            failure_log: ReasonThrottle::default(),
            hold_time: MIN_HOLD_TIME,
            returned_at: None,
        }
    }

    /// Relays whenever that is needed, until the queue is closed or the event loop has ended.
    pub(super) async fn run(mut self) {
        while self.relay_once_needed().await.is_some() {}
    }

    /// Waits until the peer needs a relay, and uses relays for as long as one works. Like the
    /// methods below, returns `None` if the task must end.
    async fn relay_once_needed(&mut self) -> Option<()> {
        let peer = self.sender.peer;
        let needed = async {
            let _ = self.routes.wait_for(|routes| routes.needs_relay(peer)).await;
            sleep(GRACE_PERIOD).await;
        };
        self.sender.discard_during(needed).await?;
        while self.routes.borrow().needs_relay(peer) {
            let began = Instant::now();
            match self.connect().await? {
                Ok(_) if self.routes.borrow().is_direct(peer) => break,
                Ok((relay, established)) => self.send_through(relay, established).await?,
                Err(error) => self.on_failure(error),
            }
            if began.elapsed() < GRACE_PERIOD {
                break;
            }
        }
        Some(())
    }

    async fn connect(&mut self) -> Option<io::Result<(NodeId, Established)>> {
        let Sender { peer, lane, .. } = self.sender;
        let transport = self.sender.transport.clone();
        let urls = self.sender.urls.borrow().clone();
        let url = &urls[self.failures % urls.len()];
        self.sender.discard_during(Box::pin(relayed::connect(peer, lane, url, &transport))).await
    }

    fn on_failure(&mut self, error: io::Error) {
        self.failures += 1;
        // A tunnel just ends if the peer has died, and the relay had not noticed yet.
        if is_end(&error) {
            return;
        }
        let error = tenure_net::tls::explain_error(error).to_string();
        if let Some(times) = self.failure_log.record(error.clone()) {
            tracing::info!(peer = %self.name, error, times, "cannot connect through a relay");
        }
    }

    /// Sends the lane's messages on a relayed connection, until that breaks or the direct link is
    /// stable.
    async fn send_through(&mut self, relay: NodeId, established: Established) -> Option<()> {
        let Sender { peer, lane, .. } = self.sender;
        let relayed = self.sender.link.relayed.clone();
        self.update_hold_time();
        if relayed.set(lane, true) {
            tracing::warn!(
                peer = %self.name,
                relay = %format_args!("{:x}", relay.as_u64()),
                "the direct link to a peer is down; relaying through another member"
            );
        }
        self.sender.transport.inputs.send(Input::Rerouted { peer }).await.ok()?;
        let returned = async {
            until_stable(&mut self.routes, peer, self.hold_time).await;
            self.returned_at = Some(Instant::now());
            if relayed.set(lane, false) {
                tracing::info!(peer = %self.name, "the direct link to a peer works again");
            }
            sleep(DRAIN_TIME).await;
        };
        let (_, mut no_offers) = mpsc::channel(1);
        let is_reachable = tokio::select! {
            biased;
            error = self.sender.pump(established, &mut no_offers) => {
                let error = error?;
                if relayed.set(lane, false) {
                    tracing::info!(peer = %self.name, %error, "a relayed connection has ended");
                }
                self.routes.borrow().is_direct(peer)
            }
            () = returned => true,
        };
        // Even after an orderly return, a slow tunnel may not have delivered everything.
        let input =
            if is_reachable { Input::Rerouted { peer } } else { Input::Unreachable { peer } };
        self.sender.transport.inputs.send(input).await.ok()
    }

    /// Backs off from a link that flaps, or that carries keepalives but fails under load.
    fn update_hold_time(&mut self) {
        if let Some(returned_at) = self.returned_at.take() {
            let is_relapse = returned_at.elapsed() < MAX_HOLD_TIME;
            self.hold_time =
                if is_relapse { MAX_HOLD_TIME.min(4 * self.hold_time) } else { MIN_HOLD_TIME };
        }
    }
}

/// Waits until the direct link with `peer` has been up for `hold_time` without interruption.
async fn until_stable(routes: &mut watch::Receiver<Routes>, peer: NodeId, hold_time: Duration) {
    loop {
        let _ = routes.wait_for(|routes| routes.is_direct(peer)).await;
        if timeout(hold_time, routes.wait_for(|routes| !routes.is_direct(peer))).await.is_err() {
            return;
        }
    }
}
