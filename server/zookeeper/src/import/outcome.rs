//! Settles whether an import has handed ZooKeeper's sessions over.
//!
//! The last request of an import may be committed long after it was sent. Only the importer's
//! session can send it, and no other session begins while that one imports. So a new session is a
//! fence: once it is committed, the import has either completed or been undone, for good.

use std::time::Duration;

use tenure_net::tls::Tls;
use tokio::time::sleep;

use crate::client::{Client, ask};
use crate::import_port::{FREE, OUTDATED, PORTS_WORD, SERVING, STATE_WORD, WAITING};
use crate::options::Address;

const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// The final outcome of the imports that have been attempted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// The cluster has the tree, and its members open ZooKeeper's ports.
    HandedOver,
    /// No import has completed, and none that has begun ever will.
    Aborted,
}

/// Waits until the outcome is certain, which needs a quorum. `addresses` are import ports.
/// `on_obstacle` gets the reason for each failed attempt.
pub async fn settle(
    addresses: &[Address],
    tls: &Tls,
    mut on_obstacle: impl FnMut(String),
) -> Outcome {
    loop {
        for address in addresses {
            match try_settle(address, tls).await {
                Ok(outcome) => return outcome,
                Err(why) => on_obstacle(why),
            }
        }
        sleep(RETRY_INTERVAL).await;
    }
}

async fn try_settle(address: &Address, tls: &Tls) -> Result<Outcome, String> {
    if state_of(address, tls).await? == SERVING {
        return Ok(Outcome::HandedOver);
    }
    let unfenced = |_| format!("the member at {address} has no quorum, or an import is still open");
    let mut fence = Client::connect(std::slice::from_ref(address), tls).await.map_err(unfenced)?;
    // The member has applied the fence before it has responded, so this state is not older.
    let state = state_of(address, tls).await;
    // The member at that address is still the same process.
    let is_alive = fence.ping().await;
    fence.close().await;
    match state? {
        SERVING => Ok(Outcome::HandedOver),
        _ => is_alive.map(|()| Outcome::Aborted).map_err(unfenced),
    }
}

async fn state_of(address: &Address, tls: &Tls) -> Result<&'static str, String> {
    let text = ask(address, tls, STATE_WORD).await;
    let text =
        text.map_err(|error| format!("cannot connect to {address} (check --server): {error}"))?;
    [SERVING, WAITING, OUTDATED].into_iter().find(|state| *state == text).ok_or_else(|| {
        format!(
            "{address} is no import port of this version: pass a member's \
             listen-zookeeper-import-url as --server"
        )
    })
}

/// Checks that each of `addresses` is an import port, of a cluster that could take over.
///
/// # Errors
///
/// Fails with a message for the operator.
pub async fn check_members(addresses: &[Address], tls: &Tls) -> Result<(), String> {
    for address in addresses {
        if state_of(address, tls).await? == OUTDATED {
            return Err("the cluster has not begun yet, or has members older than 0.3.0".to_owned());
        }
    }
    Ok(())
}

/// Checks that the member at the import port `address` can bind ZooKeeper's ports now.
pub(super) async fn check_ports(address: &Address, tls: &Tls) -> Result<(), String> {
    match ask(address, tls, PORTS_WORD).await.map_err(|error| error.to_string())? {
        text if text == FREE => Ok(()),
        text => Err(format!("the member at {address} could not serve: {text}")),
    }
}
