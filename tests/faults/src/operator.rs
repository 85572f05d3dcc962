//! The operator's requests to the cluster: remove a member, and add it again.

use std::time::Duration;

use tenure_api::ApiError;
use tokio::time::Instant;
use tonic::Status;

use crate::client;
use crate::cluster::LOOK;
use tenure_workload::Client;

/// The timeout of one request. A change waits for a leader and for its quorum.
const TIMEOUT: Duration = Duration::from_secs(5);
/// How long requests are retried.
const TIME_LIMIT: Duration = Duration::from_secs(20);

/// The current id of a member.
pub(crate) async fn id_of(port: u16) -> Result<u64, String> {
    let client = client::connect(port, TIMEOUT).await.ok_or("it does not listen")?;
    let status = client.status().await.map_err(|status| status.to_string())?;
    status.header.map(|header| header.member_id).ok_or("a status without a header".to_owned())
}

/// Removes a member.
pub(crate) async fn remove(ports: &[u16], id: u64) -> Result<(), String> {
    // If only the response was lost, the next request is told that there is no such member: that is
    // as good.
    ask_until_done(ports, ApiError::MemberNotFound, async |client| client.remove_member(id).await)
        .await
}

/// Adds a member with this peer address.
pub(crate) async fn add(ports: &[u16], peer_url: &str) -> Result<(), String> {
    ask_until_done(ports, ApiError::PeerUrlExist, async |client| client.add_member(peer_url).await)
        .await
}

/// Asks one member after the other, until one has done it, or reports that it was done.
async fn ask_until_done(
    ports: &[u16],
    done_already: ApiError,
    ask: impl AsyncFn(Client) -> Result<(), Status>,
) -> Result<(), String> {
    let give_up = Instant::now() + TIME_LIMIT;
    let mut why = "nobody listens".to_owned();
    while Instant::now() < give_up {
        for &port in ports {
            let Some(client) = client::connect(port, TIMEOUT).await else { continue };
            match ask(client).await {
                Ok(()) => return Ok(()),
                Err(status) if status.message() == done_already.message() => return Ok(()),
                Err(status) => why = status.to_string(),
            }
        }
        tokio::time::sleep(LOOK).await;
    }
    Err(why)
}
