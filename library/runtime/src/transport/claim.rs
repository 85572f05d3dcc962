//! Decides whether this process may ask its peers for messages.
//!
//! A copy of a member's data directory can run anywhere, and can dial the member's peers. Only one
//! process can be at the member's listed address. Any other must claim the member's id from all
//! voters: see [`GrantedClaim`].

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tenure_peer::{Lane, Request};
use tenure_replica::identity::GrantedClaim;
use tokio::time::sleep;

use super::handshake::{ask, send_request};
use super::member_list::TransportContext;
use crate::input::HandshakeStep;

/// The number of consecutive inquiries that must succeed before a claim. A claim that even one
/// member grants stops the former process for good, so that process gets time to reconnect.
const INQUIRIES: u32 = 4;
/// The pause after each inquiry.
const INQUIRY_INTERVAL: Duration = Duration::from_millis(500);

/// Whether this process is known to be the member. If it is not yet, makes one attempt to show it.
pub(super) async fn confirm_identity(transport: &TransportContext) -> bool {
    let mut standing = transport.standing.lock().await;
    if standing.is_confirmed {
        return true;
    }
    match establish_identity(transport).await {
        Ok(()) => standing.is_confirmed = true,
        Err(error) => {
            if standing.failures.record(error.to_string()).is_some() {
                tracing::warn!(
                    listed = transport.member_list.borrow().own_urls.join(","),
                    %error,
                    "this member is not reachable at its listed peer URLs, and waits until all \
                     other voters accept it. If it has moved, update its URLs at another member"
                );
            }
            sleep(INQUIRY_INTERVAL).await;
        }
    }
    standing.is_confirmed
}

async fn establish_identity(transport: &TransportContext) -> io::Result<()> {
    for _ in 0..INQUIRIES {
        if is_at_listed_address(transport).await {
            return Ok(());
        }
        ask_all_voters(Request::Inquire, transport).await?;
        sleep(INQUIRY_INTERVAL).await;
    }
    // Inquire once more, so that the claim rests on the latest state.
    ask_all_voters(Request::Inquire, transport).await?;
    let claim = ask_all_voters(Request::Claim, transport).await?;
    ask(transport, |done| HandshakeStep::Claimed { claim, done }).await?;
    tracing::warn!(
        listed = transport.member_list.borrow().own_urls.join(","),
        "all other voters have accepted this member, although it is not reachable at its listed \
         peer URLs. Update those, or each restart will need all voters again"
    );
    Ok(())
}

/// Whether a member has dialed this process, or this process listens at one of its listed URLs.
async fn is_at_listed_address(transport: &TransportContext) -> bool {
    for connection in transport.connections.in_use() {
        transport.record_if_dialed(&connection);
    }
    if transport.was_dialed.load(Relaxed) {
        return true;
    }
    for url in &transport.listed_urls() {
        for bound in &transport.listen_urls {
            if transport.host.occupies(bound, url).await {
                return true;
            }
        }
    }
    false
}

/// Sends a request to each peer that this member reaches. Fails if one refuses, or a voter is
/// missing.
async fn ask_all_voters(
    request: Request,
    transport: &TransportContext,
) -> io::Result<GrantedClaim> {
    let own = ask(transport, |done| HandshakeStep::Claiming { done }).await?;
    let mut witnesses = BTreeMap::from([own]);
    for (hello, url) in transport.connections.dialed(Lane::Urgent) {
        let (_, witness) = send_request(hello.from, Lane::Urgent, request, &url, transport)
            .await
            .map_err(|error| io::Error::other(format!("{url}: {error}")))?;
        witnesses.insert(hello.from, witness);
    }
    GrantedClaim::from_witnesses(&witnesses).map_err(|missing| {
        let ids: Vec<String> = missing.iter().map(|id| format!("{:x}", id.as_u64())).collect();
        io::Error::other(format!("voters [{}] are unreachable", ids.join(", ")))
    })
}
