//! Hooks for taking over a running cluster from another Raft implementation, the predecessor: see
//! [`tenure_raft::takeover`].

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use tenure_net::tls::Stream;
use tenure_raft::{NodeId, Time};
use tenure_replica::{PeerMessage, Replica};

/// The transport to the members that still run another Raft implementation, while a cluster
/// migrates to Tenure. The event loop calls its methods, so they must not block. The transport is
/// dropped once this member has switched to Tenure's protocol and has [finished taking over the
/// state](tenure_replica::takeover::is_inheriting).
pub trait Predecessor: Send + 'static {
    /// Polls for input. Returns `Ready` when [`Predecessor::deliver`] has something to deliver.
    fn poll_input(&mut self, context: &mut Context<'_>) -> Poll<()>;

    /// Passes to the replica the input that this transport has received. Called once in each turn
    /// of the event loop, before client requests are handled. An error stops the member.
    ///
    /// `is_connected` tells whether Tenure's own protocol works with a peer, in both directions.
    fn deliver(
        &mut self,
        now: Time,
        replica: &mut Replica,
        is_connected: &dyn Fn(NodeId) -> bool,
    ) -> Result<(), PredecessorError>;

    /// Handles a message that the replica sends to the member `to`. Returns the message if it must
    /// be sent with Tenure's own protocol instead.
    fn send(
        &mut self,
        now: Time,
        replica: &mut Replica,
        to: NodeId,
        message: PeerMessage,
    ) -> Option<PeerMessage>;

    /// Called after the event loop has processed a batch of inputs, and before any of the resulting
    /// responses is delivered.
    fn after_batch(&mut self, replica: &Replica);
}

/// The reason why a member must stop while its cluster migrates from another Raft implementation.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum PredecessorError {
    /// The members that run the previous Raft implementation have removed this member from the
    /// cluster.
    Removed,
    /// Any other failure. The message tells the operator what to do.
    Failed(String),
}

/// A handler for HTTP connections on the peer port. Its arguments are the bytes that have already
/// been read, and the stream, on which any TLS handshake is complete.
pub type HttpHandler =
    Arc<dyn Fn(Bytes, Stream) -> Pin<Box<dyn Future<Output = ()> + Send>> + Send + Sync>;
