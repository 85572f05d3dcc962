//! Deterministic simulations of migrations, with real replicas and bridges and with models of etcd.
//!
//! Set `MIGRATION_SEEDS=FIRST..END` to run other seeds than the default ones.

mod etcd;
mod losses;
mod settlement;
mod tenure;
mod world;

use std::ops::Range;
use std::panic::catch_unwind;

use tenure_migrate::format::raftpb::{change, kind};
use tenure_raft::RoleKind;
use tenure_raft::takeover::follows_predecessor;

use self::etcd::Role;
use self::world::World;

/// Replaces the etcd members with Tenure members in a random order, during crashes, partitions,
/// leadership transfers and membership changes.
fn play(seed: u64) -> World {
    let voters = [1, 2, 3, 3, 3, 4, 5, 5][seed as usize % 8];
    let mut world = World::new(seed, voters, voters + 2);
    let [crash_ppm, partition_ppm, transfer_ppm, change_ppm] =
        std::array::from_fn(|_| world.random.pick(&[0, 5_000, 30_000]));
    let replace_ppm = world.random.pick(&[2_000, 10_000]);
    let mid_fence_ppm = world.random.pick(&[0, 300_000]);
    let loss_ppm = world.random.pick(&[0, 20_000, 200_000]);
    world.set_loss_ppm(loss_ppm);
    // The members have different flags, so their leases get different TTLs.
    world.kept_entries = world.random.pick(&[0, 20]);
    for number in 1..=voters {
        let extra_ttl_s = world.random.pick(&[1_000, 1_000, 2_000, 3_000]);
        world.etcd(number).expect("it runs").divergence.extra_ttl_s =
            extra_ttl_s * i64::from(!seed.is_multiple_of(3));
    }
    let mut spares = voters + 1..=voters + 2;
    for step in 0..1_500 {
        world.step();
        let [one, other] = std::array::from_fn(|_| world.random.between(1, voters + 2));
        let mut happens = |ppm| world.random.chance(ppm);
        let [puts, starts, crashes, partitions, transfers, changes, replaces, is_mid_fence] = [
            300_000,
            100_000,
            crash_ppm,
            partition_ppm,
            5 * transfer_ppm,
            5 * change_ppm,
            replace_ppm,
            mid_fence_ppm,
        ]
        .map(&mut happens);
        let is_fencing = !world.fenced.contains(&one)
            && world
                .tenure(one)
                .is_some_and(|it| it.is_syncing() && !follows_predecessor(it.replica.node()));
        if puts {
            world.put(one);
        }
        if step % 50 == 49 {
            world.grant(one, step);
        }
        if starts {
            world.start(one);
        }
        if crashes || is_mid_fence && is_fencing {
            world.crash(one);
        }
        if partitions {
            let side: Vec<u64> =
                (1..=voters + 2).filter(|_| other > 2 && world.random.chance(400_000)).collect();
            world.partition(&side);
        }
        if transfers && let Some(etcd) = world.etcd(one) {
            etcd.transfer(other);
        }
        if changes && let Some(current) = world.etcd(one).map(|etcd| etcd.voters()) {
            if other <= voters && current.contains(&other) && current.len() > 2 {
                world.change(one, change::REMOVE, other);
            } else if !spares.is_empty() && world.change(one, change::ADD, *spares.start()) {
                spares.next();
            }
        }
        if replaces {
            world.replace(one);
        }
    }
    world
}

fn seeds() -> Range<u64> {
    let seeds = std::env::var("MIGRATION_SEEDS").unwrap_or_else(|_| "0..24".to_owned());
    let (first, end) = seeds.split_once("..").expect("FIRST..END");
    first.parse().expect("a seed")..end.parse().expect("a seed")
}

#[test]
fn the_protocols_never_both_commit_and_no_write_is_lost_or_repeated() {
    let Range { start: first, end } = seeds();
    let mut switched = 0;
    for seed in first..end {
        let played = catch_unwind(|| {
            let mut world = play(seed);
            let has_switched = world.switched_at.is_some();
            world.finish();
            has_switched
        });
        switched += u64::from(
            played.unwrap_or_else(|_| panic!("MIGRATION_SEEDS={seed}..{} fails", seed + 1)),
        );
    }
    assert!(
        end - first < 20 || switched > (end - first) / 10,
        "only {switched} runs switch during the faults"
    );
}

/// Returns a simulated cluster with three etcd voters, of which member 3 is the leader, and two
/// spare machines.
fn led_by_three() -> World {
    let mut world = World::new(1, 3, 5);
    world.etcd(3).expect("it runs").campaign(kind::VOTE, false);
    world.run(20);
    assert!(leads(&mut world, 3));
    world
}

fn leads(world: &mut World, number: u64) -> bool {
    world.etcd(number).is_some_and(|etcd| etcd.role == Role::Leader)
        || world
            .tenure(number)
            .is_some_and(|tenure| tenure.replica.node().role() == RoleKind::Leader)
}

fn write(world: &mut World, number: u64) {
    let key = world.put(number);
    world.run_until("a write", |world| world.acknowledged.contains(&key));
}

#[test]
fn a_majority_follows_the_last_etcd_until_it_transfers_leadership() {
    let mut world = led_by_three();
    world.replace(1);
    world.replace(2);
    world.run(1_000);
    write(&mut world, 1);
    assert!(leads(&mut world, 3) && world.fenced.is_empty());
    world.etcd(3).expect("it runs").transfer(2);
    world.run(20);
    assert!(leads(&mut world, 2), "without an election timeout");
    world.finish();
}

#[test]
fn a_transfer_to_tenure_goes_to_another_etcd_or_is_cancelled() {
    let mut world = led_by_three();
    world.replace(1);
    world.run(30);
    world.etcd(3).expect("it runs").transfer(1);
    world.run(15);
    assert!(leads(&mut world, 2));
    world.crash(3);
    world.run(30);
    world.etcd(2).expect("it runs").transfer(1);
    world.run(10);
    write(&mut world, 1);
    assert!(leads(&mut world, 2) && world.fenced.is_empty());
    world.finish();
}

#[test]
fn a_majority_waits_for_an_etcd_that_is_about_to_be_elected() {
    let mut world = led_by_three();
    world.replace(1);
    world.replace(3);
    world.run_until("an etcd leads", |world| leads(world, 2));
    write(&mut world, 3);
    assert!(world.fenced.is_empty());
    world.finish();
}

#[test]
fn a_member_with_the_longest_log_passes_it_on_to_an_etcd() {
    let mut world = led_by_three();
    world.replace(1);
    world.run(30);
    world.partition(&[2]);
    write(&mut world, 1);
    world.crash(3);
    world.partition(&[]);
    world.run_until("an etcd leads", |world| leads(world, 2));
    world.finish();
}

#[test]
fn a_majority_switches_if_the_etcd_that_is_left_cannot_win() {
    let mut world = led_by_three();
    world.partition(&[2]);
    world.put(3);
    world.run(10);
    world.replace(1);
    world.replace(3);
    world.partition(&[]);
    world.run_until("the switch", |world| world.switched_at.is_some());
    world.finish();
}

/// Checks that Tenure members elect no leader of their own while a pending membership change lets
/// the remaining etcd members form a separate majority.
///
/// Two voters are added in turn. The two etcd members have only the first change, and do not know
/// that it is committed, so they act as two of three voters. The other three members are a majority
/// of the five voters after the second change.
#[test]
fn a_pending_change_needs_the_former_voters_too() {
    let mut world = led_by_three();
    assert!(world.change(3, change::ADD, 4));
    world.step();
    world.cut_only(&[(3, 1), (3, 2)]);
    world.run_until("the second change", |world| world.change(3, change::ADD, 5));
    world.partition(&[1, 2]);
    let leader = world.etcd(3).expect("it runs").clone();
    world.etcd(5).expect("it runs").log.clone_from(&leader.log);
    world.etcd(5).expect("it runs").term = leader.term;
    world.run(10);
    for number in 3..=5 {
        world.replace(number);
    }
    world.run(1_000);
    assert!(
        world
            .etcd(1)
            .is_some_and(|etcd| etcd.term > leader.term && etcd.commit == etcd.last_index())
    );
    assert_eq!(world.switched_at, None);
    world.finish();
}

#[test]
fn a_new_member_without_entries_votes_for_the_successor_of_its_etcd_leader() {
    let mut world = World::new(1, 1, 3);
    world.replace(2);
    world.run_until("a leader", |world| leads(world, 1));
    world.run(20);
    assert!(world.change(1, change::ADD, 2));
    world.run_until("contact", |world| {
        world.tenure(2).is_some_and(|it| it.replica.node().leader_id().is_some())
    });
    // Member 2 is not a voter in its own log, so it never times out, and still considers member 1
    // to be its etcd leader.
    world.finish();
}
