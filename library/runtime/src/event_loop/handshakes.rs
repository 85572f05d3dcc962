//! The event loop's part in peer handshakes: the replica creates this member's hellos, and
//! validates the hellos of peers.

use std::sync::Arc;

use tenure_peer::{HandshakeReply, Request};
use tenure_raft::{EntryId, NodeId};
use tenure_replica::identity::{Hello, Mismatch, Pin, Verdict, Witness};
use tenure_replica::{OptionNames, Replica};
use tokio::sync::oneshot;

use crate::connections::{Connections, PeerConnection};
use crate::input::HandshakeStep;
use crate::transport::peers::Peers;

/// The results of handshake steps, each for one peer, with the channels on which they are awaited.
type Waiting<T> = Vec<(NodeId, T, oneshot::Sender<Result<T, String>>)>;

/// The connections and requests that were accepted, but must wait until this member has durably
/// recorded the peer's data directory id and start count.
#[derive(Default)]
pub(super) struct Handshakes {
    dialed: Waiting<Arc<PeerConnection>>,
    granted: Waiting<Witness>,
    /// The inquiries and claims, which first wait until the witness's last entry is durable. The
    /// claimant votes for no log without that entry, so its loss could block all elections.
    /// Reporting only the durable entries would be unsafe: a leader may have counted the former
    /// process's acknowledgement of a later one.
    witnessed: Waiting<Witness>,
}

impl Handshakes {
    /// Executes one step of a peer handshake on behalf of a connection's task. That task may have
    /// timed out, so a response that cannot be sent is dropped.
    pub(super) fn on_step(
        &mut self,
        replica: &mut Replica,
        peers: &Peers,
        step: HandshakeStep,
        names: &OptionNames,
    ) {
        let connections = peers.connections();
        match step {
            HandshakeStep::Greet { to, done } => drop(done.send(replica.hello(to))),
            HandshakeStep::Greeted { hello, versions, lane, role, done } => {
                let verdict = replica.on_hello(&hello);
                let is_foreign = matches!(verdict, Verdict::Refuse(Mismatch::Cluster { .. }));
                let reply = HandshakeReply {
                    versions: connections.versions,
                    hello: (!is_foreign).then(|| replica.hello(hello.from)),
                    refusal: refusal(verdict, own_id(replica), names),
                };
                let connection = reply
                    .refusal
                    .is_none()
                    .then(|| connections.insert(hello, versions, lane, role));
                let _ = done.send((reply, connection));
            }
            HandshakeStep::Replied { peer, shown, reply, lane, role, done } => {
                let versions = reply.versions;
                match on_reply(replica, peer, shown, reply, names) {
                    Ok(hello) => {
                        pin_process(replica, connections, &hello);
                        let connection = connections.insert(hello, versions, lane, role);
                        self.dialed.push((peer, connection, done));
                    }
                    Err(why) => drop(done.send(Err(why))),
                }
            }
            HandshakeStep::Requested { connection, request, done } => {
                let waiting = match request {
                    Request::Reverse => &mut self.granted,
                    Request::Inquire | Request::Claim => &mut self.witnessed,
                };
                match grant(replica, peers, &connection, request) {
                    Ok(witness) => waiting.push((connection.hello.from, witness, done)),
                    Err(why) => drop(done.send(Err(why.to_owned()))),
                }
            }
            HandshakeStep::Claiming { done } => {
                let _ = done.send((own_id(replica), Witness::from_node(replica.node())));
            }
            HandshakeStep::Claimed { claim, done } => {
                replica.on_claim_granted(claim);
                let _ = done.send(());
            }
        }
    }

    /// Resumes each waiting connection once the identity that its peer presented is durably
    /// recorded, and forgets the connections that have timed out.
    pub(super) fn release(&mut self, replica: &Replica) {
        let log = replica.node().log();
        let index = log.persisted_index();
        self.granted.extend(self.witnessed.extract_if(.., |(_, witness, done)| {
            let durable = log.term_at(index).map(|term| EntryId::new(index, term));
            done.is_closed() || durable >= Some(witness.last)
        }));
        release_pinned(&mut self.dialed, replica);
        release_pinned(&mut self.granted, replica);
    }
}

fn release_pinned<T>(waiting: &mut Waiting<T>, replica: &Replica) {
    for (_, result, done) in
        waiting.extract_if(.., |(peer, _, done)| done.is_closed() || replica.is_pinned(*peer))
    {
        let _ = done.send(Ok(result));
    }
}

/// Pins the process that has sent `hello`, and disconnects all other processes of its member. They
/// see the new pin in their next handshake.
fn pin_process(replica: &mut Replica, connections: &Connections, hello: &Hello) {
    replica.on_connected(hello);
    connections.rivals_of(hello).for_each(|rival| rival.superseded.cancel());
}

/// Decides on a peer's request. Unless it is only an inquiry, granting it pins the peer.
fn grant(
    replica: &mut Replica,
    peers: &Peers,
    connection: &PeerConnection,
    request: Request,
) -> Result<Witness, &'static str> {
    let hello = &connection.hello;
    if !peers.has_queues(hello.from) {
        return Err("the peer does not know this member yet");
    }
    let pinned = replica.pinned_incarnation(hello.from);
    // A claimant yields to any rival. A process that is sure of its id yields only to the pinned
    // one, so that a copy cannot lock it out.
    let is_contested = pinned != Some(hello.incarnation)
        && peers
            .connections()
            .rivals_of(hello)
            .any(|rival| request != Request::Reverse || pinned == Some(rival.hello.incarnation));
    if is_contested || connection.superseded.is_cancelled() {
        return Err("another process runs as this member: stop the one whose data is a copy");
    }
    if request != Request::Inquire {
        pin_process(replica, peers.connections(), hello);
    }
    Ok(Witness::from_node(replica.node()))
}

/// Validates the handshake reply of `peer`. Returns the peer's hello if both sides accept the
/// connection, and otherwise the reason for the rejection.
fn on_reply(
    replica: &mut Replica,
    peer: NodeId,
    shown: Option<Pin>,
    reply: HandshakeReply,
    names: &OptionNames,
) -> Result<Hello, String> {
    // Process the hello even if the peer rejects the connection: it may show that this member has
    // to stop.
    let own = reply
        .hello
        .as_ref()
        .and_then(|hello| refusal(replica.on_dialed_hello(hello), own_id(replica), names));
    match (reply.refusal.or(own), reply.hello) {
        (None, Some(hello)) if hello.from == peer => {
            // A pin may be replaced only by a process that has compared its data with that pin.
            let current = replica.hello(peer).pin.and_then(|pin| pin.incarnation);
            let checked = [shown.and_then(|pin| pin.incarnation), Some(hello.incarnation)];
            if checked.contains(&current) {
                Ok(hello)
            } else {
                Err("another process of the peer has connected during the handshake".to_owned())
            }
        }
        (why, _) => Err(why.unwrap_or_else(|| "unexpected member responded".to_owned())),
    }
}

fn own_id(replica: &Replica) -> NodeId {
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
