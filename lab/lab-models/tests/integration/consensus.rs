//! Scenarios for Paxos and Viewstamped Replication. The safety rules under random faults are tested
//! in `beside.rs`.

use tenure_lab_models::{Act, Id, Plan, Protocol, Trace, paxos, viewstamped};

use crate::common::{cut_between, heal_all, leaders_at, plan, responses, told};

fn duel(spread_ms: u64) -> Trace {
    let steps = vec![(400, Act::Put(Id(0), 'a')), (425, Act::Put(Id(1), 'a'))];
    let mut plan = plan(3, 2_000, &[], steps);
    (plan.times.sync_us, plan.times.spread_us) = (20_000, spread_ms * 1_000);
    Protocol::Paxos.play(&plan)
}

#[test]
fn two_proposers_duel_until_one_of_them_waits() {
    assert_eq!(responses(&duel(0)), ["", ""]);
    assert_eq!(responses(&duel(200)), ["refused", "done"]);
}

#[test]
fn paxos_proposer_adopts_a_value_that_may_have_been_chosen() {
    let steps = vec![
        (90, Act::Cut(vec![(Id(0), Id(1)), (Id(1), Id(0))])),
        (100, Act::Put(Id(0), 'a')),
        (134, Act::Crash(Id(0))),
        (200, Act::Put(Id(1), 'a')),
        (400, Act::Get(Id(2), 'a')),
    ];
    let run = |mistakes: &[_]| Protocol::Paxos.play(&plan(3, 700, mistakes, steps.clone()));
    assert_eq!(responses(&run(&[])), ["", "refused", "a=1"]);
    assert_eq!(responses(&run(&[paxos::OWN_VALUE])), ["", "done", "a=2"]);
}

#[test]
fn view_change_keeps_committed_writes() {
    let steps =
        vec![(200, Act::Put(Id(1), 'a')), (300, Act::Crash(Id(0))), (700, Act::Get(Id(1), 'a'))];
    let run = Protocol::Viewstamped.play(&plan(3, 1_000, &[], steps));
    assert_eq!(responses(&run), ["done", "a=1"]);
    assert_eq!((leaders_at(&run, 299), leaders_at(&run, 1_000)), (vec![0], vec![1]));
}

/// n3 misses a write, and n2 loses it in a crash, so only the partitioned n1 still has it. n2 must
/// not complete its recovery until the partition heals, or the write is lost.
#[test]
fn viewstamped_recovery_waits_for_a_server_that_has_the_state() {
    let steps = vec![
        (90, cut_between(3, &[2])),
        (100, Act::Put(Id(0), 'a')),
        (200, Act::Crash(Id(1))),
        (210, cut_between(3, &[0])),
        (210, Act::Heal(vec![(Id(1), Id(2)), (Id(2), Id(1))])),
        (220, Act::Start(Id(1))),
        (1_000, heal_all(3)),
        (1_500, Act::Get(Id(2), 'a')),
    ];
    let run = |mistakes: &[_]| Protocol::Viewstamped.play(&plan(3, 2_000, mistakes, steps.clone()));
    let right = run(&[]);
    assert_eq!(responses(&right), ["done", "a=1"]);
    assert!(told(&right, "n2 has recovered 1 requests") > 1_000_000);
    assert_eq!(responses(&run(&[viewstamped::NO_RECOVERY])), ["done", "there is no a"]);
}

/// All servers crash at once and lose their memory. The group then refuses requests rather than
/// continue without an acknowledged write.
#[test]
fn viewstamped_group_stops_serving_if_all_servers_lose_their_state() {
    let all = || (0..3).map(Id);
    let mut steps = vec![(100, Act::Put(Id(0), 'a'))];
    steps.extend(all().map(|id| (200, Act::Crash(id))));
    steps.extend(all().map(|id| (300, Act::Start(id))));
    steps.push((1_000, Act::Get(Id(0), 'a')));
    let plan: Plan = plan(3, 2_000, &[], steps);
    assert_eq!(responses(&Protocol::Viewstamped.play(&plan)), ["done", "refused"]);
}
