//! The effect of [draining](Fitness) on requests.

use tenure_raft::Quorum;
use tenure_raft::quorum::quorum_value;

use crate::error::Error;
use crate::member::fitness::Fitness;
use crate::service::Service;

impl Service {
    /// The detector that tells front ends when to send their clients to other members.
    pub fn fitness(&self) -> &Fitness {
        &self.shared.fitness
    }

    /// Whether this handle's requests are refused while the member drains.
    pub fn is_steered(&self) -> bool {
        self.context().patience.is_some()
    }

    /// Whether a quorum has responded to this member's recent probes, with or without a leader.
    ///
    /// # Errors
    ///
    /// Fails if the member has stopped.
    pub async fn reaches_quorum(&self) -> Result<bool, Error> {
        let status = self.status().await?.replica;
        let responds = |id| {
            id == status.raft.id
                || status.latencies.round_trips_us.iter().any(|&(peer, _)| peer == id)
        };
        Ok(quorum_value(&status.configuration, Quorum::Election, responds))
    }

    /// Holds a steered request during an election, and fails it if the member drains. Once the
    /// replica has a request, only its timeout can show that it will not be executed.
    pub(crate) async fn require_leader(&self) -> Result<(), Error> {
        if let Some(patience) = self.context().patience
            && self.fitness().may_drain_soon()
        {
            // Boxed, to keep the future of the usual request small.
            Box::pin(self.fitness().admit(patience)).await?;
        }
        Ok(())
    }
}
