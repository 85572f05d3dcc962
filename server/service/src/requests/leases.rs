//! Granting and renewing leases.

use tenure_kv::{KeptAlive, Once};
use tenure_replica::Failure;
use tenure_store::{Command, LeaseCommand, LeaseResponse, Rejection};
use tokio::sync::oneshot;

use crate::error::Error;
use crate::member::renewals::Renewal;
use crate::service::{Executed, Service};

impl Service {
    /// Grants a lease, and returns its id and its TTL in seconds.
    ///
    /// If `id` is 0, the member generates an id. A TTL below the minimum is raised to the minimum.
    /// Fails like [`Self::execute_once`].
    pub async fn grant(
        &self,
        id: i64,
        ttl_s: i64,
        once: Option<Once>,
    ) -> Result<Executed<(i64, i64)>, Error> {
        // Each attempt has its own id, and the members may have different minimums.
        let requested = Command::Leases(LeaseCommand::Grant { id, ttl_s });
        let once = once.map(|once| (once, requested.fingerprint()));
        let ttl_s = ttl_s.max(self.shared.min_lease_ttl_s);
        let Executed { response, revision, execution } = loop {
            let chosen = if id == 0 { self.shared.lease_ids.next() } else { id };
            let grant = Command::Leases(LeaseCommand::Grant { id: chosen, ttl_s });
            match self.execute_command::<LeaseCommand>(grant, 0, once).await {
                Err(Error::Rejected(Rejection::LeaseExists)) if id == 0 => {}
                result => break result?,
            }
        };
        // Use the id in the response, because a retry gets the id of the first attempt.
        let LeaseResponse::Granted { id, ttl_s } = response else {
            return Err(Rejection::InvalidSerial.into());
        };
        Ok(Executed { response: (id, ttl_s), revision, execution })
    }

    /// Queues the renewal of a lease, and returns a receiver for the result. The caller must have
    /// authorized the renewal.
    ///
    /// `is_pipelined` says that the client's stream has other renewals in flight. Such a renewal
    /// first waits for a permit, so that a client with many leases cannot delay a client with a
    /// single lease.
    ///
    /// # Errors
    ///
    /// Fails if admission control rejects a pipelined renewal, or the member has stopped.
    pub async fn keep_alive(
        &self,
        lease: i64,
        is_pipelined: bool,
    ) -> Result<oneshot::Receiver<Result<KeptAlive, Failure>>, Error> {
        let permits = &self.shared.renewal_permits;
        let mut permit =
            is_pipelined.then(|| permits.try_acquire(self.client_id(), false)).flatten();
        if is_pipelined && permit.is_none() {
            let _unread = self.context().reserve_unread()?;
            permit = Some(permits.acquire(self.client_id()).await);
        }
        let (reply, result) = oneshot::channel();
        self.shared
            .renewals
            .send(Renewal { lease, reply, _permit: permit })
            .await
            .map_err(|_| Error::STOPPED)?;
        Ok(result)
    }
}
