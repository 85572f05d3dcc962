//! etcd and Tenure members on a simulated network, and the invariants that are checked after every
//! tick.

use std::collections::{BTreeMap, BTreeSet};

use prost::Message as _;
use serde_json::json;
use tenure_api::pb::etcdserverpb as pb;
use tenure_disk::Crash;
use tenure_kv::{Kv, KvReplica, Proposal};
use tenure_migrate::bridge::{FollowError, Presence};
use tenure_migrate::format::members::{Member, Members};
use tenure_migrate::format::raftpb::{self, CONF_CHANGE_ENTRY, ConfChange, Entry};
use tenure_migrate::format::request::Request;
use tenure_migrate::translate::TxnChecks;
use tenure_raft::takeover::{TERM_FENCE, follows_predecessor};
use tenure_raft::{Configuration, EntryId, Index, Message, RoleKind, Time};
use tenure_replica::PeerMessage;
use tenure_replica::takeover::{self, Settlement};
use tenure_sim_cluster::{Cluster, Random};
use tenure_store::{Command, PutRequest, RangeRequest};

use crate::etcd::{Etcd, Role};
use crate::tenure::{
    self, Bridged, FrontEnd, OPAQUE, Packet, TICK_US, Tenure, WRONG, id, transport,
};

pub(crate) enum Machine {
    /// An etcd member, and whether it is running.
    Etcd(Box<Etcd>, bool),
    /// A Tenure member, whose disks and process are in the simulated cluster.
    Tenure,
}

pub(crate) struct World {
    pub(crate) random: Random,
    tick: u64,
    pub(crate) machines: BTreeMap<u64, Machine>,
    founders: Configuration,
    cluster: Cluster<Bridged>,
    /// The number of already applied entries that stay in a member's log when Tenure replaces etcd.
    pub(crate) kept_entries: u64,
    /// The checks of the release that the etcd members report.
    pub(crate) checks: TxnChecks,
    /// The members that have stopped following etcd because of keys of the v2 API.
    pub(crate) stopped: BTreeSet<u64>,
    next_key: u64,
    pub(crate) acknowledged: BTreeSet<u64>,
    /// The term of every entry that any member has considered committed, by index.
    committed: BTreeMap<u64, u64>,
    leaders: BTreeMap<u64, u64>,
    /// The index of the last etcd entry in the log of the first Tenure leader, once there has been
    /// such a leader.
    pub(crate) switched_at: Option<Index>,
    /// The members that have requested or granted a vote in one of Tenure's terms, which are those
    /// above `TERM_FENCE`.
    pub(crate) fenced: BTreeSet<u64>,
}

impl World {
    /// Creates a simulation with `machines` etcd servers, of which the first `voters` form the
    /// cluster.
    pub(crate) fn new(seed: u64, voters: u64, machines: u64) -> World {
        let etcd = |number| {
            (number, Machine::Etcd(Box::new(Etcd::new(number, (1..=voters).collect())), true))
        };
        let founders = Members {
            by_id: (1..=voters).map(|number| (id(number), Member::default())).collect(),
            removed: Vec::new(),
        };
        World {
            random: Random::stream(seed, "migration"),
            tick: 0,
            machines: (1..=machines).map(etcd).collect(),
            founders: founders.configuration(),
            cluster: Cluster::new(tenure::plan(seed, machines as usize), |_| Bridged::default()),
            kept_entries: 0,
            checks: TxnChecks::Partial,
            stopped: BTreeSet::new(),
            next_key: 0,
            acknowledged: BTreeSet::new(),
            committed: BTreeMap::new(),
            leaders: BTreeMap::new(),
            switched_at: None,
            fenced: BTreeSet::new(),
        }
    }

    pub(crate) fn now(&self) -> Time {
        Time(self.tick * TICK_US)
    }

    pub(crate) fn etcd(&mut self, number: u64) -> Option<&mut Etcd> {
        if let Some(Machine::Etcd(etcd, true)) = self.machines.get_mut(&number) {
            Some(etcd)
        } else {
            None
        }
    }

    /// Returns an etcd member, whether or not it is running.
    pub(crate) fn etcd_files(&mut self, number: u64) -> &mut Etcd {
        let Some(Machine::Etcd(etcd, _)) = self.machines.get_mut(&number) else {
            panic!("it is an etcd")
        };
        etcd
    }

    pub(crate) fn tenure(&mut self, number: u64) -> Option<&mut Tenure> {
        self.cluster.members[place(number)].process.as_deref_mut()
    }

    // ---- Faults and operators -------------------------------------------------------------------

    pub(crate) fn crash(&mut self, number: u64) {
        match self.machines.get_mut(&number).expect("a machine") {
            Machine::Etcd(_, runs) => *runs = false,
            Machine::Tenure => self.cluster.crash(place(number), Crash::Power),
        }
    }

    /// Starts a machine if it is down.
    pub(crate) fn start(&mut self, number: u64) {
        match self.machines.get_mut(&number).expect("a machine") {
            Machine::Etcd(etcd, runs @ false) => {
                etcd.restart();
                *runs = true;
            }
            Machine::Tenure if self.cluster.members[place(number)].process.is_none() => {
                self.cluster.try_start(place(number)).expect("it recovers");
                let tenure = self.cluster.process(place(number));
                assert!(
                    !self.fenced.contains(&number) || !follows_predecessor(tenure.replica.node()),
                    "the fence is durable"
                );
            }
            Machine::Etcd(..) | Machine::Tenure => {}
        }
    }

    /// Kills an etcd member, and starts Tenure on its files.
    pub(crate) fn replace(&mut self, number: u64) {
        if let Some(Machine::Etcd(etcd, _)) = self.machines.get(&number) {
            // A take-over refuses a database that lacks an entry which only etcd can execute.
            let opaque = etcd
                .log
                .iter()
                .rfind(|entry| {
                    entry.data.starts_with(OPAQUE) || tenure::transaction(entry).is_some()
                })
                .map_or(1, |entry| entry.index);
            let applied = self
                .random
                .between(etcd.applied.saturating_sub(5).max(1), etcd.applied)
                .max(opaque);
            self.cluster.members[place(number)].disks =
                tenure::take_over(etcd, applied, self.kept_entries, &self.founders);
            self.machines.insert(number, Machine::Tenure);
        }
        self.start(number);
    }

    /// Cuts all links between the members in `side` and the other members, and heals all other
    /// links.
    pub(crate) fn partition(&mut self, side: &[u64]) {
        let others = self.machines.keys().filter(|other| !side.contains(other));
        let links: Vec<_> = others
            .flat_map(|&other| side.iter().flat_map(move |&one| [(one, other), (other, one)]))
            .collect();
        self.cut_only(&links);
    }

    /// Cuts these links, each given as its sender and its receiver, and heals all other links.
    pub(crate) fn cut_only(&mut self, links: &[(u64, u64)]) {
        let all = 0..self.machines.len();
        self.cluster.heal_links(
            all.clone().flat_map(|from| all.clone().map(move |to| (from, to))).collect(),
        );
        self.cluster.cut_links(links.iter().map(|&(from, to)| (place(from), place(to))).collect());
    }

    fn is_cut(&self, from: u64, to: u64) -> bool {
        self.cluster.network.is_cut(place(from), place(to))
    }

    /// Sets the share of lost packets, in millionths. A quarter as many are delayed for long.
    pub(crate) fn set_loss_ppm(&mut self, loss_ppm: u32) {
        let network = self.cluster.network.plan_mut();
        network.loss_ppm = loss_ppm;
        network.tail_ppm = loss_ppm / 4;
    }

    /// Puts a new key at the member `number`, and returns the number of the key.
    pub(crate) fn put(&mut self, number: u64) -> u64 {
        self.next_key += 1;
        let now = self.now();
        let key_number = self.next_key;
        let key = key_number.to_string().into();
        if let Some(etcd) = self.etcd(number) {
            let request = Request {
                put: Some(pb::PutRequest { key, ..Default::default() }),
                ..Request::default()
            };
            etcd.propose(Entry { data: request.encode_to_vec().into(), ..Entry::default() });
        } else if let Some(tenure) = self.tenure(number) {
            let request = tenure.replica.propose::<Kv>(
                now,
                &Proposal(Command::put(PutRequest { key, ..PutRequest::default() })),
            );
            tenure.front_end.puts.insert(request, key_number);
        }
        key_number
    }

    /// Proposes a lease with a TTL of one second at an etcd member.
    pub(crate) fn grant(&mut self, number: u64, id: i64) {
        let request = Request {
            lease_grant: Some(pb::LeaseGrantRequest { id, ttl: 1 }),
            ..Request::default()
        };
        if let Some(etcd) = self.etcd(number) {
            etcd.propose(Entry { data: request.encode_to_vec().into(), ..Entry::default() });
        }
    }

    /// Puts a new key at an etcd member, with a request that Tenure cannot decode. Returns the
    /// number of the key.
    pub(crate) fn put_opaque(&mut self, number: u64) -> u64 {
        self.next_key += 1;
        let put =
            Some(pb::PutRequest { key: self.next_key.to_string().into(), ..Default::default() });
        let data = [OPAQUE, &Request { put, ..Request::default() }.encode_to_vec()].concat().into();
        if let Some(etcd) = self.etcd(number) {
            etcd.propose(Entry { data, ..Entry::default() });
        }
        self.next_key
    }

    /// Proposes a membership change at the etcd member `at`, and returns whether it was appended.
    pub(crate) fn change(&mut self, at: u64, kind: i32, node_id: u64) -> bool {
        let context =
            json!({"id": node_id, "peerURLs": [format!("http://{node_id}:1")]}).to_string().into();
        let data = ConfChange { id: 0, kind, node_id, context }.encode_to_vec().into();
        self.etcd(at).is_some_and(|etcd| {
            etcd.propose(Entry { kind: CONF_CHANGE_ENTRY, data, ..Entry::default() })
        })
    }

    // ---- Time -----------------------------------------------------------------------------------

    pub(crate) fn run(&mut self, ticks: u64) {
        (0..ticks).for_each(|_| self.step());
    }

    #[track_caller]
    pub(crate) fn run_until(&mut self, what: &str, mut holds: impl FnMut(&mut World) -> bool) {
        let end = self.tick + 3_000;
        while !holds(self) {
            assert!(self.tick < end, "{what}: not within 30 s");
            self.step();
        }
    }

    pub(crate) fn step(&mut self) {
        self.tick += 1;
        let now = self.now();
        let tick = self.tick;
        let numbers = self.machines.keys().copied().collect::<Vec<_>>();
        while self.cluster.step(now.0) {}
        for message in std::mem::take(&mut self.cluster.workload.arrived) {
            self.deliver(message);
        }
        for &number in &numbers {
            if (tick + number).is_multiple_of(10) {
                self.probe(number, &numbers);
            }
            let outbox = match self.machines.get_mut(&number).expect("a machine") {
                Machine::Etcd(etcd, true) => {
                    etcd.tick(&mut self.random);
                    etcd.outbox
                        .drain(..)
                        .map(|message| (message.to, Packet::Etcd(message)))
                        .collect()
                }
                Machine::Etcd(..) => Vec::new(),
                Machine::Tenure => self.tick_bridge(number),
            };
            for (to, packet) in outbox {
                self.send(number, to, packet);
            }
            self.check(number);
            if self
                .tenure(number)
                .is_some_and(|it| takeover::settlement(&it.replica) == Settlement::Replaced)
            {
                self.crash(number);
                self.start(number);
            }
        }
        self.check_exclusion();
    }

    /// Runs the timers of a Tenure member's `Bridge` (its translator for etcd's peer protocol), and
    /// returns the member's outgoing packets.
    fn tick_bridge(&mut self, number: u64) -> Vec<(u64, Packet)> {
        let now = self.now();
        let Some(Tenure { replica, front_end, .. }) = self.tenure(number) else {
            return Vec::new();
        };
        front_end.bridge.on_time(now, replica, &mut transport(&mut front_end.outbox));
        self.cluster.wake(place(number));
        let front_end = &mut self.cluster.process(place(number)).front_end;
        self.acknowledged.extend(front_end.acknowledged.drain(..));
        std::mem::take(&mut front_end.outbox)
    }

    /// Delivers a message of etcd's protocol to an etcd member or to a Tenure member.
    fn deliver(&mut self, message: raftpb::Message) {
        let now = self.now();
        let checks = self.checks;
        if message.snapshot.is_some() {
            self.deliver_snapshot(&message);
        } else if let Some(etcd) = self.etcd(message.to) {
            etcd.step(message);
        } else if let Some(Tenure { replica, front_end, .. }) = self.tenure(message.to) {
            let FrontEnd { bridge, outbox, .. } = front_end;
            let result = bridge.on_message(now, replica, &message, checks, &mut transport(outbox));
            if let Err(error) = result {
                assert_eq!(error, FollowError::V2Keys, "its entries are known");
                self.stopped.insert(message.to);
                self.crash(message.to);
            }
        }
    }

    /// Delivers a snapshot from etcd. If the receiver accepts it, the receiver restarts with the
    /// sender's database.
    fn deliver_snapshot(&mut self, message: &raftpb::Message) {
        let now = self.now();
        let Some(Machine::Etcd(sender, _)) = self.machines.get(&message.from) else { return };
        let sender = sender.clone();
        if let Some(Tenure { replica, front_end, .. }) = self.tenure(message.to)
            && front_end.bridge.on_snapshot(now, replica, message).expect("it has no v2 keys")
        {
            self.cluster.stop(place(message.to));
            let metadata =
                message.snapshot.as_ref().and_then(|it| it.metadata.as_ref()).expect("a snapshot");
            let disks = &self.cluster.members[place(message.to)].disks;
            tenure::install(disks, &sender, metadata.index, &self.founders);
            self.start(message.to);
        }
    }

    fn probe(&mut self, number: u64, peers: &[u64]) {
        for &peer in peers.iter().filter(|&&peer| peer != number) {
            let presence = match &self.machines[&peer] {
                _ if self.is_cut(number, peer) || self.is_cut(peer, number) => Presence::Down,
                Machine::Etcd(_, true) => Presence::Etcd,
                _ if self.cluster.members[place(peer)].process.is_some() => Presence::Tenure,
                Machine::Etcd(..) | Machine::Tenure => Presence::Down,
            };
            let now = self.now();
            if let Some(Tenure { replica, front_end, .. }) = self.tenure(number) {
                front_end.bridge.on_presence(now, replica, id(peer), presence);
            }
        }
    }

    /// Sends a packet, after asserting that etcd's messages have terms below `TERM_FENCE`, and
    /// Tenure's elections have terms above it. Packets may be lost or long delayed. They are never
    /// duplicated, because etcd would execute a duplicated proposal twice.
    fn send(&mut self, from: u64, to: u64, packet: Packet) {
        match &packet {
            Packet::Etcd(message) => {
                assert!(message.term < TERM_FENCE.0, "etcd never learns of a term above the fence");
                assert!(
                    !self.fenced.contains(&from),
                    "a member that has voted above the fence sends nothing to etcd"
                );
            }
            Packet::Tenure(PeerMessage::Raft(envelope)) => {
                if matches!(
                    envelope.message,
                    Message::RequestVote { .. } | Message::RequestVoteReply { granted: true }
                ) {
                    assert!(envelope.term > TERM_FENCE, "Tenure never campaigns in a term of etcd");
                    self.fenced.insert(from);
                }
            }
            Packet::Tenure(_) => {}
        }
        match packet {
            Packet::Tenure(message) => self.cluster.send(place(from), id(to), message),
            Packet::Etcd(_) if self.is_cut(from, to) || self.cluster.network.loses() => {}
            Packet::Etcd(message) => {
                let delay_us = self.cluster.network.delay_us();
                self.cluster.schedule(delay_us, message);
            }
        }
    }

    // ---- Rules ----------------------------------------------------------------------------------

    /// Checks a member for election safety, leader completeness and state machine safety (paper
    /// figure 3), across both protocols.
    fn check(&mut self, number: u64) {
        let (term, leads, commit, term_at): (_, _, _, Box<dyn Fn(u64) -> Option<u64>>) =
            match &self.machines[&number] {
                Machine::Etcd(etcd, true) => {
                    let term_at = |index: u64| {
                        Some(etcd.log.get(index as usize - 1).map_or(0, |entry| entry.term))
                    };
                    (etcd.term, etcd.role == Role::Leader, etcd.commit, Box::new(term_at))
                }
                Machine::Tenure => {
                    let Some(tenure) = &self.cluster.members[place(number)].process else { return };
                    let node = tenure.replica.node();
                    let log = tenure.replica.node().log();
                    let term_at = |index| {
                        if index > log.last_index().0 {
                            Some(0)
                        } else {
                            log.term_at(Index(index)).map(|it| it.0)
                        }
                    };
                    (
                        node.current_term().0,
                        node.role() == RoleKind::Leader,
                        log.commit_index().0,
                        Box::new(term_at),
                    )
                }
                Machine::Etcd(..) => return,
            };
        for index in commit.saturating_sub(20).max(1)..=commit {
            let Some(found) = term_at(index) else { continue };
            assert_eq!(
                *self.committed.entry(index).or_insert(found),
                found,
                "members agree on entry {index}"
            );
            // Only etcd's commits are limited: a later Tenure leader may have more of etcd's
            // entries than the first leader, and commit them.
            let is_late =
                term < TERM_FENCE.0 && self.switched_at.is_some_and(|last| index > last.0);
            assert!(!is_late, "etcd commits nothing that the first Tenure leader lacked");
        }
        if !leads {
            return;
        }
        let before = self.leaders.insert(term, number);
        assert!(before.is_none_or(|leader| leader == number), "term {term} has one leader");
        if before.is_none() {
            for (&index, &committed) in
                self.committed.iter().filter(|(_, committed)| **committed < term)
            {
                let is_stale = self.leaders.keys().any(|&other| other > term);
                assert!(
                    is_stale || term_at(index).is_none_or(|found| found == committed),
                    "a leader has the committed entry {index}"
                );
            }
            if term > TERM_FENCE.0 && self.switched_at.is_none() {
                let last = (1..1 << 20)
                    .take_while(|&index| {
                        term_at(index).is_none_or(|term| (1..TERM_FENCE.0).contains(&term))
                    })
                    .last();
                self.switched_at = last.map(Index);
            }
        }
    }

    /// Checks that, once Tenure has had a leader, no etcd leader has a quorum that would
    /// acknowledge an entry.
    fn check_exclusion(&self) {
        if self.switched_at.is_none() {
            return;
        }
        for machine in self.machines.values() {
            let Machine::Etcd(leader, true) = machine else { continue };
            let acknowledges = |number| match &self.machines[&number] {
                Machine::Etcd(etcd, _) => etcd.term <= leader.term,
                Machine::Tenure => {
                    let tenure = &self.cluster.members[place(number)].process;
                    !self.fenced.contains(&number)
                        && tenure
                            .as_ref()
                            .is_some_and(|it| it.replica.node().current_term().0 <= leader.term)
                }
            };
            assert!(
                leader.role != Role::Leader || !leader.is_quorum(acknowledges),
                "both protocols can commit"
            );
        }
    }

    /// Ends all faults and replaces all members with Tenure. Then checks that a write succeeds,
    /// that each acknowledged write was executed exactly once, and that all members have the same
    /// state, without an injected corrupt value.
    pub(crate) fn finish(&mut self) {
        self.cut_only(&[]);
        self.set_loss_ppm(0);
        let numbers: Vec<u64> = self.machines.keys().copied().collect();
        for &number in &numbers {
            self.replace(number);
        }
        let leads = |tenure: &mut Tenure| {
            let node = tenure.replica.node();
            let log = tenure.replica.node().log();
            let applied = EntryId::new(log.last_applied(), node.current_term());
            node.role() == RoleKind::Leader
                && log.last() == applied
                && node.configuration().is_voter(node.id())
                && !takeover::is_inheriting(&tenure.replica)
        };
        let mut leader = None;
        self.run(200);
        self.run_until("a Tenure leader", |world| {
            leader =
                numbers.iter().copied().find(|&number| world.tenure(number).is_some_and(leads));
            leader.is_some()
        });
        let leader = leader.expect("there is one");
        let key = self.put(leader);
        self.run_until("a write", |world| world.acknowledged.contains(&key));
        self.run(600);
        let replica = &self.tenure(leader).expect("it runs").replica;
        let store = replica.store().clone();
        let members = replica.node().configuration().clone();
        let all = RangeRequest {
            key: vec![0].into(),
            range_end: vec![0].into(),
            ..RangeRequest::default()
        };
        let pairs = store.snapshot().range(&all).expect("a range").kvs;
        assert!(pairs.iter().all(|pair| pair.version == 1), "no write is executed twice");
        assert!(
            pairs.iter().all(|pair| pair.value.read().expect("it is small") != WRONG),
            "no wrong value is kept"
        );
        assert_eq!(store.alarms().len(), 0, "there is no alarm");
        for key in &self.acknowledged {
            assert!(
                pairs.iter().any(|pair| pair.key == key.to_string()),
                "the write of {key} is not lost"
            );
        }
        for member in members.members() {
            assert_eq!(
                self.tenure(member.as_u64()).expect("it runs").replica.store().state_hash(),
                store.state_hash(),
                "{member}"
            );
        }
    }
}

/// The position of the member `number` among the simulated cluster's machines.
fn place(number: u64) -> usize {
    number as usize - 1
}
