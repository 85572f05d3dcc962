//! Reverse connections: a member dials a peer that does not dial it, to receive that peer's
//! messages. So one working direction between two members is enough.

use std::sync::Arc;
use std::time::Duration;

use tenure_net::{ReasonThrottle, Url};
use tenure_peer::{Lane, Request};
use tenure_raft::NodeId;
use tokio::sync::watch;
use tokio::time::sleep;

use super::claim::confirm_identity;
use super::handshake::{Established, send_request};
use super::member_list::{REMOVAL_GRACE_PERIOD, TransportContext};
use super::receiver::Receiver;

/// The time that a peer gets to dial by itself, which is its longest backoff.
const MAX_BACKOFF: Duration = Duration::from_millis(500);
/// The initial backoff after the loss of a reverse connection. It doubles up to `MAX_BACKOFF`.
const MIN_BACKOFF: Duration = Duration::from_millis(10);

/// Receives the messages of `peer` on a reverse connection whenever one is needed, until `urls` is
/// closed because the peer is no longer known.
pub(super) async fn dial_for_peer(
    peer: NodeId,
    lane: Lane,
    urls: watch::Receiver<Vec<Url>>,
    transport: Arc<TransportContext>,
) {
    let mut changes = urls.clone();
    let forgotten = async {
        while changes.changed().await.is_ok() {}
        // The receiver of a removed member ends first, and reports that member as unreachable.
        sleep(2 * REMOVAL_GRACE_PERIOD).await;
    };
    tokio::select! {
        biased;
        () = dial_and_receive(peer, lane, urls, transport) => {}
        () = forgotten => {}
    }
}

async fn dial_and_receive(
    peer: NodeId,
    lane: Lane,
    urls: watch::Receiver<Vec<Url>>,
    transport: Arc<TransportContext>,
) {
    let name = format!("{:x}", peer.as_u64());
    let one_way_url = || transport.connections.one_way_url(peer, lane);
    let mut failures = ReasonThrottle::default();
    let mut pause = MAX_BACKOFF;
    while urls.has_changed().is_ok() {
        let was_needed = one_way_url().is_some();
        sleep(pause).await;
        pause = MAX_BACKOFF.min(pause * 2);
        if !was_needed || one_way_url().is_none() || !confirm_identity(&transport).await {
            continue;
        }
        let Some(url) = one_way_url() else { continue };
        match send_request(peer, lane, Request::Reverse, &url, &transport).await {
            Ok((Established { stream, decoder, connection }, _)) => {
                if lane == Lane::Urgent {
                    tracing::info!(
                        peer = %name,
                        "a peer has not connected to this member's peer URLs; using a reverse \
                         connection"
                    );
                }
                let address = url.to_string();
                let receiver = Receiver { decoder, connection, urls: [url].into(), address };
                receiver.receive(stream, transport.clone()).await;
                pause = MIN_BACKOFF;
            }
            Err(error) => {
                if let Some(times) = failures.record(error.to_string()) {
                    tracing::info!(peer = %name, %error, times, "cannot open a reverse connection");
                }
            }
        }
    }
}
