//! Tests of flow control: a follower behind a slow, high-latency or busy link catches up at the
//! speed of the link, without redundant retransmission.
//!
//! A link is modelled as a queue with a bandwidth and a delay: a message waits until all earlier
//! ones have been transmitted, and then arrives after the delay. Messages are lost only while the
//! link is cut. Heartbeats and replies bypass the queue.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use tenure_raft::{
    Configuration, Effect, Entry, EntryId, Envelope, Index, Message, Node, NodeId, Options,
    Restored, RoleKind, SnapshotChunk, Time, Write, invariants,
};

const MIB: u64 = 1 << 20;
/// The latency of a write on an idle disk, in microseconds.
const DISK_US: u64 = 1_000;
/// The time to store a snapshot chunk without an fsync, in microseconds.
const STORE_US: u64 = 200;
/// The size of a message on the wire, without its entries or snapshot data.
const HEADER_BYTES: u64 = 64;

fn n(number: u64) -> NodeId {
    NodeId::new(number).expect("ids count from one")
}

/// The link from the leader to one follower.
#[derive(Clone, Copy, Debug)]
struct Link {
    bytes_per_s: u64,
    delay_us: u64,
    is_cut: bool,
    free_at_us: u64,
    /// The total bytes of entries and snapshot data sent over the link.
    sent_bytes: u64,
    waiting_bytes: u64,
    max_waiting_bytes: u64,
}

impl Link {
    fn new(mib_per_s: u64, delay_us: u64) -> Link {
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
enum Event {
    Arrives(Envelope),
    /// A message of `bytes` bytes has been transmitted, and leaves the queue of the link to `to`.
    Leaves {
        to: usize,
        bytes: u64,
    },
    Written {
        server: usize,
        token: tenure_raft::WriteToken,
        then_send: Vec<Envelope>,
    },
    Loaded {
        server: usize,
        to: NodeId,
        entries: Vec<Entry>,
    },
    Stored {
        server: usize,
        last_included: EntryId,
    },
    Installed {
        server: usize,
        last_included: EntryId,
    },
    Timer(usize),
}

/// A simulation of three servers with their disks and links. The first server is the leader.
struct Rig {
    nodes: Vec<Node>,
    /// All entries on each server's disk.
    disks: Vec<Vec<Entry>>,
    /// The fsync period of each server's disk, or 0 if the disk is idle. A busy disk completes all
    /// queued operations only at multiples of its period.
    sync_periods_us: [u64; 3],
    /// The largest `max_bytes` of any `Effect::LoadEntries` so far.
    largest_read_bytes: usize,
    /// The links from the leader, the first server, to each server.
    links: Vec<Link>,
    now_us: u64,
    events: BTreeMap<(u64, u64), Event>,
    next_event: u64,
    timers: Vec<u64>,
    value: Bytes,
    chunk: Bytes,
    /// The size of a snapshot, in bytes.
    state_bytes: u64,
    /// The last entry of each snapshot from which the leader has read chunks.
    snapshots: BTreeSet<EntryId>,
}

impl Rig {
    fn new(links: [Link; 3]) -> Rig {
        let restored = Restored::bootstrap(Configuration::from_voters([n(1), n(2), n(3)]));
        let options = Options {
            // The minimum timeout is the server's: three quarters of etcd's 1 s.
            election_timeout_us: 750_000,
            election_spread_us: 500_000,
            ..Options::default()
        };
        let node =
            |number| Node::new(n(number), options.clone(), number, restored.clone(), Time(0));
        let mut rig = Rig {
            nodes: (1..=3).map(node).collect(),
            disks: vec![Vec::new(); 3],
            sync_periods_us: [0; 3],
            largest_read_bytes: 0,
            links: links.to_vec(),
            now_us: 0,
            events: BTreeMap::new(),
            next_event: 0,
            timers: vec![u64::MAX; 3],
            value: Bytes::from(vec![7; 64 << 10]),
            chunk: Bytes::from(vec![1; Options::default().snapshot_chunk_bytes]),
            state_bytes: 0,
            snapshots: BTreeSet::new(),
        };
        // Make the first server the leader, by firing its election timer before the others'.
        let deadline = rig.nodes[0].next_deadline();
        rig.now_us = deadline.0;
        rig.nodes[0].on_time(deadline);
        for server in 0..3 {
            rig.drain(server);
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

    fn leader(&self) -> &Node {
        &self.nodes[0]
    }

    fn has_all(&self, server: usize) -> bool {
        self.nodes[server].log().persisted_index() == self.leader().log().last_index()
    }

    fn send(&mut self, envelope: Envelope) {
        let to = envelope.to.as_u64() as usize - 1;
        let from = envelope.from.as_u64() as usize - 1;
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

    fn drain(&mut self, server: usize) {
        while let Some(effect) = self.nodes[server].poll_effect() {
            match effect {
                Effect::Send(envelope) => self.send(envelope),
                Effect::Persist(Write { entries, token, then_send, .. }) => {
                    if let Some(first) = entries.first() {
                        self.disks[server].truncate(first.id.index.0 as usize - 1);
                        self.disks[server].extend(entries);
                    }
                    self.add(
                        self.done_at_us(server, DISK_US),
                        Event::Written { server, token, then_send },
                    );
                }
                Effect::Apply(entries) => {
                    let last = entries.last().expect("entries are applied").id.index;
                    self.nodes[server].on_applied(Time(self.now_us), last);
                }
                Effect::LoadEntries { to, first, last, max_bytes } => {
                    self.largest_read_bytes = self.largest_read_bytes.max(max_bytes);
                    let entries = self.load(server, first, last, max_bytes);
                    self.add(self.done_at_us(server, 0), Event::Loaded { server, to, entries });
                }
                Effect::LoadSnapshotChunk { to, last_included, above, offset, max_bytes } => {
                    self.snapshots.insert(last_included);
                    let snapshot = self.nodes[server].log().snapshot().clone();
                    let len = (self.state_bytes - offset).min(max_bytes as u64);
                    let done = offset + len == self.state_bytes;
                    let data = self.chunk.slice(..len as usize);
                    let chunk = SnapshotChunk { above, offset, data, done };
                    self.nodes[server].on_snapshot_chunk_loaded(
                        Time(self.now_us),
                        to,
                        snapshot,
                        chunk,
                    );
                }
                Effect::StoreSnapshotChunk { snapshot, .. } => {
                    let last_included = snapshot.last_included;
                    self.add(self.now_us + STORE_US, Event::Stored { server, last_included });
                }
                Effect::InstallSnapshot(snapshot) => {
                    let last_included = snapshot.last_included;
                    self.disks[server] = self.disks[0][..last_included.index.0 as usize].to_vec();
                    self.add(self.now_us + DISK_US, Event::Installed { server, last_included });
                }
                Effect::Event(_) => {}
                other => panic!("nothing else happens here: {other:?}"),
            }
        }
        invariants::check(&self.nodes[server]);
        let deadline = self.nodes[server].next_deadline().0;
        if deadline != self.timers[server] && deadline != u64::MAX {
            self.timers[server] = deadline;
            self.add(deadline.max(self.now_us), Event::Timer(server));
        }
    }

    fn load(&self, server: usize, first: Index, last: Index, max_bytes: usize) -> Vec<Entry> {
        let mut bytes = 0;
        let stored = &self.disks[server][first.0 as usize - 1..last.0 as usize];
        let fits = |entry: &&Entry| {
            bytes += entry.size_bytes();
            bytes <= max_bytes.max(entry.size_bytes())
        };
        stored.iter().take_while(fits).cloned().collect()
    }

    fn step(&mut self) {
        let ((at_us, _), event) = self.events.pop_first().expect("time goes on");
        self.now_us = at_us;
        let now = Time(at_us);
        let server = match event {
            Event::Leaves { to, bytes } => {
                self.links[to].waiting_bytes -= bytes;
                return;
            }
            Event::Arrives(envelope) => {
                let server = envelope.to.as_u64() as usize - 1;
                self.nodes[server].step(now, envelope);
                server
            }
            Event::Written { server, token, then_send } => {
                for envelope in then_send {
                    self.send(envelope);
                }
                self.nodes[server].on_persisted(now, token);
                server
            }
            Event::Loaded { server, to, entries } => {
                self.nodes[server].on_entries_loaded(now, to, entries);
                server
            }
            Event::Stored { server, last_included } => {
                self.nodes[server].on_snapshot_chunk_stored(now, last_included);
                server
            }
            Event::Installed { server, last_included } => {
                self.nodes[server].on_snapshot_installed(now, last_included);
                server
            }
            Event::Timer(server) => {
                if self.timers[server] != at_us {
                    return;
                }
                self.timers[server] = u64::MAX;
                self.nodes[server].on_time(now);
                server
            }
        };
        self.drain(server);
    }

    /// Drops the oldest append or snapshot chunk that is in flight to the second server.
    fn lose_oldest(&mut self) {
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

    fn run_for(&mut self, time_us: u64) {
        let end_us = self.now_us + time_us;
        while self.events.first_key_value().is_some_and(|(&(at_us, _), _)| at_us <= end_us) {
            self.step();
        }
        self.now_us = end_us;
    }

    /// Runs until `is_done` holds, and returns the elapsed time in microseconds. Panics after
    /// `limit_us`.
    fn run_until(&mut self, limit_us: u64, is_done: impl Fn(&Rig) -> bool) -> u64 {
        let from_us = self.now_us;
        while !is_done(self) {
            assert!(self.now_us - from_us <= limit_us, "it takes more than {limit_us} us");
            self.step();
        }
        self.now_us - from_us
    }

    fn propose(&mut self, entries: u64) {
        for _ in 0..entries {
            let value = self.value.clone();
            self.nodes[0].propose(Time(self.now_us), value).expect("the leader takes it");
        }
        self.drain(0);
    }

    /// Proposes commands of `bytes` bytes in total, in batches, and runs until each batch is
    /// committed.
    fn take(&mut self, bytes: u64) {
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
    fn run_under_load(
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

/// The parameters of one test case, in which a partitioned follower reconnects and catches up.
#[derive(Clone, Copy, Debug)]
struct Row {
    mib_per_s: u64,
    behind_mib: u64,
    /// The rate of new proposals while the follower catches up, in percent of the link's bandwidth.
    load_percent: u64,
    round_trip_ms: u64,
}

fn check(row: Row) {
    let Row { mib_per_s, behind_mib, load_percent, round_trip_ms } = row;
    let fast = Link::new(10_000, 50);
    let mut rig = Rig::new([fast, Link::new(mib_per_s, round_trip_ms * 500), fast]);
    rig.links[1].is_cut = true;
    rig.nodes[0].on_unreachable(Time(rig.now_us), n(2));
    rig.drain(0);
    rig.take(behind_mib * MIB);
    rig.links[1].is_cut = false;
    let before_bytes = rig.links[1].sent_bytes;
    let missing = rig.nodes[1].log().last_index();
    // Catching up begins with the first heartbeat response; meanwhile the load continues.
    let begins_us = Options::default().heartbeat_interval_us + 5 * round_trip_ms * 500;
    let load_bytes_per_s = mib_per_s * MIB * load_percent / 100;
    let behind_bytes = behind_mib * MIB + load_bytes_per_s * begins_us / 1_000_000;
    let ideal_us = begins_us + behind_bytes * 1_000_000 / (mib_per_s * MIB - load_bytes_per_s);
    let took_us = rig.run_under_load(load_bytes_per_s, 1, begins_us, 10 * ideal_us + 10_000_000);
    let needed: usize = rig.disks[0][missing.0 as usize..].iter().map(Entry::size_bytes).sum();
    let link = rig.links[1];
    println!(
        "{row:?}: {took_us} us of {ideal_us}, at most {} KiB waited",
        link.max_waiting_bytes >> 10
    );
    assert!(took_us <= ideal_us * 12 / 10 + 10_000, "{row:?}: {took_us} us instead of {ideal_us}");
    let twice = (link.sent_bytes - before_bytes).saturating_sub(needed as u64);
    assert!(twice <= 64 << 10, "{row:?}: {twice} bytes were sent twice");
    // The queue may hold the initial window, or what the link carries in two round trips.
    let window_bytes =
        (mib_per_s * MIB * (2 * round_trip_ms).max(100) / 1_000 * 5 / 4).max(64 * MIB) + MIB;
    assert!(
        link.max_waiting_bytes <= window_bytes,
        "{row:?}: {} bytes waited",
        link.max_waiting_bytes
    );
}

#[test]
#[ignore = "slow"]
fn follower_catches_up_at_link_speed() {
    for mib_per_s in [1, 10, 100] {
        for behind_mib in [15, 100] {
            for load_percent in [0, 50, 80] {
                for round_trip_ms in [1, 50, 200] {
                    if behind_mib / mib_per_s <= 20 {
                        check(Row { mib_per_s, behind_mib, load_percent, round_trip_ms });
                    }
                }
            }
        }
    }
}

#[test]
fn follower_catches_up_1_gib_over_a_fast_high_latency_link() {
    for (mib_per_s, round_trip_ms) in [(100, 1), (1_000, 1), (1_000, 50), (1_000, 200)] {
        check(Row { mib_per_s, behind_mib: 1024, load_percent: 0, round_trip_ms });
    }
    check(Row { mib_per_s: 1_000, behind_mib: 1024, load_percent: 80, round_trip_ms: 20 });
}

/// A follower catches up even if the leader's disk is busy, so that each read of entries for the
/// follower waits behind a write that is much larger than an append.
#[test]
fn a_follower_catches_up_with_a_leader_whose_disk_is_busy() {
    for (period_ms, load_mib_per_s) in [(10, 200), (40, 100), (80, 50)] {
        let mut rig = Rig::new([Link::new(10_000, 50); 3]);
        rig.links[1].is_cut = true;
        rig.nodes[0].on_unreachable(Time(rig.now_us), n(2));
        rig.take(100 * MIB);
        rig.links[1].is_cut = false;
        rig.sync_periods_us = [period_ms * 1_000; 3];
        // The follower must close the gap at least half as fast as the log grows.
        rig.run_under_load(load_mib_per_s * MIB, 1, 0, 500_000 + 200_000_000 / load_mib_per_s);
        let needed: usize = rig.disks[0].iter().map(Entry::size_bytes).sum();
        assert!(rig.links[1].sent_bytes <= needed as u64 + (64 << 10), "nothing is sent twice");
    }
}

/// While commits must wait for a lagging follower, the leader reads only one append's worth of
/// entries from disk at a time. On a slow disk, a larger read could exceed the disk stall timeout
/// and make the leader step down, although no other server could replace it.
#[test]
fn leader_reads_one_append_at_a_time_if_commits_need_the_lagging_follower() {
    let mut rig = Rig::new([Link::new(10_000, 50); 3]);
    rig.links[1].is_cut = true;
    rig.nodes[0].on_unreachable(Time(rig.now_us), n(2));
    rig.take(100 * MIB);
    rig.links[2].is_cut = true;
    rig.propose(256);
    rig.run_for(10_000);
    rig.links[1].is_cut = false;
    rig.run_under_load(0, 1, 0, 1_000_000);
    assert_eq!(rig.largest_read_bytes, Options::default().max_append_bytes);
}

#[test]
fn entries_stay_in_memory_while_a_follower_lacks_them() {
    let mut rig = Rig::new([Link::new(10_000, 50); 3]);
    let recent_mib = |rig: &Rig, server: usize| rig.nodes[server].log().recent_bytes() as u64 / MIB;
    rig.links[1].is_cut = true;
    rig.nodes[0].on_unreachable(Time(rig.now_us), n(2));
    rig.take(24 * MIB);
    rig.run_for(10_000);
    assert_eq!([0, 2].map(|server| recent_mib(&rig, server)), [24, 0]);
    rig.links[1].is_cut = false;
    rig.run_under_load(0, 1, 0, 1_000_000);
    rig.propose(1);
    rig.run_for(10_000);
    assert_eq!([0, 1, 2].map(|server| recent_mib(&rig, server)), [0; 3]);
    assert_eq!(rig.largest_read_bytes, 0);
}

/// A follower that needs compacted entries receives a snapshot at the speed of its link, while new
/// proposals extend the log.
#[test]
#[ignore = "slow"]
fn snapshot_is_sent_at_link_speed() {
    for (mib_per_s, round_trip_ms) in
        [(1, 1), (10, 1), (10, 50), (100, 1), (100, 50), (1_000, 50), (500, 200)]
    {
        for load_percent in [0, 50] {
            check_snapshot(mib_per_s, round_trip_ms, load_percent);
        }
    }
}

/// Returns a rig whose second server has just been reconnected by `link`, and needs a snapshot that
/// takes five seconds to transmit.
fn needing_snapshot(link: Link) -> Rig {
    let fast = Link::new(10_000, 50);
    let mut rig = Rig::new([fast, link, fast]);
    rig.links[1].is_cut = true;
    rig.nodes[0].on_unreachable(Time(rig.now_us), n(2));
    rig.drain(0);
    rig.take(MIB);
    let now = Time(rig.now_us);
    let applied = rig.leader().log().last_applied();
    let snapshot = rig.nodes[0].log().applied_snapshot();
    rig.nodes[0].on_snapshot_taken(now, snapshot);
    rig.nodes[0].compact_log(applied);
    rig.drain(0);
    rig.state_bytes = 5 * link.bytes_per_s;
    rig.links[1].is_cut = false;
    rig
}

fn check_snapshot(mib_per_s: u64, round_trip_ms: u64, load_percent: u64) {
    let mut rig = needing_snapshot(Link::new(mib_per_s, round_trip_ms * 500));
    let applied = rig.leader().log().last_applied();
    let before_bytes = rig.links[1].sent_bytes;
    // The round trips of a heartbeat, an append probe and a snapshot probe, then the first chunk.
    let begins_us = Options::default().heartbeat_interval_us + 7 * round_trip_ms * 500;
    let load_bytes_per_s = mib_per_s * MIB * load_percent / 100;
    let behind_bytes = rig.state_bytes + load_bytes_per_s * begins_us / 1_000_000;
    let ideal_us = begins_us + behind_bytes * 1_000_000 / (mib_per_s * MIB - load_bytes_per_s);
    let took_us = rig.run_under_load(load_bytes_per_s, 1, begins_us, 10 * ideal_us + 10_000_000);
    let row = format!("{mib_per_s} MiB/s, {round_trip_ms} ms, a load of {load_percent} %");
    println!("{row}: {took_us} us of {ideal_us}, {:?}", rig.snapshots);
    assert!(took_us <= ideal_us * 12 / 10 + 10_000, "{row}: {took_us} us instead of {ideal_us}");
    assert_eq!(rig.snapshots.len(), 1, "{row}: one snapshot is enough");
    let needed: usize = rig.disks[0][applied.0 as usize..].iter().map(Entry::size_bytes).sum();
    let needed_bytes = rig.state_bytes + needed as u64;
    let twice = (rig.links[1].sent_bytes - before_bytes).saturating_sub(needed_bytes);
    assert!(twice <= 64 << 10, "{row}: {twice} bytes were sent twice");
    let window_bytes =
        (mib_per_s * MIB * (2 * round_trip_ms).max(100) / 1_000 * 5 / 4).max(64 * MIB) + MIB;
    let waited_bytes = rig.links[1].max_waiting_bytes;
    assert!(waited_bytes <= window_bytes, "{row}: {waited_bytes} bytes waited");
}

/// Appends that are delayed by a five-second pause of the follower are not retransmitted: the
/// follower acknowledges them when it resumes.
#[test]
fn paused_follower_catches_up_without_retransmission() {
    let fast = Link::new(10_000, 50);
    let mut rig = Rig::new([fast, Link::new(10, 500), fast]);
    let load_bytes_per_s = 4 * MIB;
    rig.links[1].free_at_us = rig.now_us + 5_000_000;
    let before_bytes = rig.links[1].sent_bytes;
    let took_us = rig.run_under_load(load_bytes_per_s, 1, 5_000_000, 60_000_000);
    // 20 MiB have accumulated, and the load leaves 6 MiB/s of the link to send them.
    assert!((5_000_000..10_000_000).contains(&took_us), "{took_us}");
    let needed: usize = rig.disks[0].iter().map(Entry::size_bytes).sum();
    assert!(rig.links[1].sent_bytes - before_bytes <= needed as u64, "nothing is sent twice");
}

/// With both followers behind slow links, a burst of proposals commits at the speed of the links,
/// and the next proposal commits promptly.
#[test]
fn burst_over_two_slow_links_commits_at_link_speed() {
    let slow = Link::new(10, 500);
    let mut rig = Rig::new([Link::new(10_000, 50), slow, slow]);
    rig.propose(512);
    let last = rig.leader().log().last_index();
    let took_us = rig.run_until(10_000_000, |rig| rig.leader().log().commit_index() >= last);
    assert!(took_us <= 3_900_000, "32 MiB take 3.2 s, not {took_us} us");
    rig.propose(1);
    let last = rig.leader().log().last_index();
    rig.run_until(1_000_000, |rig| rig.leader().log().commit_index() >= last);
}

/// After appends are lost in transit, the leader retransmits no more than the lost data.
#[test]
fn lost_appends_are_retransmitted_only_once() {
    let fast = Link::new(10_000, 50);
    let mut rig = Rig::new([fast, Link::new(100, 5_000), fast]);
    rig.propose(64);
    // All messages in flight are lost; later appends arrive.
    let lost: Vec<_> = rig
        .events
        .iter()
        .filter(|(_, event)| {
            matches!(
                event,
                Event::Arrives(Envelope { to, message: Message::AppendEntries { .. }, .. })
                    if *to == n(2)
            )
        })
        .map(|(&at, _)| at)
        .collect();
    let lost_bytes = rig.links[1].waiting_bytes;
    for at in lost {
        rig.events.remove(&at);
    }
    let before_bytes = rig.links[1].sent_bytes;
    rig.run_until(3_000_000, |rig| rig.has_all(1));
    let again = rig.links[1].sent_bytes - before_bytes;
    assert!(again <= lost_bytes, "{again} bytes for {lost_bytes} that were lost");
}

/// Each append behind a lost one reports the loss again, for as long as the link's queue lasts.
#[test]
fn a_gap_before_a_long_queue_is_filled_once() {
    let fast = Link::new(10_000, 50);
    let mut rig = Rig::new([fast, Link::new(1, 500), fast]);
    let before_bytes = rig.links[1].sent_bytes;
    for _ in 0..15 {
        rig.propose(1);
    }
    rig.lose_oldest();
    rig.run_until(30_000_000, |rig| rig.has_all(1));
    rig.run_for(10_000_000);
    assert_eq!((rig.links[1].sent_bytes - before_bytes) / rig.value.len() as u64, 16);
}

/// Probes accumulate in a stalled queue, and all of them then report the same loss.
#[test]
fn queued_probes_cause_one_retransmission() {
    let fast = Link::new(10_000, 50);
    let mut rig = Rig::new([fast, Link::new(1, 500), fast]);
    let before_bytes = rig.links[1].sent_bytes;
    rig.links[1].free_at_us = rig.now_us + 5_000_000;
    rig.propose(1);
    rig.lose_oldest();
    rig.run_for(10_000_000);
    assert!(rig.has_all(1));
    assert_eq!((rig.links[1].sent_bytes - before_bytes) / rig.value.len() as u64, 2);
}

#[test]
fn a_lost_retransmission_is_repeated() {
    let fast = Link::new(10_000, 50);
    let mut rig = Rig::new([fast, Link::new(1, 500), fast]);
    rig.propose(1);
    for _ in 0..3 {
        rig.lose_oldest();
        let before_bytes = rig.links[1].sent_bytes;
        rig.run_until(1_000_000, |rig| rig.links[1].sent_bytes > before_bytes);
    }
    rig.run_until(100_000, |rig| rig.has_all(1));
}

/// The follower discards the chunks behind a lost one, and each of them reports the loss.
#[test]
fn a_snapshot_goes_back_once_for_a_lost_chunk() {
    let mut rig = needing_snapshot(Link::new(4, 500));
    let before_bytes = rig.links[1].sent_bytes;
    rig.run_until(1_000_000, |rig| rig.links[1].waiting_bytes > 0);
    let discarded_bytes = rig.links[1].waiting_bytes;
    rig.lose_oldest();
    rig.run_until(60_000_000, |rig| rig.has_all(1));
    assert_eq!(rig.links[1].sent_bytes - before_bytes, rig.state_bytes + discarded_bytes);
}
