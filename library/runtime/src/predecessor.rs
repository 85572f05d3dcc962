//! Hooks for a cluster that is taken over from another Raft implementation while it runs: see
//! [`Node::allow_switch`](tenure_raft::Node::allow_switch).

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use tenure_net::tls::Stream;
use tenure_raft::{NodeId, Time};
use tenure_replica::{PeerMessage, Replica, StateMachine};

/// The transport to the members that still run the predecessor. It is called by the event loop, so
/// it must not block, and it is dropped when this member has passed the fence and [its state is
/// settled](Replica::is_inheriting).
pub trait Predecessor<M: StateMachine>: Send + 'static {
    /// Ready when something has arrived for [`Predecessor::deliver`].
    fn poll_input(&mut self, context: &mut Context<'_>) -> Poll<()>;

    /// Passes what has arrived to the replica, at the beginning of a batch. An error stops the
    /// member.
    fn deliver(&mut self, now: Time, replica: &mut Replica<M>) -> Result<(), PredecessorError>;

    /// Takes a message that the replica sends, or returns it if it is for a member with our own
    /// protocol.
    fn send(
        &mut self,
        now: Time,
        replica: &mut Replica<M>,
        to: NodeId,
        message: PeerMessage,
    ) -> Option<PeerMessage>;

    /// A batch has been processed. No response to it has been delivered yet.
    fn after_batch(&mut self, replica: &Replica<M>);
}

/// Why a member cannot continue to follow the predecessor.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum PredecessorError {
    /// The predecessor has removed it from the cluster.
    Removed,
    /// Any other reason, with what to do.
    Failed(String),
}

/// Serves a connection at the peer port that speaks HTTP. It gets the bytes that were read already.
/// The connection has passed TLS.
pub type HttpHandler =
    Arc<dyn Fn(Bytes, Stream) -> Pin<Box<dyn Future<Output = ()> + Send>> + Send + Sync>;
