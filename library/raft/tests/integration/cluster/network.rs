//! The simulated network: seeded delay, loss, duplication and reordering, and links that can be cut
//! in one direction.

use std::collections::BTreeSet;

use tenure_raft::{Envelope, Message, NodeId, Time};
use tenure_random::Random;

/// The simulation's seeded random numbers, which are independent of the nodes' own.
#[derive(Clone, Debug)]
pub(crate) struct Rng(Random);

impl Rng {
    pub(crate) fn new(seed: u64) -> Rng {
        Rng(Random::stream(seed, "test cluster"))
    }

    pub(crate) fn next_u64(&mut self) -> u64 {
        self.0.next_u64()
    }

    /// Returns a random number from `low` to `high`, inclusive.
    pub(crate) fn between(&mut self, low: u64, high: u64) -> u64 {
        self.0.between(low, high)
    }

    pub(crate) fn percent(&mut self, chance: u64) -> bool {
        self.between(1, 100) <= chance
    }
}

/// The latencies and fault rates of the network and the disks. Durations are in microseconds,
/// probabilities in percent, and pairs are inclusive ranges.
#[derive(Clone, Debug)]
pub(crate) struct World {
    pub(crate) delay_us: (u64, u64),
    pub(crate) loss_percent: u64,
    pub(crate) duplicate_percent: u64,
    /// The percentage of messages that get an extra delay of up to `straggler_us`.
    pub(crate) straggler_percent: u64,
    pub(crate) straggler_us: u64,
    /// The range of the latency of a disk write.
    pub(crate) disk_us: (u64, u64),
    /// The range of the delay between the completion of a write (when its messages are sent) and
    /// its report to the node.
    pub(crate) notice_us: (u64, u64),
    pub(crate) apply_us: u64,
}

impl Default for World {
    /// Returns an environment without faults: a message and a write take 1 ms each, and nothing is
    /// lost or reordered.
    fn default() -> World {
        World {
            delay_us: (1_000, 1_000),
            loss_percent: 0,
            duplicate_percent: 0,
            straggler_percent: 0,
            straggler_us: 0,
            disk_us: (1_000, 1_000),
            notice_us: (0, 0),
            apply_us: 10,
        }
    }
}

impl World {
    /// Returns an environment in which messages are lost, duplicated, reordered and long delayed,
    /// and disks are slow.
    pub(crate) fn hostile() -> World {
        World {
            delay_us: (500, 20_000),
            loss_percent: 10,
            duplicate_percent: 10,
            straggler_percent: 3,
            straggler_us: 3_000_000,
            disk_us: (100, 30_000),
            notice_us: (0, 10_000),
            apply_us: 20_000,
        }
    }
}

/// A message that was sent, whether it arrived or not.
#[derive(Clone, Debug)]
pub(crate) struct Sent {
    pub(crate) at: Time,
    pub(crate) envelope: Envelope,
}

/// A predicate that selects messages.
type Filter = Box<dyn Fn(&Envelope) -> bool>;

/// The links between the servers, and a record of all messages sent over them.
#[derive(Default)]
pub(crate) struct Network {
    cut: BTreeSet<(NodeId, NodeId)>,
    /// The filter for messages that a test intercepts, to drop them or to deliver them later.
    catch: Option<Filter>,
    pub(crate) caught: Vec<Envelope>,
    pub(crate) sent: Vec<Sent>,
}

impl Network {
    pub(crate) fn cut(&mut self, from: NodeId, to: NodeId) {
        self.cut.insert((from, to));
    }

    pub(crate) fn heal(&mut self) {
        self.cut.clear();
    }

    pub(crate) fn is_cut(&self, from: NodeId, to: NodeId) -> bool {
        self.cut.contains(&(from, to))
    }

    /// Starts to intercept the messages that `which` selects: they are stored in `caught` instead
    /// of being delivered.
    pub(crate) fn catch(&mut self, which: impl Fn(&Envelope) -> bool + 'static) {
        self.catch = Some(Box::new(which));
    }

    pub(crate) fn stop_catching(&mut self) {
        self.catch = None;
    }

    /// Records a sent message, and returns its arrival times: none if it is lost or intercepted,
    /// two if it is duplicated.
    pub(crate) fn route(
        &mut self,
        now: Time,
        envelope: &Envelope,
        world: &World,
        dice: &mut Rng,
    ) -> Vec<Time> {
        self.sent.push(Sent { at: now, envelope: envelope.clone() });
        if self.catch.as_ref().is_some_and(|which| which(envelope)) {
            self.caught.push(envelope.clone());
            return Vec::new();
        }
        if self.is_cut(envelope.from, envelope.to) || dice.percent(world.loss_percent) {
            return Vec::new();
        }
        let copies = if dice.percent(world.duplicate_percent) { 2 } else { 1 };
        (0..copies).map(|_| now.after(Network::delay_us(world, dice))).collect()
    }

    fn delay_us(world: &World, dice: &mut Rng) -> u64 {
        let late_us = if dice.percent(world.straggler_percent) { world.straggler_us } else { 0 };
        dice.between(world.delay_us.0, world.delay_us.1) + dice.between(0, late_us)
    }

    /// Returns the number of messages sent so far, as a starting point for `requests_since` and
    /// `bytes_since`.
    pub(crate) fn mark(&self) -> usize {
        self.sent.len()
    }

    /// The number of requests sent since `Network::mark` returned `mark`. Replies are not counted.
    pub(crate) fn requests_since(&self, mark: usize) -> usize {
        self.sent[mark..].iter().filter(|sent| sent.envelope.message.is_request()).count()
    }

    /// The number of bytes sent since `Network::mark` returned `mark`, including a fixed overhead
    /// for each message and each entry.
    pub(crate) fn bytes_since(&self, mark: usize) -> usize {
        const MESSAGE_OVERHEAD_BYTES: usize = 64;
        let sizes = self.sent[mark..].iter().map(|sent| payload_bytes(&sent.envelope.message));
        sizes.map(|payload| MESSAGE_OVERHEAD_BYTES + payload).sum()
    }
}

fn payload_bytes(message: &Message) -> usize {
    match message {
        Message::AppendEntries { slice, .. } => slice.size_bytes(),
        Message::InstallSnapshot { chunk, .. } => chunk.data.len(),
        Message::PreVote { .. }
        | Message::PreVoteReply { .. }
        | Message::RequestVote { .. }
        | Message::RequestVoteReply { .. }
        | Message::AppendEntriesReply(_)
        | Message::Heartbeat { .. }
        | Message::HeartbeatReply { .. }
        | Message::CommitNotice { .. }
        | Message::InstallSnapshotReply { .. }
        | Message::NewerTerm
        | Message::TimeoutNow
        | Message::ReadIndex { .. }
        | Message::ReadIndexReply { .. }
        | Message::DurableNotice { .. }
        | Message::ProvisionalReadIndex { .. }
        | Message::TermCheck { .. }
        | Message::TermCheckReply { .. } => 0,
    }
}
