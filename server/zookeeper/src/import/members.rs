//! The members of a waiting cluster, as an importer reaches them.
//!
//! The last request of an import may be committed long after it was sent. Only the importer's
//! session can send it, and no other session begins while that one imports. So a new session is a
//! fence: once it is committed, the import has either completed or been undone, for good.
//! Other sessions can begin during a rehearsal, but that import can never complete.

use std::slice::from_ref;
use std::sync::Arc;
use std::time::Duration;

use tenure_net::tls::Tls;
use tenure_runtime::Host;
use tenure_store::znodes::is_own_session;
use tokio::time::{sleep, timeout};

use crate::client::{Client, ClientError, ask};
use crate::import_port::{
    FREE, OUTDATED, PORTS_WORD, PRINCIPAL_WORD, REHEARSING, SERVING, STATE_WORD, WAITING,
};
use crate::options::Address;

const FENCE_INTERVAL: Duration = Duration::from_millis(200);
const SESSION_INTERVAL: Duration = Duration::from_millis(50);
/// The time within which a member must open its port, and serve a client there.
const SERVICE_TIMEOUT: Duration = Duration::from_secs(15);

/// The final outcome of the imports that have been attempted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// The cluster has the tree, and its members open ZooKeeper's ports.
    HandedOver,
    /// No import has completed, and none that has begun ever will.
    Aborted,
}

/// The means of connecting to the members.
pub struct Members {
    /// The import ports of one or more members.
    pub import_ports: Vec<Address>,
    /// The host from which connections are made.
    pub host: Host,
    /// The certificates for `tls://` addresses.
    pub tls: Arc<Tls>,
}

impl Members {
    /// Checks that each of the import ports is one, of a cluster that could take over.
    ///
    /// # Errors
    ///
    /// Fails with a message for the operator.
    pub async fn check(&self) -> Result<(), String> {
        for address in &self.import_ports {
            let obstacle = match self.state_of(address).await? {
                OUTDATED => "the cluster has not begun yet, or has members older than 0.3.0",
                REHEARSING => {
                    "another `zk migrate` is rehearsing: end it, or wait eleven seconds if it was \
                     killed"
                }
                _ => continue,
            };
            return Err(obstacle.to_owned());
        }
        Ok(())
    }

    /// Waits until the outcome is certain, which needs a quorum. `on_obstacle` gets the reason for
    /// each failed attempt.
    pub async fn settle(&self, mut on_obstacle: impl FnMut(&str)) -> Outcome {
        loop {
            for address in &self.import_ports {
                match self.try_settle(address).await {
                    Ok(outcome) => return outcome,
                    Err(why) => on_obstacle(&why),
                }
            }
            sleep(FENCE_INTERVAL).await;
        }
    }

    async fn try_settle(&self, address: &Address) -> Result<Outcome, String> {
        if self.has_taken_over(address).await? {
            return Ok(Outcome::HandedOver);
        }
        let unfenced =
            |_| format!("the member at {address} has no quorum, or an import is still open");
        let mut fence = self.connect(from_ref(address)).await.map_err(unfenced)?;
        // The member has applied the fence before it has responded, so this state is not older.
        let has_taken_over = self.has_taken_over(address).await;
        // The member at that address is still the same process.
        let is_alive = fence.ping().await;
        fence.close().await;
        if has_taken_over? {
            return Ok(Outcome::HandedOver);
        }
        is_alive.map(|()| Outcome::Aborted).map_err(unfenced)
    }

    async fn has_taken_over(&self, address: &Address) -> Result<bool, String> {
        Ok(self.state_of(address).await? == SERVING)
    }

    async fn state_of(&self, address: &Address) -> Result<&'static str, String> {
        let text = ask(&self.host, address, &self.tls, STATE_WORD).await;
        let text =
            text.map_err(|error| format!("cannot connect to {address} (check --server): {error}"))?;
        [SERVING, WAITING, REHEARSING, OUTDATED]
            .into_iter()
            .find(|state| *state == text)
            .ok_or_else(|| {
                format!(
                    "{address} is no import port of this version: pass a member's \
                 listen-zookeeper-import-url as --server"
                )
            })
    }

    pub(super) async fn connect(&self, addresses: &[Address]) -> Result<Client, ClientError> {
        Client::connect_from(&self.host, addresses, &self.tls).await
    }

    /// Checks that the member at the import port `address` can bind ZooKeeper's ports now.
    pub(super) async fn check_ports(&self, address: &Address) -> Result<(), String> {
        let text = ask(&self.host, address, &self.tls, PORTS_WORD).await;
        match text.map_err(|error| error.to_string())? {
            text if text == FREE => Ok(()),
            text => Err(format!("the member at {address} could not serve: {text}")),
        }
    }

    /// Returns the Kerberos principal of the member at the rehearsal port `address`, if it has one.
    pub(super) async fn principal(&self, address: &Address) -> Result<Option<String>, String> {
        let text = ask(&self.host, address, &self.tls, PRINCIPAL_WORD).await;
        Ok(match &*text.map_err(|error| error.to_string())? {
            "" => None,
            // ZooKeeper's clients ask for this service by default.
            "*" => Some(format!("zookeeper/{}", address.url().host())),
            principal => Some(principal.to_owned()),
        })
    }

    /// Waits until a member opens a session at one of `addresses`.
    pub(super) async fn await_session(&self, addresses: &[Address]) -> Result<Client, String> {
        let mut last_error = format!("{} does not respond", addresses[0]);
        let attempts = async {
            loop {
                match self.connect(addresses).await {
                    Ok(client) if is_own_session(client.session()) => return client,
                    Ok(client) => {
                        last_error = format!("a ZooKeeper server responds at {}", client.address());
                        client.close().await;
                    }
                    Err(error) => last_error = error.to_string(),
                }
                sleep(SESSION_INTERVAL).await;
            }
        };
        timeout(SERVICE_TIMEOUT, attempts).await.map_err(|_| last_error)
    }
}
