//! Tests that the protocols satisfy the safety rules under random faults, and violate them when
//! their mistakes are enabled.

use tenure_lab_models::{Act, Id, Mistake, Plan, Protocol};
use tenure_lab_models::{arbiter, chain, fault_tolerant_vm, quorums, two_phase, zab};

use crate::common::{cut_between, heal_all, leaders_at, plan, responses, told};

const ALL: [(Protocol, usize); 15] = [
    (Protocol::Bully, 3),
    (Protocol::Zab, 5),
    (Protocol::Paxos, 5),
    (Protocol::Viewstamped, 5),
    (Protocol::Arbiter, 3),
    (Protocol::FaultTolerantVm, 3),
    (Protocol::Chain, 4),
    (Protocol::Craq, 4),
    (Protocol::Leases, 3),
    (Protocol::Frangipani, 4),
    (Protocol::Gfs, 4),
    (Protocol::TwoPhase, 4),
    (Protocol::PaxosCommit, 6),
    (Protocol::Quorums, 5),
    (Protocol::Quorums, 6),
];

/// Returns a plan, generated from `seed`, that crashes, pauses and partitions servers while clients
/// write and read.
fn troubled(servers: usize, seed: u64) -> Plan {
    let mut state = seed;
    let mut draw = |bound: usize| {
        state =
            state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (state >> 33) as usize % bound
    };
    let mut steps = Vec::new();
    for at_ms in (100..4_000).step_by(20) {
        let id = Id(draw(servers));
        let act = match draw(30) {
            0 => Act::Crash(id),
            1 => Act::Power(id),
            2 => Act::Start(id),
            3 => Act::Pause(id),
            4..7 => Act::Resume(id),
            7 => cut_between(servers, &[id.0]),
            8 => cut_between(servers, &[id.0, draw(servers)]),
            9 => Act::Cut(vec![(id, Id(draw(servers)))]),
            10..13 => heal_all(servers),
            13 => Act::EndTimer(id),
            14..20 => Act::Put(id, 'a'),
            _ => Act::Get(id, 'a'),
        };
        if let Act::Crash(_) | Act::Power(_) = act {
            // Some servers restart before the others have detected the crash.
            steps.push((at_ms + 1 + draw(500) as u64, Act::Start(id)));
        }
        steps.push((at_ms, act));
    }
    let loss = if seed.is_multiple_of(3) { 5 } else { 0 };
    Plan { seed, loss, ..plan(servers, 4_000, &[], steps) }
}

#[test]
fn without_mistakes_no_rule_is_broken() {
    let seeds = if std::env::var_os("ALL_SEEDS").is_some() { 100 } else { 20 };
    for (protocol, servers) in ALL {
        for seed in 0..seeds {
            let run = protocol.play(&troubled(servers, seed));
            assert_eq!(run.verdict, None, "{protocol:?}, seed {seed}");
        }
    }
}

/// Each deliberate protocol bug (`Mistake`) violates a safety rule in some run. A bug without any
/// effect would not be worth offering to the user.
#[test]
fn each_mistake_breaks_a_rule() {
    // One recorded seed for each mistake, in the order of `ALL`.
    const SEEDS: &[u64] = &[
        0, 1, 31, 1, 87, 0, 0, 124, 0, 2686, 18, 1, 1, 1, 1, 0, 0, 0, 60, 60, 9, 7, 0, 0, 7, 1, 0,
        10, 347, 0, 0, 16, 1, 16, 0, 2, 2, 0, 3, 0,
    ];
    let mut found = Vec::new();
    for (protocol, servers) in ALL {
        for mistake in protocol.mistakes() {
            let breaks = |&seed: &u64| {
                let plan = Plan { mistakes: vec![*mistake], ..troubled(servers, seed) };
                protocol.play(&plan).verdict.is_some()
            };
            let seed = SEEDS.get(found.len()).copied().into_iter().chain(0..3_000).find(breaks);
            found.push(seed.unwrap_or_else(|| panic!("{protocol:?}: {}", mistake.about)));
        }
    }
    assert_eq!(found, SEEDS, "the seeds have changed: record the new ones");
}

#[test]
fn the_same_plan_gives_the_same_run() {
    for (protocol, servers) in ALL {
        let [one, other] = [(), ()].map(|()| protocol.play(&troubled(servers, 4)));
        assert!(one.seen == other.seen && one.flights.len() == other.flights.len(), "{protocol:?}");
    }
}

/// Plays `steps` first without and then with `mistake`, and returns the rule that each run
/// violates, if any.
fn compare(
    protocol: Protocol,
    servers: usize,
    mistake: Mistake,
    steps: &[(u64, Act)],
) -> [Option<&'static str>; 2] {
    [vec![], vec![mistake]].map(|mistakes| {
        protocol
            .play(&plan(servers, 2_000, &mistakes, steps.to_vec()))
            .verdict
            .map(|verdict| verdict.rule)
    })
}

const LOST: &str = "nothing acknowledged is lost";

/// n5 is down while n4 leads and commits a write. Then n4 crashes, and n5 restarts with the highest
/// id but the oldest log. The write must survive, but is lost if elections compare only ids.
#[test]
fn b4_zab_elects_the_newest_log_and_not_the_highest_id() {
    let steps = [
        (20, Act::EndTimer(Id(4))),
        (200, Act::Crash(Id(4))),
        (210, Act::EndTimer(Id(3))),
        (400, Act::Put(Id(3), 'a')),
        (600, Act::Crash(Id(3))),
        (650, Act::Start(Id(4))),
        (1_500, Act::Get(Id(4), 'a')),
    ];
    assert_eq!(compare(Protocol::Zab, 5, zab::BY_NUMBER, &steps), [None, Some(LOST)]);
}

/// After the arbiter crashes, two healthy replicas with all the data serve no client.
#[test]
fn f3_an_arbiter_is_a_single_point_of_failure() {
    let steps =
        vec![(300, Act::Put(Id(1), 'a')), (400, Act::Crash(Id(0))), (900, Act::Put(Id(1), 'a'))];
    let run = Protocol::Arbiter.play(&plan(3, 1_500, &[], steps));
    assert_eq!(responses(&run), ["done", "refused"]);
    assert!(leaders_at(&run, 1_500).is_empty());
}

#[test]
fn f3_without_the_arbiter_a_partition_causes_split_brain() {
    let steps =
        [(300, cut_between(3, &[1])), (800, Act::Put(Id(1), 'a')), (800, Act::Put(Id(2), 'a'))];
    assert_eq!(
        compare(Protocol::Arbiter, 3, arbiter::NO_ARBITER, &steps),
        [None, Some("one leader at a time")]
    );
}

#[test]
fn output_rule_prevents_the_loss_of_acknowledged_writes() {
    let steps =
        [(300, Act::Put(Id(1), 'a')), (303, Act::Crash(Id(1))), (900, Act::Get(Id(2), 'a'))];
    let late = [
        (299, Act::Cut(vec![(Id(1), Id(2))])),
        steps[0].clone(),
        steps[1].clone(),
        steps[2].clone(),
    ];
    assert_eq!(
        compare(Protocol::FaultTolerantVm, 3, fault_tolerant_vm::NO_OUTPUT_RULE, &late),
        [None, Some(LOST)]
    );
}

#[test]
fn z7_a_chain_needs_a_manager() {
    let steps =
        [(300, cut_between(4, &[1])), (800, Act::Put(Id(1), 'a')), (900, Act::Get(Id(3), 'a'))];
    assert_eq!(
        compare(Protocol::Chain, 4, chain::NO_MANAGER, &steps),
        [None, Some("one leader at a time")]
    );
    let run = Protocol::Chain.play(&plan(
        4,
        1_500,
        &[],
        vec![
            (200, Act::Put(Id(1), 'a')),
            (300, Act::Crash(Id(2))),
            (800, Act::Put(Id(1), 'a')),
            (1_000, Act::Get(Id(1), 'a')),
        ],
    ));
    assert_eq!(responses(&run), ["done", "done", "a=2"]);
    assert!(told(&run, "the chain is n2 → n4") > 300_000);
}

#[test]
fn two_phase_commit_waits_for_its_coordinator() {
    let steps = vec![
        (100, Act::Put(Id(0), 'a')),
        (118, Act::Crash(Id(0))),
        (700, Act::Get(Id(1), 'a')),
        (800, Act::Start(Id(0))),
        (1_500, Act::Get(Id(1), 'a')),
    ];
    let run = Protocol::TwoPhase.play(&plan(4, 2_000, &[], steps));
    assert_eq!(responses(&run), ["refused", "refused", "there is no a"]);
    assert!(run.asked[0].known_us > 800_000, "nobody can decide until n1 is back");
    let steps = [(100, Act::Put(Id(0), 'a')), (118, Act::Cut(vec![(Id(0), Id(3))]))];
    assert_eq!(
        compare(Protocol::TwoPhase, 4, two_phase::IMPATIENT, &steps),
        [None, Some("all or nothing")]
    );
}

#[test]
fn q5_quorums_that_do_not_intersect_miss_writes() {
    let steps = [
        (90, cut_between(5, &[4])),
        (100, Act::Put(Id(0), 'a')),
        (200, heal_all(5)),
        (210, Act::Get(Id(4), 'a')),
    ];
    assert_eq!(compare(Protocol::Quorums, 5, quorums::READ_ONE, &steps), [None, Some(LOST)]);
}
