//! The network between members: two lanes for each pair, with delay, loss, duplication, reordering
//! and cuts.
//!
//! Each pair has a bulk lane for messages that may be large, and an urgent lane for all others
//! (behaviour P4), so a large message cannot delay a heartbeat. The lanes are the server's own
//! queues, with its limits; a link takes the next message when it has transmitted the previous one.
//! A cut drops the messages that are sent while it lasts; messages that were already in flight
//! still arrive, perhaps much later.
//!
//! Relays are modelled by their effect: some time after a cut, messages pass again, with the delay
//! of a second link. When the cut ends, direct messages may overtake them.
//!
//! A fault can give a link a bottleneck, in which all its messages queue, including relayed ones.

mod bottleneck;
mod cut;

use tenure_raft::{NodeId, Time};
use tenure_random::{CERTAIN_PPM, Random};
use tenure_replica::{LaneBounds, LaneQueue, PeerMessage};

use self::bottleneck::Bottleneck;
pub(crate) use self::cut::Cut;
use crate::plan::{Disturbance, NetworkPlan};

/// A machine that relays a message.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Relay {
    pub(crate) machine: usize,
    /// The earliest time at which its process can forward the message, in microseconds.
    pub(crate) ready_us: u64,
}

/// The outcome of transmitting a message.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Delivery {
    /// The message arrives at `at_us`, and again at `again_at_us` if it is duplicated.
    Arrives { at_us: u64, again_at_us: Option<u64> },
    /// The message is lost, and its sender is not notified.
    Lost,
}

/// The identifier of a lane, which is a send queue from one machine to another. Each direction has
/// two lanes: one for bulk messages such as appends, and one for urgent messages such as
/// heartbeats.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct LaneId {
    pub(crate) from: usize,
    pub(crate) to: usize,
    pub(crate) is_bulk: bool,
}

/// A message that has been taken from its send queue and transmitted, and whether and when it
/// arrives.
#[derive(Debug)]
pub(crate) struct Departure {
    pub(crate) from: NodeId,
    pub(crate) to: NodeId,
    pub(crate) message: PeerMessage,
    pub(crate) delivery: Delivery,
    /// The simulated time at which the next message in the same send queue can be transmitted.
    pub(crate) next_us: u64,
}

fn bounds(plan: &NetworkPlan, is_bulk: bool) -> LaneBounds {
    if is_bulk {
        LaneBounds { max_bytes: plan.lane_bytes, ..LaneBounds::BULK }
    } else {
        LaneBounds::URGENT
    }
}

/// One send queue from one machine to another, and the progress of its transmissions.
#[derive(Clone, Debug)]
struct Link {
    /// The member ids of the sender and the receiver of the queued messages. They change when a
    /// machine is wiped and reused for a new member.
    ends: Option<(NodeId, NodeId)>,
    lane: LaneQueue,
    /// Whether a message is being transmitted.
    is_busy: bool,
    /// The latest arrival time of any message sent on this link.
    last_arrival_us: u64,
}

impl Link {
    fn new(bounds: LaneBounds) -> Link {
        Link { ends: None, lane: LaneQueue::new(bounds), is_busy: false, last_arrival_us: 0 }
    }

    /// Removes and returns all queued messages.
    fn empty(&mut self) -> Vec<PeerMessage> {
        std::iter::from_fn(|| self.lane.pop()).collect()
    }
}

/// All links between the members.
#[derive(Clone, Debug)]
pub struct Network {
    plan: NetworkPlan,
    random: Random,
    members: usize,
    links: Vec<[Link; 2]>,
    /// For each ordered pair of machines, the number of active partitions that cut the link between
    /// them.
    cuts: Vec<u32>,
    /// For each ordered pair of machines whose link is cut, the time at which that began.
    cut_since_us: Vec<u64>,
    disturbances: Vec<Option<Disturbance>>,
    bottlenecks: Vec<Bottleneck>,
    /// The additional delay of the links of each machine, in microseconds.
    machine_delays_us: Vec<u64>,
    /// The latest arrival time of any message.
    last_arrival_us: u64,
}

impl Network {
    pub(crate) fn new(plan: NetworkPlan, members: usize, random: Random) -> Network {
        let count = members * members;
        let links = (0..count)
            .map(|_| [false, true].map(|is_bulk| Link::new(bounds(&plan, is_bulk))))
            .collect();
        Network {
            plan,
            random,
            members,
            links,
            cuts: vec![0; count],
            cut_since_us: vec![0; count],
            disturbances: vec![None; count],
            bottlenecks: vec![Bottleneck::default(); count],
            machine_delays_us: vec![0; members],
            last_arrival_us: 0,
        }
    }

    /// The network's properties, for changing them during a run.
    pub fn plan_mut(&mut self) -> &mut NetworkPlan {
        &mut self.plan
    }

    /// Replaces the network's random number generator.
    pub(crate) fn reseed(&mut self, random: Random) {
        self.random = random;
    }

    fn link(&self, from: usize, to: usize) -> usize {
        from * self.members + to
    }

    /// Whether messages that `from` sends now do not reach `to`.
    pub fn is_cut(&self, from: usize, to: usize) -> bool {
        self.cuts[self.link(from, to)] > 0
    }

    /// Returns the machine through which `from` now sends to `to`, if any. A link that is cut in
    /// one direction is avoided in both, and does not lead to a relay.
    pub(crate) fn relay(
        &self,
        now_us: u64,
        (from, to): (usize, usize),
        is_running: impl Fn(usize) -> bool,
    ) -> Option<usize> {
        let after_us = self.plan.relay_after_us?;
        let is_avoided =
            |link: usize| self.cuts[link] > 0 && now_us - self.cut_since_us[link] >= after_us;
        if !is_avoided(self.link(from, to)) && !is_avoided(self.link(to, from)) {
            return None;
        }
        let is_up = |one, other| !self.is_cut(one, other) && !self.is_cut(other, one);
        (0..self.members).find(|&relay| is_up(from, relay) && is_up(relay, to) && is_running(relay))
    }

    fn at(&mut self, way: LaneId) -> &mut Link {
        let link = self.link(way.from, way.to);
        &mut self.links[link][usize::from(way.is_bulk)]
    }

    /// Adds a message from the member `from` to the member `to` to the send queue `way`. Returns
    /// the message if the queue is full.
    #[must_use]
    pub(crate) fn push(
        &mut self,
        now_us: u64,
        way: LaneId,
        (from, to): (NodeId, NodeId),
        message: PeerMessage,
    ) -> Option<PeerMessage> {
        let bounds = bounds(&self.plan, way.is_bulk);
        let link = self.at(way);
        if link.ends != Some((from, to)) {
            link.ends = Some((from, to));
            link.lane = LaneQueue::new(bounds);
        }
        link.lane.push(Time(now_us), message)
    }

    /// Whether the send queue `way` is transmitting a message, so that the next one has to wait.
    pub(crate) fn is_busy(&mut self, way: LaneId) -> bool {
        self.at(way).is_busy
    }

    /// Transmits the next message, if one is queued, directly or through the machine `relay`.
    pub(crate) fn depart(
        &mut self,
        now_us: u64,
        way: LaneId,
        relay: Option<Relay>,
    ) -> Option<Departure> {
        let link = self.at(way);
        link.is_busy = false;
        let (from, to) = link.ends?;
        let message = link.lane.pop()?;
        link.is_busy = true;
        let wire_us = if way.is_bulk { self.wire_us(&message) } else { 0 };
        let passed_us =
            self.pass_bottlenecks(now_us, way, relay.map(|it| it.machine), message.size_bytes());
        let left_us = (now_us + wire_us).max(passed_us.unwrap_or(now_us));
        let next_us = if way.is_bulk { left_us } else { now_us };
        let is_relayed = relay.is_some();
        let is_cut = self.is_cut(way.from, way.to) && !is_relayed;
        let delivery = if is_cut || passed_us.is_none() || self.random.chance(self.plan.loss_ppm) {
            Delivery::Lost
        } else {
            let detour_us = if is_relayed { self.plan.round_trip_us() / 2 } else { 0 };
            let forwarded_us = left_us.max(relay.map_or(0, |it| it.ready_us));
            let at_us = self.arrival_us(way, forwarded_us) + detour_us;
            self.last_arrival_us = self.last_arrival_us.max(at_us);
            let doubled = self.random.chance(self.plan.duplication_ppm);
            let again_at_us = doubled.then(|| at_us + delay_us(&self.plan, &mut self.random));
            Delivery::Arrives { at_us, again_at_us }
        };
        Some(Departure { from, to, message, delivery: self.disturbed(way, delivery), next_us })
    }

    /// Returns the time at which a message has passed its bottlenecks, or `None` if it is lost.
    fn pass_bottlenecks(
        &mut self,
        now_us: u64,
        way: LaneId,
        relay: Option<usize>,
        bytes: usize,
    ) -> Option<u64> {
        let mut pass = |from, to| self.bottleneck(from, to).pass(now_us, bytes, way.is_bulk);
        match relay {
            // A relay forwards packets, and does not wait for the whole message.
            Some(relay) => Some(pass(way.from, relay)?.max(pass(relay, way.to)?)),
            None => pass(way.from, way.to),
        }
    }

    pub(crate) fn bottleneck(&mut self, from: usize, to: usize) -> &mut Bottleneck {
        let link = self.link(from, to);
        &mut self.bottlenecks[link]
    }

    /// Makes a link lose, delay, duplicate or reorder messages, or with `None` ends that fault.
    /// Returns whether the link's setting has changed.
    pub(crate) fn disturb(&mut self, from: usize, to: usize, how: Option<Disturbance>) -> bool {
        let link = self.link(from, to);
        std::mem::replace(&mut self.disturbances[link], how) != how
    }

    pub(crate) fn set_machine_delay(&mut self, machine: usize, delay_us: u64) {
        self.machine_delays_us[machine] = delay_us;
    }

    fn disturbed(&mut self, way: LaneId, delivery: Delivery) -> Delivery {
        let how = self.disturbances[self.link(way.from, way.to)];
        let (Some(how), Delivery::Arrives { at_us, again_at_us }) = (how, delivery) else {
            return delivery;
        };
        let usual_us = self.plan.min_delay_us + self.plan.mean_extra_delay_us;
        match how {
            Disturbance::Loses if self.random.chance(CERTAIN_PPM / 2) => Delivery::Lost,
            Disturbance::Loses => delivery,
            Disturbance::Delays => Delivery::Arrives { at_us: at_us + 4 * usual_us, again_at_us },
            Disturbance::Doubles => {
                Delivery::Arrives { at_us, again_at_us: Some(at_us + usual_us) }
            }
            Disturbance::Reorders => Delivery::Arrives {
                at_us: at_us + self.random.below(9 * usual_us + 1),
                again_at_us,
            },
        }
    }

    fn arrival_us(&mut self, way: LaneId, left_us: u64) -> u64 {
        let slow_us = self.machine_delays_us[way.from].max(self.machine_delays_us[way.to]);
        let at_us = left_us + slow_us + delay_us(&self.plan, &mut self.random);
        let in_order = self.plan.in_order;
        let link = self.at(way);
        link.last_arrival_us = link.last_arrival_us.max(at_us);
        if in_order { link.last_arrival_us } else { at_us }
    }

    /// Drops all queued messages of the machine `from`, whose process has exited.
    pub(crate) fn forget(&mut self, from: usize) {
        for to in 0..self.members {
            let link = self.link(from, to);
            for link in &mut self.links[link] {
                link.empty();
            }
        }
    }

    /// Removes and returns the messages queued from `from` to `to`, whose connection broke.
    pub(crate) fn give_back(&mut self, from: usize, to: usize) -> Vec<PeerMessage> {
        let link = self.link(from, to);
        self.links[link].iter_mut().flat_map(Link::empty).collect()
    }

    /// Returns the time by which all messages that have been sent so far have arrived, in
    /// microseconds, or `None` while some are still queued.
    pub fn drained_at_us(&self) -> Option<u64> {
        let are_sent = self.links.iter().flatten().all(|link| link.lane.is_empty());
        are_sent.then_some(self.last_arrival_us)
    }

    fn wire_us(&self, message: &PeerMessage) -> u64 {
        message.size_bytes() as u64 * 1_000_000 / self.plan.bandwidth_bytes_per_s
    }

    /// Draws the latency, in microseconds, of something small that bypasses the members' send
    /// queues, such as a client's request or the notice of a broken connection.
    pub fn delay_us(&mut self) -> u64 {
        delay_us(&self.plan, &mut self.random)
    }

    /// Draws whether a client's request or response is lost.
    pub fn loses(&mut self) -> bool {
        self.random.chance(self.plan.loss_ppm)
    }

    /// Draws whether a member notices that its connection to a peer broke.
    pub(crate) fn is_noticed(&mut self) -> bool {
        self.random.chance(self.plan.notice_ppm)
    }

    pub(crate) fn cut(&mut self, since_us: u64, cut: &Cut) {
        for &(from, to) in &cut.links {
            let link = self.link(from, to);
            if self.cuts[link] == 0 {
                self.cut_since_us[link] = since_us;
            }
            self.cuts[link] += 1;
        }
    }

    pub(crate) fn heal(&mut self, cut: &Cut) {
        for &(from, to) in &cut.links {
            let link = self.link(from, to);
            // The link may have been healed together with others already.
            self.cuts[link] = self.cuts[link].saturating_sub(1);
        }
    }

    /// Ends all cuts between these machines.
    pub(crate) fn heal_between(&mut self, members: &[usize]) {
        for &from in members {
            for &to in members {
                let link = self.link(from, to);
                self.cuts[link] = 0;
            }
        }
    }

    /// Stops injecting message loss, duplication and extra delays. Ordinary latency, partitions and
    /// queued messages stay.
    pub(crate) fn calm_down(&mut self) {
        self.disturbances.fill(None);
        self.plan.tail_ppm = 0;
        self.plan.loss_ppm = 0;
        self.plan.duplication_ppm = 0;
    }
}

fn delay_us(plan: &NetworkPlan, random: &mut Random) -> u64 {
    let tail_us =
        if random.chance(plan.tail_ppm) { random.exponential(plan.mean_tail_us) } else { 0 };
    plan.min_delay_us + random.exponential(plan.mean_extra_delay_us) + tail_us
}

#[cfg(test)]
mod tests {
    use tenure_raft::{Envelope, Index, Message, Round, Term};

    use tenure_raft::ClusterTime;

    use super::*;

    fn heartbeat() -> PeerMessage {
        let [from, to] = [1, 2].map(|number| NodeId::new(number).unwrap());
        let message =
            Message::Heartbeat { commit_index: Index(0), round: Round(0), time: ClusterTime(0) };
        PeerMessage::Raft(Envelope { from, to, term: Term(1), message })
    }

    fn network(change: impl Fn(&mut NetworkPlan)) -> Network {
        let mut plan = NetworkPlan::quiet();
        change(&mut plan);
        Network::new(plan, 3, Random::new(1))
    }

    fn send(network: &mut Network, now_us: u64, from: usize, to: usize) -> Delivery {
        let ends = [1, 2].map(|number| NodeId::new(number).unwrap());
        let way = LaneId { from, to, is_bulk: false };
        assert_eq!(network.push(now_us, way, ends.into(), heartbeat()), None);
        network.depart(now_us, way, None).expect("a message waits").delivery
    }

    #[test]
    fn link_cuts_are_cumulative_and_directional() {
        let mut network = network(|_| ());
        let muted = Cut::muted(3, &[0]);
        let split = Cut::split(3, &[0]);
        network.cut(0, &muted);
        network.cut(0, &split);
        network.heal(&split);
        assert!(network.is_cut(0, 1) && !network.is_cut(1, 0));
        assert_eq!(send(&mut network, 0, 0, 2), Delivery::Lost);
        network.heal(&muted);
        assert!(!network.is_cut(0, 1));
        let bridge = Cut::bridge(3, 1, &[0]);
        assert_eq!(bridge.links, [(0, 2), (2, 0)]);
    }

    #[test]
    fn a_relay_needs_time_a_process_and_two_whole_links() {
        let mut network = network(|plan| plan.relay_after_us = Some(5));
        network.cut(10, &Cut::from_links(vec![(0, 1)]));
        assert_eq!(network.relay(14, (0, 1), |_| true), None);
        assert_eq!(network.relay(15, (1, 0), |_| true), Some(2));
        assert_eq!(network.relay(15, (0, 1), |machine| machine != 2), None);
        network.cut(15, &Cut::from_links(vec![(2, 0)]));
        assert_eq!(network.relay(15, (0, 1), |_| true), None);
    }

    #[test]
    fn ordered_network_does_not_reorder_messages() {
        let mut network = network(|plan| {
            plan.tail_ppm = 500_000;
            plan.mean_tail_us = 10_000;
        });
        let mut last_us = 0;
        for now_us in 0..1_000 {
            let Delivery::Arrives { at_us, .. } = send(&mut network, now_us, 0, 1) else {
                panic!("nothing is lost");
            };
            assert!(at_us >= last_us);
            last_us = at_us;
        }
    }

    #[test]
    fn loss_and_duplication_occur_at_the_configured_rates() {
        let mut network = network(|plan| {
            plan.loss_ppm = 250_000;
            plan.duplication_ppm = 500_000;
        });
        let fates: Vec<Delivery> =
            (0..4_000).map(|now_us| send(&mut network, now_us, 0, 1)).collect();
        let lost = fates.iter().filter(|delivery| **delivery == Delivery::Lost).count();
        let doubled = fates
            .iter()
            .filter(|delivery| matches!(delivery, Delivery::Arrives { again_at_us: Some(_), .. }))
            .count();
        assert!(
            (900..1_100).contains(&lost) && (1_400..1_600).contains(&doubled),
            "{lost} and {doubled}"
        );
    }
}
