//! The peers that this member sends to: their queues and addresses.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use tenure_net::Url;
use tenure_peer::Lane;
use tenure_raft::{NodeId, Time};
use tenure_replica::{LaneBounds, PeerMessage};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::queue::{QueueSender, queue};
use super::sender::Sender;
use crate::metrics::{Link, PeerMetrics, RoundTrips};
use crate::transport::member_list::{MemberList, Transport};

/// How many peers that are not members here get replies at the addresses that they report.
const MAX_UNKNOWN_PEERS: usize = 4;
/// How many addresses of such a peer are tried.
const MAX_REPORTED_URLS: usize = 8;

/// The senders to all peers, and their queues.
pub(crate) struct Peers {
    transport: Arc<Transport>,
    known: BTreeMap<NodeId, Peer>,
    /// The other members that are not removed, and their addresses in the cluster's member list.
    members: BTreeMap<NodeId, Vec<Url>>,
    /// The addresses that members report themselves, which may be newer.
    reported: BTreeMap<NodeId, Vec<Url>>,
    /// Peers that are not members here, but whose messages are accepted, and the addresses that
    /// they report; the newest last.
    unknown: VecDeque<(NodeId, Vec<Url>)>,
    /// Tasks that end when this is dropped.
    tasks: JoinSet<()>,
    /// Runs the senders of the bulk lanes. Encoding, encrypting and writing take time in proportion
    /// to the bytes.
    bulk_executor: Handle,
    metrics: PeerMetrics,
}

/// One peer: its queues and its addresses.
struct Peer {
    urgent: QueueSender,
    bulk: QueueSender,
    urls: watch::Sender<Vec<Url>>,
    link: Link,
    round_trips: RoundTrips,
}

impl Peers {
    pub(crate) fn new(
        transport: Arc<Transport>,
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

    /// Puts a message into its queue, or returns it if the queue is full, which Raft tolerates.
    pub(crate) fn send(
        &mut self,
        now: Time,
        to: NodeId,
        message: PeerMessage,
    ) -> Option<PeerMessage> {
        let lane = Lane::of(&message);
        let Some(peer) = self.known.get_mut(&to) else { return Some(message) };
        peer.round_trips.on_sent(now, &message, peer.link.is_connected.get() == 1);
        let queue = match lane {
            Lane::Urgent => &peer.urgent,
            Lane::Bulk => &peer.bulk,
        };
        let refused = queue.push(now, message)?;
        tracing::debug!(peer = %format_args!("{:x}", to.as_u64()), ?lane, "send queue is full; dropped a message");
        peer.link.not_sent.inc();
        Some(refused)
    }

    /// Messages have arrived, of so many bytes.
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

    /// Whether there is a connection to a peer.
    pub(crate) fn is_known(&self, peer: NodeId) -> bool {
        self.known.contains_key(&peer)
    }

    /// A peer has reported its address. If it is not a member, that alone does not make this member
    /// connect to it.
    pub(crate) fn on_advertised(&mut self, peer: NodeId, urls: &[Url]) {
        let urls = first_of(urls);
        if self.members.contains_key(&peer) && self.reported.get(&peer) != Some(&urls) {
            self.reported.insert(peer, urls);
            self.sync_senders();
        }
    }

    /// Messages of a peer are accepted though it is not a member here, and it needs replies.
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

    /// Updates the members: some may have been added, removed, or moved.
    pub(crate) fn update(&mut self, own_id: NodeId, member_list: &MemberList) {
        let is_other = |id: &NodeId| *id != own_id && !member_list.removed.contains(id);
        // An older configuration can list a member that this one has replaced at the same address.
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

    /// Makes sure that there is a sender for every peer that is to be reached, and no other.
    fn sync_senders(&mut self) {
        let mut wanted = self.members.clone();
        for (id, urls) in
            self.reported.iter().chain(self.unknown.iter().map(|(id, urls)| (id, urls)))
        {
            let known = wanted.entry(*id).or_default();
            let new: Vec<Url> = urls.iter().filter(|url| !known.contains(url)).cloned().collect();
            known.extend(new);
        }
        wanted.retain(|_, urls| !urls.is_empty());
        // The messages in a dropped queue are still sent.
        for (id, _) in self.known.extract_if(.., |id, _| !wanted.contains_key(id)) {
            self.metrics.remove(id);
        }
        // Those of removed peers have ended.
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
            let (queue, messages) = queue(match lane {
                Lane::Urgent => LaneBounds::URGENT,
                Lane::Bulk => LaneBounds::BULK,
            });
            let transport = self.transport.clone();
            let urls = known_urls.clone();
            let link = link.clone();
            let sending = Sender { peer, lane, urls, transport, messages, link }.run();
            match lane {
                Lane::Urgent => self.tasks.spawn(sending),
                Lane::Bulk => self.tasks.spawn_on(sending, &self.bulk_executor),
            };
            queue
        };
        Peer { urgent: lane(Lane::Urgent), bulk: lane(Lane::Bulk), urls, link, round_trips }
    }
}

fn first_of(urls: &[Url]) -> Vec<Url> {
    urls.iter().take(MAX_REPORTED_URLS).cloned().collect()
}
