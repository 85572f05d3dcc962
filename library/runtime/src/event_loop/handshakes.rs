//! The event loop's part in peer handshakes: the replica creates this member's hellos, and
//! validates the hellos of peers.

use tenure_peer::HandshakeReply;
use tenure_raft::NodeId;
use tenure_replica::identity::{Hello, Mismatch, Verdict};
use tenure_replica::{OptionNames, Replica, StateMachine};
use tokio::sync::oneshot;

use crate::input::HandshakeStep;

/// The outbound connections that have passed their handshake, but must wait until this member has
/// durably recorded the peer's data directory id and start count.
#[derive(Default)]
pub(super) struct Handshakes(Vec<(NodeId, oneshot::Sender<Result<(), String>>)>);

impl Handshakes {
    /// Executes one step of a peer handshake on behalf of a connection's task. That task may have
    /// timed out, so a response that cannot be sent is dropped.
    pub(super) fn on_step<M: StateMachine>(
        &mut self,
        replica: &mut Replica<M>,
        step: HandshakeStep,
        names: &OptionNames,
    ) {
        match step {
            HandshakeStep::Greet { to, done } => drop(done.send(replica.hello(to))),
            HandshakeStep::Greeted { hello, done } => {
                let verdict = replica.on_hello(&hello);
                let is_foreign = matches!(verdict, Verdict::Refuse(Mismatch::Cluster { .. }));
                let own = (!is_foreign).then(|| replica.hello(hello.from));
                let _ = done.send(HandshakeReply {
                    versions: tenure_peer::VERSIONS,
                    hello: own,
                    refusal: refusal(verdict, own_id(replica), names),
                });
            }
            HandshakeStep::Replied { peer, reply, done } => {
                match on_reply(replica, peer, reply, names) {
                    Ok(hello) => {
                        replica.on_connected(&hello);
                        self.0.push((peer, done));
                    }
                    Err(why) => drop(done.send(Err(why))),
                }
            }
        }
    }

    /// Resumes each waiting outbound connection once the identity that its peer presented is
    /// durably recorded, and forgets the connections that have timed out.
    pub(super) fn release<M: StateMachine>(&mut self, replica: &Replica<M>) {
        for (_, done) in
            self.0.extract_if(.., |(peer, done)| done.is_closed() || replica.is_pinned(*peer))
        {
            let _ = done.send(Ok(()));
        }
    }
}

/// Validates the handshake reply of `peer`. Returns the peer's hello if both sides accept the
/// connection, and otherwise the reason for the rejection.
fn on_reply<M: StateMachine>(
    replica: &mut Replica<M>,
    peer: NodeId,
    reply: HandshakeReply,
    names: &OptionNames,
) -> Result<Hello, String> {
    // Process the hello even if the peer rejects the connection: it may show that this member has
    // to stop.
    let own = reply
        .hello
        .as_ref()
        .and_then(|hello| refusal(replica.on_hello(hello), own_id(replica), names));
    match (reply.refusal.or(own), reply.hello) {
        (None, Some(hello)) if hello.from == peer => Ok(hello),
        (why, _) => Err(why.unwrap_or_else(|| "unexpected member responded".to_owned())),
    }
}

fn own_id<M: StateMachine>(replica: &Replica<M>) -> NodeId {
    replica.identity().member_id
}

/// Returns the reason for rejecting a connection, which both sides log, or `None` if the verdict
/// accepts it.
fn refusal(verdict: Verdict, own_id: NodeId, names: &OptionNames) -> Option<String> {
    match verdict {
        Verdict::Accept => None,
        Verdict::Refuse(mismatch) => Some(mismatch.message(names)),
        // The fault's own message has instructions for this member's operator, which do not apply
        // to the peer.
        Verdict::Stop(_) => {
            Some(format!("member {:x} has an invalid data directory: see its log", own_id.as_u64()))
        }
    }
}
