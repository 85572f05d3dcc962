//! The effect of [draining](LeaderLoss) on requests.

use tenure_raft::Quorum;
use tenure_raft::quorum::quorum_value;

use crate::error::Error;
use crate::member::leader_loss::LeaderLoss;
use crate::service::Service;

impl Service {
    /// The detector that tells front ends when to send their clients to other members.
    pub fn leader_loss(&self) -> &LeaderLoss {
        &self.shared.leader_loss
    }

    /// Returns a handle whose requests wait for a leader until they time out, even while the member
    /// drains. It is for requests that no client would repeat elsewhere.
    #[must_use]
    pub fn without_draining(mut self) -> Service {
        self.ignores_draining = true;
        self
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

    /// Holds a request during an election, and fails it if the member drains. Once the replica has
    /// a request, only its timeout can show that the request will not be executed.
    pub(crate) async fn require_leader(&self) -> Result<(), Error> {
        if !self.ignores_draining && self.leader_loss().may_drain_soon() {
            // Boxed, to keep the future of the usual request small.
            Box::pin(self.leader_loss().await_election()).await?;
        }
        Ok(())
    }
}
