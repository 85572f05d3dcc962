//! A simulation of three servers whose links have a bandwidth and a delay.
//!
//! A link is modelled as a queue with a bandwidth and a delay: a message waits until all earlier
//! ones have been transmitted, and then arrives after the delay. Messages are lost only while the
//! link is cut. Heartbeats and replies bypass the queue.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use tenure_raft::{
    Configuration, Effect, Entry, EntryId, Envelope, Index, Message, Node, NodeId, Options,
    RoleKind, Time,
};
use tenure_raft_driver::{Driver, Image, Job, NodeIo, Scheduler, SnapshotData};

pub(super) const MIB: u64 = 1 << 20;
/// The latency of a write on an idle disk, in microseconds.
const DISK_US: u64 = 1_000;
/// The time to store a snapshot chunk without an fsync, in microseconds.
const STORE_US: u64 = 200;
/// The size of a message on the wire, without its entries or snapshot data.
const HEADER_BYTES: u64 = 64;

pub(super) fn n(number: u64) -> NodeId {
    NodeId::new(number).expect("ids count from one")
}

/// The position of a server in the rig's lists.
fn position(id: NodeId) -> usize {
    id.as_u64() as usize - 1
}

/// The link from the leader to one follower.
#[derive(Clone, Copy, Debug)]
pub(super) struct Link {
    pub(super) bytes_per_s: u64,
    delay_us: u64,
    pub(super) is_cut: bool,
    pub(super) free_at_us: u64,
    /// The total bytes of entries and snapshot data sent over the link.
    pub(super) sent_bytes: u64,
    pub(super) waiting_bytes: u64,
    pub(super) max_waiting_bytes: u64,
}

impl Link {
    pub(super) fn new(mib_per_s: u64, delay_us: u64) -> Link {
        Link {
            bytes_per_s: mib_per_s * MIB,
            delay_us,
            is_cut: false,
            free_at_us: 0,
            sent_bytes: 0,
            waiting_bytes: 0,
            max_waiting_bytes: 0,
        }
    }
}

#[derive(Debug)]
pub(super) enum Event {
    Arrives(Envelope),
    /// A message of `bytes` bytes has been transmitted, and leaves the queue of the link to `to`.
    Leaves {
        to: usize,
        bytes: u64,
    },
    JobDone(NodeId, Job),
    Timer(NodeId),
}

/// A simulation of three servers with their disks and links. The first server is the leader.
pub(super) struct Rig {
    pub(super) nodes: Vec<Node>,
    io: Vec<NodeIo>,
    /// The fsync period of each server's disk, or 0 if the disk is idle. A busy disk completes all
    /// queued operations only at multiples of its period.
    pub(super) sync_periods_us: [u64; 3],
    /// Whether the installation of a received snapshot fails.
    pub(super) is_disk_full: bool,
    /// The largest `max_bytes` of any `Effect::LoadEntries` so far.
    pub(super) largest_read_bytes: usize,
    /// The links from the leader, the first server, to each server.
    pub(super) links: Vec<Link>,
    pub(super) now_us: u64,
    pub(super) events: BTreeMap<(u64, u64), Event>,
    next_event: u64,
    timers: Vec<u64>,
    pub(super) value: Bytes,
    /// The size of the leader's snapshot, in bytes.
    pub(super) state_bytes: u64,
    /// The last entry of each snapshot from which the leader has read chunks.
    pub(super) snapshots: BTreeSet<EntryId>,
}

impl Scheduler for Rig {
    // The logs have tens of thousands of entries.
    const CHECKS_EVERY_STEP: bool = false;

    fn now(&self) -> Time {
        Time(self.now_us)
    }

    fn node_and_io(&mut self, id: NodeId) -> (&mut Node, &mut NodeIo) {
        (&mut self.nodes[position(id)], &mut self.io[position(id)])
    }

    fn send(&mut self, envelope: Envelope) {
        let to = position(envelope.to);
        let from = position(envelope.from);
        let link = &mut self.links[if from == 0 { to } else { from }];
        if link.is_cut {
            return;
        }
        let mut at_us = self.now_us + link.delay_us;
        let bytes = match &envelope.message {
            Message::AppendEntries { slice, .. } => Some(slice.size_bytes() as u64),
            Message::InstallSnapshot { chunk, .. } => Some(chunk.data.len() as u64),
            _ => None,
        };
        if from == 0
            && let Some(bytes) = bytes
        {
            let wire_us = (bytes + HEADER_BYTES) * 1_000_000 / link.bytes_per_s;
            link.free_at_us = link.free_at_us.max(self.now_us) + wire_us;
            link.sent_bytes += bytes;
            link.waiting_bytes += bytes;
            link.max_waiting_bytes = link.max_waiting_bytes.max(link.waiting_bytes);
            at_us = link.free_at_us + link.delay_us;
            let leaves_us = link.free_at_us;
            self.add(leaves_us, Event::Leaves { to, bytes });
        }
        self.add(at_us, Event::Arrives(envelope));
    }

    fn schedule(&mut self, id: NodeId, job: Job) {
        let at_us = match job {
            Job::Write => self.done_at_us(position(id), DISK_US),
            Job::LoadEntries => self.done_at_us(position(id), 0),
            Job::StoreChunk => self.now_us + STORE_US,
            Job::Install => self.now_us + DISK_US,
            _ => return self.complete(id, job),
        };
        self.add(at_us, Event::JobDone(id, job));
    }

    fn on_effect(&mut self, _: NodeId, effect: &Effect) {
        if let Effect::LoadEntries { max_bytes, .. } = *effect {
            self.largest_read_bytes = self.largest_read_bytes.max(max_bytes);
        } else if let Effect::LoadSnapshotChunk { last_included, .. } = *effect {
            self.snapshots.insert(last_included);
        }
    }

    fn on_drained(&mut self, id: NodeId) {
        let server = position(id);
        let deadline = self.nodes[server].next_deadline().0;
        if deadline != self.timers[server] && deadline != u64::MAX {
            self.timers[server] = deadline;
            self.add(deadline.max(self.now_us), Event::Timer(id));
        }
    }
}

impl Rig {
    pub(super) fn new(links: [Link; 3]) -> Rig {
        let disk = Image::new(Configuration::from_voters([n(1), n(2), n(3)]));
        let options = Options {
            // The minimum timeout is the server's: three quarters of etcd's 1 s.
            election_timeout_us: 750_000,
            election_spread_us: 500_000,
            ..Options::default()
        };
        let node = |number| Node::new(n(number), options.clone(), number, disk.restored(), Time(0));
        let mut rig = Rig {
            nodes: (1..=3).map(node).collect(),
            io: vec![NodeIo::new(disk); 3],
            sync_periods_us: [0; 3],
            is_disk_full: false,
            largest_read_bytes: 0,
            links: links.to_vec(),
            now_us: 0,
            events: BTreeMap::new(),
            next_event: 0,
            timers: vec![u64::MAX; 3],
            value: Bytes::from(vec![7; 64 << 10]),
            state_bytes: 0,
            snapshots: BTreeSet::new(),
        };
        // Make the first server the leader, by firing its election timer before the others'.
        let deadline = rig.nodes[0].next_deadline();
        rig.now_us = deadline.0;
        rig.nodes[0].on_time(deadline);
        for number in 1..=3 {
            rig.drain(n(number));
        }
        rig.run_until(10_000_000, |rig| rig.nodes[0].role() == RoleKind::Leader);
        rig.run_for(1_000_000);
        rig
    }

    fn add(&mut self, at_us: u64, event: Event) {
        self.events.insert((at_us, self.next_event), event);
        self.next_event += 1;
    }

    /// Returns the completion time of a disk operation that starts now: after `idle_us` on an idle
    /// disk, or at the next fsync of a busy one.
    fn done_at_us(&self, server: usize, idle_us: u64) -> u64 {
        (self.now_us + 1)
            .checked_next_multiple_of(self.sync_periods_us[server])
            .unwrap_or(self.now_us + idle_us)
    }

    pub(super) fn leader(&self) -> &Node {
        &self.nodes[0]
    }

    pub(super) fn has_all(&self, server: usize) -> bool {
        self.nodes[server].log().persisted_index() == self.leader().log().last_index()
    }

    /// The total size of the leader's entries after `index`.
    pub(super) fn log_bytes_after(&self, index: Index) -> usize {
        let entries = self.io[0].disk_after_writes().entries;
        entries.iter().filter(|entry| entry.id.index > index).map(Entry::size_bytes).sum()
    }

    /// Replaces the leader's applied entries with a snapshot of `state_bytes`.
    pub(super) fn compact(&mut self, state_bytes: u64) {
        let chunk = Bytes::from(vec![1; Options::default().snapshot_chunk_bytes]);
        let mut data = SnapshotData::default();
        while data.size_bytes() < state_bytes {
            let missing_bytes = (state_bytes - data.size_bytes()) as usize;
            data.push(chunk.slice(..chunk.len().min(missing_bytes)));
        }
        self.state_bytes = state_bytes;
        self.take_snapshot(n(1), data);
        self.compact_log(n(1), self.leader().log().last_applied());
        self.drain(n(1));
    }

    fn step(&mut self) {
        let ((at_us, _), event) = self.events.pop_first().expect("time goes on");
        self.now_us = at_us;
        match event {
            Event::Leaves { to, bytes } => self.links[to].waiting_bytes -= bytes,
            Event::Arrives(envelope) => {
                self.input(envelope.to, |node, now| node.step(now, envelope));
            }
            Event::JobDone(id, Job::Install) if self.is_disk_full => {
                self.damage_snapshot(id);
                self.drain(id);
            }
            Event::JobDone(id, job) => {
                self.complete(id, job);
                self.drain(id);
            }
            Event::Timer(id) => {
                if self.timers[position(id)] == at_us {
                    self.timers[position(id)] = u64::MAX;
                    self.input(id, Node::on_time);
                }
            }
        }
    }

    /// Drops the oldest append or snapshot chunk that is in flight to the second server.
    pub(super) fn lose_oldest(&mut self) {
        let oldest = self.events.iter().find(|(_, event)| {
            let Event::Arrives(Envelope { to, message, .. }) = event else { return false };
            *to == n(2)
                && matches!(
                    message,
                    Message::AppendEntries { .. } | Message::InstallSnapshot { .. }
                )
        });
        let key = *oldest.expect("a message is in flight").0;
        self.events.remove(&key);
    }

    /// Returns the key in `events` of a snapshot's first chunk, if one is in flight.
    pub(super) fn first_chunk(&self) -> Option<(u64, u64)> {
        self.events.iter().find_map(|(&key, event)| match event {
            Event::Arrives(Envelope {
                message: Message::InstallSnapshot { chunk, .. }, ..
            }) => (chunk.offset == 0 && !chunk.data.is_empty()).then_some(key),
            _ => None,
        })
    }

    pub(super) fn run_for(&mut self, time_us: u64) {
        let end_us = self.now_us + time_us;
        while self.events.first_key_value().is_some_and(|(&(at_us, _), _)| at_us <= end_us) {
            self.step();
        }
        self.now_us = end_us;
    }

    /// Runs until `is_done` holds, and returns the elapsed time in microseconds. Panics after
    /// `limit_us`.
    pub(super) fn run_until(&mut self, limit_us: u64, is_done: impl Fn(&Rig) -> bool) -> u64 {
        let from_us = self.now_us;
        while !is_done(self) {
            assert!(self.now_us - from_us <= limit_us, "it takes more than {limit_us} us");
            self.step();
        }
        self.now_us - from_us
    }

    pub(super) fn propose(&mut self, entries: u64) {
        for _ in 0..entries {
            let value = self.value.clone();
            self.nodes[0].propose(Time(self.now_us), value).expect("the leader takes it");
        }
        self.drain(n(1));
    }

    /// Proposes commands of `bytes` bytes in total, in batches, and runs until each batch is
    /// committed.
    pub(super) fn take(&mut self, bytes: u64) {
        let entries = bytes / self.value.len() as u64;
        for _ in 0..entries.div_ceil(64) {
            self.propose(64.min(entries));
            self.run_until(1_000_000, |rig| {
                rig.leader().log().commit_index() == rig.leader().log().last_index()
            });
        }
    }

    /// Proposes `bytes_per_s` of commands, for at least `min_us`, until `server` has caught up.
    /// Returns the elapsed time in microseconds.
    ///
    /// The server has caught up when it lacks at most the entries of one round trip plus 100 ms.
    pub(super) fn run_under_load(
        &mut self,
        bytes_per_s: u64,
        server: usize,
        min_us: u64,
        limit_us: u64,
    ) -> u64 {
        let from_us = self.now_us;
        let entry_bytes = self.value.len() as u64;
        let fresh_us = 2 * self.links[server].delay_us + 100_000;
        let fresh = bytes_per_s * fresh_us / 1_000_000 / entry_bytes + 1;
        let mut proposed_bytes = 0;
        loop {
            self.run_for(1_000);
            let took_us = self.now_us - from_us;
            let behind =
                self.leader().log().last_index().0 - self.nodes[server].log().persisted_index().0;
            if took_us >= min_us && behind <= if bytes_per_s == 0 { 0 } else { fresh } {
                return took_us;
            }
            assert!(took_us <= limit_us, "it takes more than {limit_us} us");
            let due_bytes = took_us * bytes_per_s / 1_000_000;
            let entries = (due_bytes - proposed_bytes) / entry_bytes;
            proposed_bytes += entries * entry_bytes;
            self.propose(entries);
        }
    }
}
