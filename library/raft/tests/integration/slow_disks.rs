//! Disks and links that are slow: the cluster is then slow too, but keeps a leader.

use tenure_raft::{Options, Time};

use crate::cluster::{Cluster, Image, World, n};

fn cluster(count: u64, seed: u64, disk_us: (u64, u64)) -> Cluster {
    let configuration = Cluster::new(count, 0).node(n(1)).configuration().clone();
    let images = (1..=count).map(|id| (n(id), Image::new(configuration.clone()))).collect();
    Cluster::with_disks(images, seed, Options::default(), World { disk_us, ..World::default() })
}

fn await_leader_within(cluster: &mut Cluster, limit_us: u64) {
    cluster.await_that(limit_us / 1_000, "a leader is elected", |cluster| {
        cluster.leader().is_some_and(|leader| cluster.is_followed(leader))
    });
}

#[test]
fn an_election_ends_at_any_speed_of_the_disks() {
    for count in [1, 3, 5] {
        for slowest_us in [1_100_000, 2_500_000, 10_000_000] {
            for seed in 0..6 {
                let fastest_us = if seed % 2 == 0 { slowest_us } else { 1_000 };
                let mut cluster = cluster(count, seed, (fastest_us, slowest_us));
                await_leader_within(&mut cluster, 30 * slowest_us);
            }
        }
    }
}

#[test]
fn a_leader_stays_if_all_disks_are_slow() {
    for count in [1, 3] {
        let mut cluster = cluster(count, 1, (1_000, 1_000));
        let leader = cluster.await_leader();
        let term = cluster.highest_term();
        cluster.world.disk_us = (2_500_000, 2_500_000);
        for _ in 0..20 {
            cluster.propose(leader, "put x 1");
            cluster.run_for_ms(700);
        }
        assert_eq!((cluster.leader(), cluster.highest_term()), (Some(leader), term));
    }
}

#[test]
fn the_cluster_clock_stops_while_nothing_is_committed() {
    let mut cluster = cluster(3, 1, (1_000, 1_000));
    let leader = cluster.await_leader();
    cluster.run_for_ms(1_000);
    let seconds = |cluster: &Cluster| cluster.node(leader).cluster_time().0 / 1_000_000;
    let before = seconds(&cluster);
    cluster.world.disk_us = (100_000_000, 100_000_000);
    cluster.propose(leader, "put x 1");
    let stall_end = cluster.now.after(100_000_000);
    cluster.run_until(Time(stall_end.0 - 1));
    assert!((20..=21).contains(&(seconds(&cluster) - before)));
    cluster.run_for_ms(10_000);
    assert!((29..=31).contains(&(seconds(&cluster) - before)));
}

#[test]
fn a_leader_lasts_if_a_round_trip_takes_longer_than_the_election_timeout() {
    let mut cluster = cluster(3, 1, (1_000, 1_000));
    cluster.world.delay_us = (550_000, 550_000);
    await_leader_within(&mut cluster, 60_000_000);
    cluster.run_for_ms(5_000);
    let term = cluster.highest_term();
    cluster.run_for_ms(20_000);
    assert_eq!((cluster.leaders().len(), cluster.highest_term()), (1, term));
}
