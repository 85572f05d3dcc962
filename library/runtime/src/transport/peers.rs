//! The peers that this member sends to: their queues and addresses.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use tenure_net::Url;
use tenure_peer::Lane;
use tenure_raft::{Message, NodeId, Time};
use tenure_replica::{LaneBounds, PeerMessage};
use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tracing::Instrument;

use super::detour::Detour;
use super::queue::{QueueSender, queue};
use super::reverse::dial_for_peer;
use super::sender::Sender;
use crate::connections::{Connections, Offer};
use crate::metrics::{Link, PeerMetrics, RoundTrips};
use crate::transport::member_list::{MemberList, TransportContext};

/// Maximum number of non-member peers to which this member sends replies, at the URLs that they
/// report.
pub(crate) const MAX_UNKNOWN_PEERS: usize = 4;
/// Maximum number of a peer's self-reported URLs that are used.
const MAX_REPORTED_URLS: usize = 8;

/// The outbound side of the transport. Each peer has two queues, one for urgent and one for bulk
/// messages, each with its own sender task. Two more take their place while a relay is in use.
pub(crate) struct Peers {
    transport: Arc<TransportContext>,
    known: BTreeMap<NodeId, Peer>,
    /// The other current members, with their URLs from the cluster's member list.
    members: BTreeMap<NodeId, Vec<Url>>,
    /// The URLs that members have reported in their handshakes, which may be newer than the member
    /// list.
    reported: BTreeMap<NodeId, Vec<Url>>,
    /// The non-member peers whose messages the replica accepts or that other members list, with
    /// their URLs, oldest first.
    unknown: VecDeque<(NodeId, Vec<Url>)>,
    /// The sender tasks, which are aborted when this value is dropped.
    tasks: JoinSet<()>,
    /// The runtime for the tasks that send bulk messages, such as entries and snapshots. They do
    /// not run on the event loop's thread, because encoding, encrypting and writing take time in
    /// proportion to the message size.
    bulk_executor: Handle,
    metrics: PeerMetrics,
}

/// The queues, URLs and metrics of one peer.
struct Peer {
    urgent: SenderHandle,
    bulk: SenderHandle,
    urls: watch::Sender<Vec<Url>>,
    link: Link,
    round_trips: RoundTrips,
}

/// The channels to the sender tasks of one lane.
struct SenderHandle {
    direct: QueueSender,
    relayed: QueueSender,
    offers: mpsc::Sender<Offer>,
}

impl Peer {
    fn sender(&mut self, lane: Lane) -> &mut SenderHandle {
        match lane {
            Lane::Urgent => &mut self.urgent,
            Lane::Bulk => &mut self.bulk,
        }
    }
}

impl Peers {
    pub(crate) fn new(
        transport: Arc<TransportContext>,
        bulk_executor: Handle,
        metrics: PeerMetrics,
    ) -> Peers {
        Peers {
            transport,
            known: BTreeMap::new(),
            members: BTreeMap::new(),
            reported: BTreeMap::new(),
            unknown: VecDeque::new(),
            tasks: JoinSet::new(),
            bulk_executor,
            metrics,
        }
    }

    /// Queues a message for the peer `to`, until [`Self::flush`]. Returns the message if the peer
    /// is unknown or its queue is full; Raft tolerates the loss.
    pub(crate) fn send(
        &mut self,
        now: Time,
        to: NodeId,
        message: PeerMessage,
    ) -> Option<PeerMessage> {
        let lane = Lane::from_message(&message);
        let Some(peer) = self.known.get_mut(&to) else { return Some(message) };
        let is_relayed = peer.link.relayed.get(lane);
        let is_connected = peer.link.is_connected.get() == 1;
        peer.round_trips.on_sent(now, &message, is_relayed || is_connected);
        let SenderHandle { direct, relayed, .. } = peer.sender(lane);
        // A silent relay is noticed only after an election timeout. That must not depose a leader
        // whose direct link works again.
        if is_relayed && is_connected && is_heartbeat_or_reply(&message) {
            direct.push(now, message.clone());
        }
        let queue = if is_relayed { relayed } else { direct };
        let refused = queue.push(now, message)?;
        tracing::debug!(
            peer = %format_args!("{:x}", to.as_u64()),
            ?lane,
            "send queue is full; dropped a message"
        );
        peer.link.not_sent.inc();
        Some(refused)
    }

    /// Begins to send the queued messages, the urgent ones first.
    pub(crate) fn flush(&mut self) {
        for lane in [Lane::Urgent, Lane::Bulk] {
            for peer in self.known.values_mut() {
                let SenderHandle { direct, relayed, .. } = peer.sender(lane);
                direct.flush();
                relayed.flush();
            }
        }
    }

    pub(crate) fn connections(&self) -> &Connections {
        &self.transport.connections
    }

    /// Passes a reverse connection to its sender task, or else closes it.
    pub(crate) fn on_offer(&mut self, offer: Offer) {
        if let Some(peer) = self.known.get_mut(&offer.connection.hello.from) {
            let _ = peer.sender(offer.connection.lane).offers.try_send(offer);
        }
    }

    /// Updates a peer's metrics for received `messages`, whose encoded size is `bytes`.
    pub(crate) fn count_received(
        &mut self,
        now: Time,
        from: NodeId,
        messages: &[PeerMessage],
        bytes: usize,
    ) {
        let Some(peer) = self.known.get_mut(&from) else { return };
        peer.link.received_bytes.inc_by(bytes as u64);
        for message in messages {
            peer.round_trips.on_received(now, message);
        }
    }

    /// Whether there are direct connections for the urgent messages both to and from `peer`.
    pub(crate) fn is_connected(&self, peer: NodeId) -> bool {
        self.known.get(&peer).is_some_and(|peer| peer.link.is_connected.get() == 1)
            && self
                .connections()
                .in_use()
                .any(|it| it.hello.from == peer && it.receives(Lane::Urgent))
    }

    /// Whether `peer` has send queues. The connections to the peer may still be down.
    pub(crate) fn has_queues(&self, peer: NodeId) -> bool {
        self.known.contains_key(&peer)
    }

    /// Records the URLs that a member has reported. The report of a non-member is ignored: a
    /// handshake alone does not make this member connect to it.
    pub(crate) fn on_advertised(&mut self, peer: NodeId, urls: &[Url]) {
        let urls = first_of(urls);
        if self.members.contains_key(&peer) && self.reported.get(&peer) != Some(&urls) {
            self.reported.insert(peer, urls);
            self.sync_senders();
        }
    }

    /// Starts sender tasks for a peer that is not in the member list but whose messages the replica
    /// accepts, so that the peer gets replies. If there are already `MAX_UNKNOWN_PEERS` such peers,
    /// the oldest is evicted.
    pub(crate) fn add_unknown(&mut self, peer: NodeId, urls: &[Url]) {
        if self.members.contains_key(&peer) {
            return self.on_advertised(peer, urls);
        }
        self.unknown.retain(|(known, _)| *known != peer);
        if self.unknown.len() == MAX_UNKNOWN_PEERS {
            self.unknown.pop_front();
        }
        self.unknown.push_back((peer, first_of(urls)));
        self.sync_senders();
    }

    /// Updates the peers after a membership change: members may have been added or removed, or have
    /// new URLs.
    pub(crate) fn update(&mut self, own_id: NodeId, member_list: &MemberList) {
        let is_other = |id: &NodeId| *id != own_id && !member_list.removed.contains(id);
        // Skip this member's own URLs: an older configuration can list a member that this one has
        // replaced at the same address.
        let is_foreign = |url: &&String| !member_list.own_urls.contains(url);
        let urls = |urls: &[String]| {
            urls.iter().filter(is_foreign).filter_map(|url| url.parse().ok()).collect()
        };
        let others = member_list.members.iter().filter(|(id, _)| is_other(id));
        self.members = others.map(|(&id, member)| (id, urls(&member.peer_urls))).collect();
        let (members, unknown) = std::mem::take(&mut self.unknown)
            .into_iter()
            .filter(|(id, _)| is_other(id))
            .partition(|(id, _)| self.members.contains_key(id));
        self.unknown = unknown;
        let members: VecDeque<_> = members;
        self.reported.extend(members);
        self.reported.retain(|id, _| self.members.contains_key(id));
        self.sync_senders();
    }

    /// Starts and stops sender tasks to match the peers in `self.members` and `self.unknown`, and
    /// updates the URLs that the tasks connect to. A peer without a URL gets no tasks.
    fn sync_senders(&mut self) {
        let mut wanted = self.members.clone();
        for (id, urls) in
            self.reported.iter().chain(self.unknown.iter().map(|(id, urls)| (id, urls)))
        {
            let known = wanted.entry(*id).or_default();
            let new: Vec<Url> = urls.iter().filter(|url| !known.contains(url)).cloned().collect();
            known.extend(new);
        }
        for (id, urls) in &self.transport.moved {
            wanted.entry(*id).and_modify(|known| known.clone_from(urls));
        }
        wanted.retain(|_, urls| !urls.is_empty());
        // The messages in a dropped queue are still sent.
        for (id, _) in self.known.extract_if(.., |id, _| !wanted.contains_key(id)) {
            self.metrics.remove(id);
        }
        // Reap the finished sender tasks of removed peers.
        while self.tasks.try_join_next().is_some() {}
        for (id, urls) in wanted {
            let Some(peer) = self.known.get(&id) else {
                let peer = self.start(id, urls);
                self.known.insert(id, peer);
                continue;
            };
            peer.urls.send_if_modified(|known| {
                let has_moved = *known != urls;
                *known = urls;
                has_moved
            });
        }
    }

    fn start(&mut self, peer: NodeId, urls: Vec<Url>) -> Peer {
        let (urls, known_urls) = watch::channel(urls);
        let (link, round_trips) = self.metrics.add(peer);
        let mut lane = |lane| {
            let (bounds, executor) = match lane {
                Lane::Urgent => (LaneBounds::URGENT, Handle::current()),
                Lane::Bulk => (LaneBounds::BULK, self.bulk_executor.clone()),
            };
            let new_sender = || {
                let (queue, messages) = queue(bounds);
                let transport = self.transport.clone();
                let urls = known_urls.clone();
                (queue, Sender { peer, lane, urls, transport, messages, link: link.clone() })
            };
            let (direct, direct_sender) = new_sender();
            let (relayed, relayed_sender) = new_sender();
            let (offers, offered) = mpsc::channel(1);
            let reverse = dial_for_peer(peer, lane, known_urls.clone(), self.transport.clone());
            self.tasks.spawn(reverse.in_current_span());
            self.tasks.spawn_on(direct_sender.run(offered).in_current_span(), &executor);
            self.tasks.spawn_on(Detour::new(relayed_sender).run().in_current_span(), &executor);
            SenderHandle { direct, relayed, offers }
        };
        Peer { urgent: lane(Lane::Urgent), bulk: lane(Lane::Bulk), urls, link, round_trips }
    }
}

fn is_heartbeat_or_reply(message: &PeerMessage) -> bool {
    let PeerMessage::Raft(envelope) = message else { return false };
    matches!(envelope.message, Message::Heartbeat { .. } | Message::HeartbeatReply { .. })
}

fn first_of(urls: &[Url]) -> Vec<Url> {
    urls.iter().take(MAX_REPORTED_URLS).cloned().collect()
}
