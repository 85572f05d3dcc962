//! Metrics of the traffic between this member and each peer.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use tenure_peer::Lane;
use tenure_raft::{Envelope, Message, NodeId, Round, Term, Time};
use tenure_replica::PeerMessage;

type Labels = Vec<(&'static str, String)>;

/// Formats a member id in hexadecimal, as etcd does.
fn hex(member: NodeId) -> String {
    format!("{:x}", member.as_u64())
}

/// Per-peer metrics. Series exist only for the peers that this member sends to, so unknown peers
/// cannot cause unbounded cardinality.
#[derive(Clone)]
pub struct PeerMetrics {
    member: NodeId,
    /// Bytes sent to each peer.
    pub sent_bytes: Family<Labels, Counter>,
    /// Bytes received from each peer.
    pub received_bytes: Family<Labels, Counter>,
    /// The number of messages that could not be sent to each peer.
    pub not_sent: Family<Labels, Counter>,
    /// Whether there is a direct connection to each peer.
    pub is_connected: Family<Labels, Gauge>,
    /// Whether messages to each peer go through a third member.
    pub is_relayed: Family<Labels, Gauge>,
    /// The round-trip time to each peer, in seconds. The leader measures it on the heartbeats that
    /// it sends to confirm linearizable reads.
    pub round_trips: Family<Labels, Histogram>,
}

impl std::fmt::Debug for PeerMetrics {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PeerMetrics").finish_non_exhaustive()
    }
}

/// The counters and the connection gauge of one peer.
#[derive(Clone)]
pub(crate) struct Link {
    pub(crate) sent_bytes: Counter,
    pub(crate) received_bytes: Counter,
    pub(crate) not_sent: Counter,
    pub(crate) is_connected: Gauge,
    pub(crate) relayed: Arc<RelayedLanes>,
}

/// The lanes to one peer that use a relay, and the gauge that shows whether any does.
pub(crate) struct RelayedLanes {
    lanes: [AtomicBool; 2],
    /// The lock orders the updates of the lanes' tasks, which run on different threads.
    gauge: Mutex<Gauge>,
}

impl RelayedLanes {
    pub(crate) fn get(&self, lane: Lane) -> bool {
        self.lanes[lane as usize].load(Ordering::SeqCst)
    }

    /// Records whether `lane` uses a relay. Returns whether that has changed the gauge.
    pub(crate) fn set(&self, lane: Lane, is_relayed: bool) -> bool {
        let gauge = self.gauge.lock().unwrap_or_else(PoisonError::into_inner);
        self.lanes[lane as usize].store(is_relayed, Ordering::SeqCst);
        let value = i64::from(self.get(Lane::Urgent) || self.get(Lane::Bulk));
        gauge.set(value) != value
    }
}

impl PeerMetrics {
    pub(super) fn new(member: NodeId) -> PeerMetrics {
        PeerMetrics {
            member,
            sent_bytes: Family::default(),
            received_bytes: Family::default(),
            not_sent: Family::default(),
            is_connected: Family::default(),
            is_relayed: Family::default(),
            // etcd's buckets.
            round_trips: Family::new_with_constructor(|| {
                Histogram::new(exponential_buckets(1e-4, 2.0, 16))
            }),
        }
    }

    /// Returns the three label sets with which etcd identifies a peer: `To`, `From`, and `Local`
    /// with `Remote`.
    fn labels(&self, peer: NodeId) -> [Labels; 3] {
        let both = vec![("Local", hex(self.member)), ("Remote", hex(peer))];
        [vec![("To", hex(peer))], vec![("From", hex(peer))], both]
    }

    /// Whether this member has a connection on which it can send to `peer`.
    pub fn has_connection(&self, peer: NodeId) -> bool {
        let [_, _, both] = self.labels(peer);
        self.is_connected.get(&both).is_some_and(|gauge| gauge.get() > 0) || self.uses_relay(peer)
    }

    /// Whether messages to `peer` go through a third member, because the direct link is down.
    pub fn uses_relay(&self, peer: NodeId) -> bool {
        let [to, _, _] = self.labels(peer);
        self.is_relayed.get(&to).is_some_and(|gauge| gauge.get() > 0)
    }

    pub(crate) fn add(&self, peer: NodeId) -> (Link, RoundTrips) {
        let [to, from, both] = self.labels(peer);
        let link = Link {
            sent_bytes: self.sent_bytes.get_or_create_owned(&to),
            received_bytes: self.received_bytes.get_or_create_owned(&from),
            not_sent: self.not_sent.get_or_create_owned(&to),
            is_connected: self.is_connected.get_or_create_owned(&both),
            relayed: Arc::new(RelayedLanes {
                lanes: Default::default(),
                gauge: Mutex::new(self.is_relayed.get_or_create_owned(&to)),
            }),
        };
        (
            link,
            RoundTrips {
                seconds: self.round_trips.get_or_create_owned(&to),
                newest: None,
                timed: None,
            },
        )
    }

    pub(crate) fn remove(&self, peer: NodeId) {
        let [to, from, both] = self.labels(peer);
        self.sent_bytes.remove(&to);
        self.received_bytes.remove(&from);
        self.not_sent.remove(&to);
        self.is_connected.remove(&both);
        self.is_relayed.remove(&to);
        self.round_trips.remove(&to);
    }
}

/// Measures the round-trip time of heartbeats to one peer, one heartbeat at a time. Several
/// heartbeats can carry the same round number, and a reply contains only that number, so only the
/// first heartbeat with each number can be timed.
pub(crate) struct RoundTrips {
    seconds: Histogram,
    newest: Option<(Term, Round)>,
    timed: Option<((Term, Round), Time)>,
}

impl RoundTrips {
    pub(crate) fn on_sent(&mut self, now: Time, message: &PeerMessage, is_connected: bool) {
        let &PeerMessage::Raft(Envelope {
            term, message: Message::Heartbeat { round, .. }, ..
        }) = message
        else {
            return;
        };
        let is_first = self.newest.replace((term, round)) != Some((term, round));
        if !is_connected {
            self.timed = None;
        } else if is_first {
            self.timed.get_or_insert(((term, round), now));
        }
    }

    pub(crate) fn on_received(&mut self, now: Time, message: &PeerMessage) {
        // A reply to a later round also ends the measurement: the timed heartbeat will not get a
        // reply any more.
        if let &PeerMessage::Raft(Envelope {
            term,
            message: Message::HeartbeatReply { round, .. },
            ..
        }) = message
            && let Some((timed, sent_at)) = self.timed.take_if(|(timed, _)| *timed <= (term, round))
            && timed == (term, round)
        {
            self.seconds.observe(now.since_us(sent_at) as f64 / 1e6);
        }
    }
}
