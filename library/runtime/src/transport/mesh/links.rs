//! The state of this member's direct links, and of its peers' links as they report it.
//!
//! A link is up while each end hears the other, so both ends learn of a failure in one direction.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tenure_peer::{LinkState, MAX_LINKS, Packet, PacketBody, RelayFrame, TUNNEL_WINDOW_BYTES};
use tenure_raft::NodeId;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

use crate::connections::PeerConnection;

/// The maximum size of the relay frames that wait for one connection. The tunnels' windows normally
/// keep the queue below it.
pub(super) const MAX_QUEUED_BYTES: usize = 8 * TUNNEL_WINDOW_BYTES;

/// The peers with a working direct link, each with the members to which it can relay.
#[derive(Default, PartialEq, Eq, Debug)]
pub(crate) struct Routes(BTreeMap<NodeId, BTreeSet<NodeId>>);

impl Routes {
    /// Whether the direct link with `peer` works in both directions.
    pub(crate) fn is_direct(&self, peer: NodeId) -> bool {
        self.0.contains_key(&peer)
    }

    /// Returns the members that have working links with both this member and `peer`.
    pub(crate) fn relays(&self, peer: NodeId) -> impl Iterator<Item = NodeId> {
        self.0.iter().filter(move |(_, linked)| linked.contains(&peer)).map(|(&relay, _)| relay)
    }

    /// Whether `peer` can be reached, but only through a relay.
    pub(crate) fn needs_relay(&self, peer: NodeId) -> bool {
        !self.is_direct(peer) && self.relays(peer).next().is_some()
    }
}

/// The id of a direct connection. Of two connections with a peer, the newer has the higher id.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ConnectionId {
    pub(super) peer: NodeId,
    serial: u64,
}

/// A frame, and the space that it takes in its queue.
pub(super) struct Queued {
    frame: RelayFrame,
    _space: OwnedSemaphorePermit,
}

impl Queued {
    pub(super) fn into_frame(self) -> RelayFrame {
        self.frame
    }
}

struct Outbound {
    id: ConnectionId,
    connection: Arc<PeerConnection>,
    frames: mpsc::UnboundedSender<Queued>,
    /// The free bytes of `frames`.
    space: Arc<Semaphore>,
    announced: Option<LinkState>,
}

impl Outbound {
    /// Queues a frame. Returns false if the queue is full.
    fn push(&self, frame: RelayFrame) -> bool {
        let content_bytes = match &frame {
            RelayFrame::LinkState(state) => state.linked.len() * size_of::<NodeId>(),
            RelayFrame::Packet(Packet { body: PacketBody::Data { bytes, .. }, .. }) => bytes.len(),
            RelayFrame::Packet(_) => 0,
        };
        let bytes = size_of::<Queued>() + content_bytes;
        let space = self.space.clone().try_acquire_many_owned(bytes as u32);
        space.is_ok_and(|space| self.frames.send(Queued { frame, _space: space }).is_ok())
    }
}

struct Inbound {
    connection: Arc<PeerConnection>,
    reported: Option<LinkState>,
    is_silent: bool,
}

/// The direct connections of one lane.
#[derive(Default)]
pub(super) struct Links {
    outbound: BTreeMap<NodeId, Outbound>,
    inbound: BTreeMap<ConnectionId, Inbound>,
    last_serial: u64,
}

impl Links {
    fn next_id(&mut self, connection: &PeerConnection) -> ConnectionId {
        self.last_serial += 1;
        ConnectionId { peer: connection.hello.from, serial: self.last_serial }
    }

    pub(super) fn add_outbound(
        &mut self,
        connection: &Arc<PeerConnection>,
    ) -> (ConnectionId, mpsc::UnboundedReceiver<Queued>) {
        let id = self.next_id(connection);
        let connection = connection.clone();
        let (frames, queued) = mpsc::unbounded_channel();
        let space = Arc::new(Semaphore::new(MAX_QUEUED_BYTES));
        self.outbound.insert(id.peer, Outbound { id, connection, frames, space, announced: None });
        (id, queued)
    }

    pub(super) fn add_inbound(&mut self, connection: &Arc<PeerConnection>) -> ConnectionId {
        let id = self.next_id(connection);
        let connection = connection.clone();
        self.inbound.insert(id, Inbound { connection, reported: None, is_silent: false });
        id
    }

    pub(super) fn remove(&mut self, id: ConnectionId) {
        self.inbound.remove(&id);
        self.outbound.retain(|_, outbound| outbound.id != id);
    }

    pub(super) fn set_silent(&mut self, id: ConnectionId, is_silent: bool) {
        self.inbound.entry(id).and_modify(|inbound| inbound.is_silent = is_silent);
    }

    pub(super) fn on_link_state(&mut self, id: ConnectionId, state: LinkState) {
        self.inbound.entry(id).and_modify(|inbound| inbound.reported = Some(state));
    }

    /// Returns the connection on which this member hears `peer`, and the last link state from it.
    ///
    /// Only the process to which this member sends counts, because only that one has shown that it
    /// is the member. A copy can connect too, and must not reach others through a relay.
    pub(super) fn heard(&self, peer: NodeId) -> Option<(ConnectionId, &LinkState)> {
        let pinned = &self.outbound.get(&peer)?.connection.hello;
        let of_peer = ConnectionId { peer, serial: 0 }..=ConnectionId { peer, serial: u64::MAX };
        let (&id, newest) = self.inbound.range(of_peer).rfind(|(_, inbound)| {
            inbound.reported.is_some() && inbound.connection.leads_to(pinned)
        })?;
        newest.reported.as_ref().filter(|_| !newest.is_silent).map(|state| (id, state))
    }

    pub(super) fn routes(&self) -> Routes {
        let heard = self.outbound.keys().filter_map(|&peer| self.heard(peer));
        let up = heard.filter(|(_, state)| state.hears_receiver).take(MAX_LINKS);
        Routes(up.map(|(id, state)| (id.peer, state.linked.clone())).collect())
    }

    /// Queues this member's link state for each peer that has another. Returns false if a queue
    /// was full.
    pub(super) fn announce(&mut self, routes: &Routes) -> bool {
        let heard: BTreeSet<NodeId> =
            self.outbound.keys().copied().filter(|&peer| self.heard(peer).is_some()).collect();
        let mut is_complete = true;
        for (peer, outbound) in &mut self.outbound {
            let linked = routes.0.keys().copied().filter(|other| other != peer).collect();
            let state = LinkState { hears_receiver: heard.contains(peer), linked };
            if outbound.announced.as_ref() != Some(&state) {
                let is_queued = outbound.push(RelayFrame::LinkState(state.clone()));
                outbound.announced = is_queued.then_some(state);
                is_complete &= is_queued;
            }
        }
        is_complete
    }

    /// Queues a packet for `peer`. Returns false if there is no connection, or its queue is full.
    pub(super) fn send(&self, peer: NodeId, packet: Packet) -> bool {
        self.outbound.get(&peer).is_some_and(|outbound| outbound.push(RelayFrame::Packet(packet)))
    }
}
