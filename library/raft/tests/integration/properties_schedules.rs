//! Tests with random fault schedules, each generated from one seed: crashes, partitions, slow and
//! lossy networks, slow disks, snapshots and leadership transfers. The cluster's checkers observe
//! every step. At the end the faults stop. All logs must then converge, the cluster must serve
//! requests again, and every response to a client must have been correct.

use std::collections::BTreeMap;

use tenure_raft::{Configuration, Learner, NodeId, Options, Voters};
use tenure_raft_driver::{Driver, Job};

use crate::cluster::{ClientResponse, Cluster, Image, Rng, World, linear, n};

/// Returns options with small limits and short timeouts, so that a few entries reach every limit.
fn tight_options() -> Options {
    Options {
        election_timeout_us: 150_000,
        election_spread_us: 150_000,
        heartbeat_interval_us: 30_000,
        disk_stall_timeout_us: 300_000,
        max_append_bytes: 120,
        max_inflight_messages: 3,
        max_inflight_bytes: 300,
        max_uncommitted_bytes: 2_000,
        max_apply_bytes: 150,
        max_recent_bytes: 200,
        max_out_of_order_bytes: 400,
        snapshot_chunk_bytes: 12,
        ..Options::default()
    }
}

fn world_of(dice: &mut Rng) -> World {
    let hostile = World::hostile();
    match dice.between(0, 3) {
        0 => World::default(),
        1 => World { disk_us: (100, 60_000), notice_us: (0, 30_000), ..World::default() },
        2 => World { loss_percent: 0, straggler_percent: 0, ..hostile },
        _ => hostile,
    }
}

/// Draws an initial configuration: mostly three or five voters, sometimes one or two, or one with a
/// learner, weighted votes or a joint configuration.
fn configuration_of(dice: &mut Rng) -> Configuration {
    let plain = |count: u64| Configuration::from_voters((1..=count).map(n));
    match dice.between(0, 11) {
        0 => plain(1),
        1 => plain(2),
        2..=5 => plain(3),
        6..=8 => plain(5),
        9 => Configuration { learners: [(n(4), Learner::Waits)].into(), ..plain(3) },
        10 => {
            let voters = Voters::weighted([(n(1), 2), (n(2), 1), (n(3), 1), (n(4), 1)]);
            Configuration { voters, ..Configuration::default() }
        }
        _ => Configuration { old_voters: Some(Voters::from_ids([n(2), n(3), n(4)])), ..plain(3) },
    }
}

/// One random run of a cluster. Clients read and write the keys `k0` to `k3`, and the history of
/// each key is checked at the end.
struct Schedule {
    cluster: Cluster,
    dice: Rng,
    writes: u64,
}

impl Schedule {
    fn new(seed: u64) -> Schedule {
        let mut dice = Rng::new(seed);
        let configuration = configuration_of(&mut dice);
        let images: BTreeMap<NodeId, Image> =
            configuration.members().map(|id| (id, Image::new(configuration.clone()))).collect();
        let world = world_of(&mut dice);
        let mut cluster = Cluster::with_disks(images, seed, tight_options(), world);
        cluster.connections_break = dice.percent(50);
        Schedule { cluster, dice, writes: 0 }
    }

    fn some_server(&mut self) -> NodeId {
        n(self.dice.between(1, self.cluster.servers.len() as u64))
    }

    fn one_action(&mut self) {
        let id = self.some_server();
        let is_up = self.cluster.server(id).node.is_some();
        match self.dice.between(0, 99) {
            0..=39 if is_up => self.write(id),
            40..=54 if is_up => self.read(id),
            55..=59 if is_up => {
                let in_flight = self.cluster.server(id).io.count(Job::DURABLE) as u64;
                let survivors = self.dice.between(0, in_flight) as usize;
                self.cluster.crash_with_survivors(id, survivors);
            }
            60..=69 if !is_up => self.cluster.restart(id),
            70..=73 => self.partition(),
            74..=76 => {
                let to = self.some_server();
                self.cluster.network.cut(id, to);
            }
            77..=82 => self.cluster.network.heal(),
            83..=87 if is_up => self.cluster.compact(id),
            88..=90 => self.transfer(),
            91 => self.cluster.world = world_of(&mut self.dice),
            _ => {}
        }
        let pause_us = self.dice.between(0, 40_000);
        self.cluster.run_until(self.cluster.now.after(pause_us));
    }

    fn write(&mut self, id: NodeId) {
        self.writes += 1;
        let key = self.dice.between(0, 3);
        let command = format!("put k{key} {}", self.writes);
        // A rejected proposal needs no record: the command is certainly not executed.
        let _ = self.cluster.try_propose(id, &command);
    }

    fn read(&mut self, id: NodeId) {
        let key = self.dice.between(0, 3);
        let _ = self.cluster.read(id, &format!("k{key}"));
    }

    fn partition(&mut self) {
        let ids: Vec<NodeId> = self.cluster.servers.keys().copied().collect();
        let (left, right): (Vec<NodeId>, Vec<NodeId>) =
            ids.into_iter().partition(|_| self.dice.percent(50));
        self.cluster.partition(&[&left, &right]);
    }

    fn transfer(&mut self) {
        let target = self.some_server();
        if let Some(leader) = self.cluster.leader() {
            // The transfer is rejected if the target is not a voter.
            let _ = self.cluster.input(leader, |node, now| node.transfer_leadership(now, target));
        }
    }

    /// Stops all faults, waits for the cluster to converge, and checks the final states and the
    /// clients' responses.
    fn settle(&mut self) {
        let cluster = &mut self.cluster;
        cluster.network.heal();
        cluster.world = World::default();
        for id in cluster.others(&[]) {
            if cluster.server(id).node.is_none() {
                cluster.restart(id);
            }
        }
        cluster.run_for_ms(4_000);
        let leader = cluster.await_leader();
        let put = cluster.propose(leader, "put end 1");
        assert_eq!(cluster.await_response(put), ClientResponse::Done("1".to_owned()));
        cluster.await_equal();
        let configuration = cluster.node(leader).configuration();
        let members = cluster.servers.iter().filter(|&(&id, _)| configuration.is_member(id));
        let machines: Vec<_> = members.map(|(_, server)| &server.machine).collect();
        assert!(
            machines.windows(2).all(|pair| pair[0] == pair[1]),
            "equal logs lead to equal states"
        );
        self.check_responses();
    }

    /// Checks that every write reported to its client as executed was applied, that none reported
    /// as not executed was, and that the history of each key is linearizable.
    fn check_responses(&self) {
        let is_applied = |command: &str| {
            let mut applied = self.cluster.checkers.applied.values();
            applied.any(|entry| entry.to_string().ends_with(&format!("={command}")))
        };
        for operation in
            self.cluster.operations.iter().filter(|operation| operation.command.starts_with("put"))
        {
            let command = &operation.command;
            match operation.completion.as_ref().map(|(_, response)| response) {
                Some(ClientResponse::Done(_)) => {
                    assert!(is_applied(command), "{command} was acknowledged and is lost");
                }
                Some(ClientResponse::NotDone) => {
                    assert!(!is_applied(command), "{command} was denied and is done");
                }
                Some(ClientResponse::Unknown) | None => {}
            }
        }
        assert_eq!(linear::check(&self.cluster.operations), Ok(()));
    }
}

/// Runs a cluster through 150 random actions drawn from `seed`, then stops all faults and checks
/// the results. Returns the final cluster.
fn run(seed: u64) -> Cluster {
    let mut schedule = Schedule::new(seed);
    for _ in 0..150 {
        schedule.one_action();
    }
    schedule.settle();
    schedule.cluster
}

fn seeds() -> std::ops::Range<u64> {
    let count = std::env::var("RAFT_SEEDS").ok().and_then(|count| count.parse().ok());
    let first = std::env::var("RAFT_SEED").ok().and_then(|seed| seed.parse().ok());
    match (first, count) {
        (Some(first), count) => first..first + count.unwrap_or(1),
        (None, count) => 0..count.unwrap_or(150),
    }
}

/// The cluster never produces a wrong result under delay, loss, duplication, reordering,
/// partitions, crashes and restarts. It is available again once a majority is running.
/// `RAFT_SEED=7` runs only seed 7, and `RAFT_SEEDS=5000` runs 5,000 seeds.
///
/// Covers behaviours F1 and F2.
#[test]
fn random_schedules_violate_no_invariant() {
    let mut seen: BTreeMap<&str, usize> = BTreeMap::new();
    for seed in seeds() {
        let outcome = std::panic::catch_unwind(|| run(seed).seen);
        let Ok(met) = outcome else {
            panic!("seed {seed} failed: repeat it with RAFT_SEED={seed}")
        };
        for (what, times) in met {
            *seen.entry(what).or_default() += times;
        }
    }
    for what in
        ["truncated", "snapshot installed", "stepped down", "append rejected", "transfer started"]
    {
        assert!(
            seen.get(what).is_some_and(|&times| times > 10),
            "the schedules never met: {what} ({seen:?})"
        );
    }
}

/// Two runs with the same seed send the same messages, at the same times and in the same order.
#[test]
fn same_seed_gives_the_same_run() {
    let mut messages = 0;
    for seed in 0..10 {
        let trace = || -> Vec<String> {
            let sent = run(seed).network.sent;
            sent.iter().map(|sent| format!("{} {}", sent.at.0, sent.envelope)).collect()
        };
        let first = trace();
        messages += first.len();
        assert!(first == trace(), "seed {seed} makes two runs");
    }
    assert!(messages > 5_000, "the runs had something to compare: {messages}");
}
