//! Members whose states differ: which one the cluster goes on with, and how the others get it.

use tenure_kv::KvReplica;
use tenure_replica::{Rejection, Settlement};
use tenure_store::{AlarmKind, RangeRequest};

use crate::tenure::WRONG;
use crate::world::World;
use crate::{leads, led_by_three};

/// Has the leader put some keys, and waits until those are in every database that it reaches.
fn fill(world: &mut World, puts: usize) {
    for _ in 0..puts {
        world.put(3);
        world.step();
    }
    world.run(30);
}

fn settlement(world: &mut World, number: u64) -> Settlement {
    world.tenure(number).expect("it runs").replica.settlement()
}

fn has_wrong_value(world: &mut World, number: u64) -> bool {
    let all = RangeRequest { key: vec![0].into(), range_end: vec![0].into(), ..RangeRequest::default() };
    let pairs =
        world.tenure(number).expect("it runs").replica.store().snapshot().range(&all).expect("a range").kvs;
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
fn three_versions_of_a_lease_become_one() {
    let mut world = led_by_three();
    world.grant(3, 1);
    fill(&mut world, 10);
    for number in 1..=3 {
        world.etcd(number).expect("it runs").oddity.extra_ttl_s = 1_000 * number as i64;
    }
    world.finish();
}

#[test]
fn a_wrong_value_is_repaired_whoever_has_it() {
    for odd in 1..=3 {
        let mut world = led_by_three();
        fill(&mut world, 10);
        world.etcd(odd).expect("it runs").oddity.has_wrong_value = true;
        world.finish();
    }
}

#[test]
fn two_members_with_different_keys_serve_nothing_until_the_third_is_there() {
    let mut world = led_by_three();
    fill(&mut world, 10);
    world.etcd(1).expect("it runs").oddity.has_wrong_value = true;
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

/// Member 3 has a wrong value and leads after the switch. Member 1 lacks 40 entries, and member 2 is still down.
fn wrong_leader_and_lagging_follower(kept_entries: u64) -> World {
    let mut world = led_by_three();
    fill(&mut world, 10);
    world.crash(1);
    fill(&mut world, 40);
    world.etcd(3).expect("it runs").oddity.has_wrong_value = true;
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
fn a_copy_is_not_a_witness() {
    let mut world = wrong_leader_and_lagging_follower(0);
    assert!(has_wrong_value(&mut world, 1) && settlement(&mut world, 1) == Settlement::Settled);
    world.replace(2);
    world.run(300);
    assert_eq!(settlement(&mut world, 2), Settlement::Disputed);
    // Later comparisons do not stop it either.
    fill(&mut world, 1_100);
    assert!(!has_wrong_value(&mut world, 2) && (1..=3).all(|number| is_corrupt(&mut world, number)));
}

#[test]
fn followers_get_past_an_unknown_entry_by_etcds_snapshot() {
    for replaced in [&[1][..], &[1, 2]] {
        let mut world = led_by_three();
        replaced.iter().for_each(|&number| world.replace(number));
        fill(&mut world, 10);
        world.put_opaque(3);
        world.run(10);
        for &number in replaced {
            assert!(matches!(
                settlement(&mut world, number),
                Settlement::Rejected(Rejection::UnknownEntry(_))
            ));
        }
        for &number in replaced {
            world.run_until("a snapshot", |world| settlement(world, number) == Settlement::Pending);
        }
        assert!(leads(&mut world, 3) && world.fenced.is_empty());
        crate::write(&mut world, 1);
        world.finish();
    }
}

#[test]
fn after_the_switch_they_get_past_it_by_the_last_etcds_database() {
    let mut world = led_by_three();
    world.replace(1);
    world.replace(2);
    fill(&mut world, 10);
    world.put_opaque(3);
    fill(&mut world, 10);
    world.crash(3);
    world.run_until("the switch", |world| world.switched_at.is_some());
    assert!(matches!(settlement(&mut world, 1), Settlement::Rejected(_)));
    world.finish();
}
