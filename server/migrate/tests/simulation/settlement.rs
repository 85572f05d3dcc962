//! Migrations of members whose states differ: which state the cluster chooses, and how the other
//! members obtain it.

use tenure_kv::KvReplica;
use tenure_raft::takeover::TERM_FENCE;
use tenure_replica::takeover::{self, Rejection, Settlement};
use tenure_store::{AlarmKind, RangeRequest};

use crate::tenure::WRONG;
use crate::world::World;
use crate::{leads, led_by_three, seeds};

/// Puts `puts` keys at the leader, and waits until every reachable member has applied them.
fn fill(world: &mut World, puts: usize) {
    for _ in 0..puts {
        world.put(3);
        world.step();
    }
    world.run(30);
}

fn settlement(world: &mut World, number: u64) -> Settlement {
    takeover::settlement(&world.tenure(number).expect("it runs").replica)
}

fn has_wrong_value(world: &mut World, number: u64) -> bool {
    let all =
        RangeRequest { key: vec![0].into(), range_end: vec![0].into(), ..RangeRequest::default() };
    let pairs = world
        .tenure(number)
        .expect("it runs")
        .replica
        .store()
        .snapshot()
        .range(&all)
        .expect("a range")
        .kvs;
    pairs.iter().any(|pair| pair.value.read().expect("it is small") == WRONG)
}

fn is_corrupt(world: &mut World, number: u64) -> bool {
    world
        .tenure(number)
        .expect("it runs")
        .replica
        .store()
        .alarms()
        .any(|alarm| alarm.kind == AlarmKind::Corrupt)
}

#[test]
fn diverged_lease_ttls_converge() {
    let mut world = led_by_three();
    world.grant(3, 1);
    fill(&mut world, 10);
    for number in 1..=3 {
        world.etcd(number).expect("it runs").divergence.extra_ttl_s = 1_000 * number as i64;
    }
    world.finish();
}

#[test]
fn a_wrong_value_is_repaired_on_any_member() {
    for odd in 1..=3 {
        let mut world = led_by_three();
        fill(&mut world, 10);
        world.etcd(odd).expect("it runs").divergence.has_wrong_value = true;
        world.finish();
    }
}

#[test]
fn two_members_with_different_keys_serve_nothing_until_the_third_is_there() {
    let mut world = led_by_three();
    fill(&mut world, 10);
    world.etcd(1).expect("it runs").divergence.has_wrong_value = true;
    world.crash(3);
    world.replace(1);
    world.replace(2);
    world.run_until("the switch", |world| world.switched_at.is_some());
    let keys = [world.put(1), world.put(2)];
    world.run(300);
    assert!(keys.iter().all(|key| !world.acknowledged.contains(key)));
    assert_eq!([1, 2].map(|number| settlement(&mut world, number)), [Settlement::Pending; 2]);
    world.finish();
}

/// Returns a simulated cluster that has switched to Tenure's protocol, and whose leader, member 3,
/// has a corrupt value in its store. Member 1 was migrated to Tenure while it lacked 40 entries,
/// and member 2 is still down.
fn wrong_leader_and_lagging_follower(kept_entries: u64) -> World {
    let mut world = led_by_three();
    fill(&mut world, 10);
    world.crash(1);
    fill(&mut world, 40);
    world.etcd(3).expect("it runs").divergence.has_wrong_value = true;
    world.kept_entries = kept_entries;
    world.crash(2);
    world.replace(3);
    world.replace(1);
    world.run_until("the switch", |world| leads(world, 3));
    world.run(300);
    world
}

#[test]
fn a_member_that_catches_up_by_the_log_is_a_witness() {
    let mut world = wrong_leader_and_lagging_follower(100);
    assert!(!has_wrong_value(&mut world, 1));
    world.finish();
}

#[test]
fn a_state_copied_by_snapshot_is_not_an_independent_witness() {
    let mut world = wrong_leader_and_lagging_follower(0);
    assert!(has_wrong_value(&mut world, 1) && settlement(&mut world, 1) == Settlement::Settled);
    world.replace(2);
    world.run(300);
    assert_eq!(settlement(&mut world, 2), Settlement::Disputed);
    // Later hash comparisons do not stop member 2 either.
    fill(&mut world, 1_100);
    assert!(
        !has_wrong_value(&mut world, 2) && (1..=3).all(|number| is_corrupt(&mut world, number))
    );
}

#[test]
fn a_late_member_is_compared_before_a_snapshot_overwrites_it() {
    for is_wrong in [true, false] {
        let mut world = wrong_leader_and_lagging_follower(0);
        for _ in 0..1_000 {
            for _ in 0..12 {
                world.put(3);
            }
            world.step();
        }
        assert!(world.tenure(3).expect("it runs").replica.node().log().start().term > TERM_FENCE);
        world.etcd_files(2).divergence.has_wrong_value = is_wrong;
        world.replace(2);
        world.run(300);
        let expected = if is_wrong { Settlement::Settled } else { Settlement::Disputed };
        assert_eq!(
            (settlement(&mut world, 2), has_wrong_value(&mut world, 2)),
            (expected, is_wrong)
        );
        assert_eq!(is_corrupt(&mut world, 3), !is_wrong);
    }
}

#[test]
fn followers_get_past_an_unknown_entry_by_etcds_snapshot() {
    for replaced in [&[1][..], &[1, 2]] {
        let mut world = led_by_three();
        for &number in replaced {
            world.replace(number);
        }
        fill(&mut world, 10);
        let key = world.put_opaque(3);
        world.acknowledged.insert(key);
        world.run_until("the followers reject the entry", |world| {
            replaced.iter().all(|&number| {
                matches!(
                    settlement(world, number),
                    Settlement::Rejected(Rejection::UnknownEntry(_))
                )
            })
        });
        for &number in replaced {
            world.run_until("a snapshot", |world| settlement(world, number) == Settlement::Pending);
        }
        assert!(leads(&mut world, 3) && world.fenced.is_empty());
        crate::write(&mut world, 1);
        world.finish();
    }
}

/// Checks that Tenure followers still obtain a snapshot if etcd's leader restarts and loses its
/// commit index. They need the snapshot to get past an entry that only etcd can execute, but must
/// first acknowledge that entry so that the leader can commit it again.
#[test]
fn a_leader_that_has_forgotten_the_commit_index_gets_acknowledgements_first() {
    let mut world = led_by_three();
    for _ in 0..1_000 {
        world.put(3);
    }
    world.run(100);
    world.replace(1);
    world.replace(2);
    world.run(30);
    let key = world.put_opaque(3);
    world.acknowledged.insert(key);
    let is_rejected =
        |world: &mut World, number| matches!(settlement(world, number), Settlement::Rejected(_));
    world.run_until("the entry is committed", |world| {
        is_rejected(world, 1) && is_rejected(world, 2)
    });
    world.crash(3);
    world.run(10);
    world.start(3);
    world.run_until("the snapshots", |world| !is_rejected(world, 1) && !is_rejected(world, 2));
    world.finish();
}

#[test]
fn followers_stuck_on_an_unknown_entry_wait_for_etcd_or_its_database() {
    for returns in [true, false] {
        let mut world = led_by_three();
        world.replace(1);
        world.replace(2);
        fill(&mut world, 10);
        let key = world.put_opaque(3);
        world.acknowledged.insert(key);
        // The partition comes before the followers learn that the entry is committed.
        world.run(2);
        world.partition(&[3]);
        world.run(600);
        assert!(world.fenced.is_empty());
        world.partition(&[]);
        if returns {
            world.run_until("an etcd leads", |world| leads(world, 3));
            world.run(1_500);
            crate::write(&mut world, 1);
        }
        world.finish();
    }
}

#[test]
fn followers_get_their_snapshots_whatever_restarts_meanwhile() {
    for seed in seeds().step_by(8) {
        let mut world = World::new(seed, 3, 3);
        let followers = 1..=world.random.between(1, 2);
        world.run_until("an etcd leads", |world| (1..=3).any(|number| leads(world, number)));
        followers.clone().for_each(|number| world.replace(number));
        let loss_ppm = world.random.pick(&[0, 50_000]);
        world.set_loss_ppm(loss_ppm);
        for _ in 0..1_000 {
            let number = world.random.between(1, 3);
            if world.random.chance(20_000) {
                world.put_opaque(number);
            }
            if world.random.chance(8_000) {
                world.crash(number);
                world.start(number);
            }
            world.step();
        }
        world.set_loss_ppm(0);
        world.run(100);
        // After a switch, an opaque entry may be in no member's database.
        if !world.fenced.is_empty() {
            continue;
        }
        world.run_until(&format!("with seed {seed}, all have applied the log"), |world| {
            let last = world.etcd(3).expect("it runs").last_index();
            followers.clone().all(|number| {
                let replica = &world.tenure(number).expect("it runs").replica;
                replica.node().log().last_applied().0 == last
                    && takeover::settlement(replica) == Settlement::Pending
            })
        });
        world.run(50);
        world.finish();
    }
}
