//! An operator's membership changes: removing a member, and adding it again.

use std::time::Duration;

use tenure_api::ApiError;
use tokio::time::Instant;
use tonic::Status;

use crate::client;
use crate::cluster::LOOK;
use tenure_workload::Client;

/// The timeout of one request. A change waits for a leader and for its quorum.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum time for which a membership change is retried.
const TIME_LIMIT: Duration = Duration::from_secs(20);

/// Returns the current id of the member at this client port.
pub(crate) async fn id_of(port: u16) -> Result<u64, String> {
    let client = client::connect(port, TIMEOUT).await.ok_or("it does not listen")?;
    let status = client.status().await.map_err(|status| status.to_string())?;
    status.header.map(|header| header.member_id).ok_or("a status without a header".to_owned())
}

/// Removes a member.
pub(crate) async fn remove(ports: &[u16], id: u64) -> Result<(), String> {
    // If only the response was lost, the retry fails with `MemberNotFound`, which also means
    // success.
    ask_until_done(ports, ApiError::MemberNotFound, async |client| client.remove_member(id).await)
        .await
}

/// Adds a member with this peer URL.
pub(crate) async fn add(ports: &[u16], peer_url: &str) -> Result<(), String> {
    ask_until_done(ports, ApiError::PeerUrlExist, async |client| client.add_member(peer_url).await)
        .await
}

/// Sends a request to the members in turn, until it succeeds or fails with `done_already`, the
/// error which shows that an earlier attempt succeeded.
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
