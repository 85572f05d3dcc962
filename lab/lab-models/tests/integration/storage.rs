//! Scripted scenarios for CRAQ, leases, Frangipani, GFS, Aurora's quorums and Paxos Commit.

use tenure_lab_models::{Act, Id, Mistake, Protocol, Trace};
use tenure_lab_models::{chain, frangipani, gfs, leases, paxos_commit};

use crate::common::{leaders_at, plan, responses, told};

fn run(protocol: Protocol, servers: usize, mistakes: &[Mistake], steps: &[(u64, Act)]) -> Trace {
    protocol.play(&plan(servers, 1_600, mistakes, steps.to_vec()))
}

/// A read arrives at n3 while n3 has a write that the chain's tail, n4, does not have yet. The read
/// must return the previous value.
#[test]
fn craq_reads_return_only_values_committed_at_the_tail() {
    let steps = [
        (200, Act::Put(Id(1), 'a')),
        (300, Act::Put(Id(1), 'a')),
        (315, Act::Get(Id(2), 'a')),
        (318, Act::Get(Id(3), 'a')),
        (500, Act::Get(Id(1), 'a')),
    ];
    assert_eq!(
        responses(&run(Protocol::Craq, 4, &[], &steps)),
        ["done", "done", "a=1", "a=1", "a=2"]
    );
    let dirty = run(Protocol::Craq, 4, &[chain::DIRTY], &steps);
    assert!(
        dirty.asked[2].known_us < dirty.asked[3].asked_us,
        "the second read begins after the first"
    );
    assert!(dirty.verdict.is_some());
}

#[test]
fn a2_lease_is_reassigned_only_after_it_expires() {
    let steps = [(10, Act::EndTimer(Id(2))), (300, Act::Crash(Id(2)))];
    let run = run(Protocol::Leases, 3, &[], &steps);
    assert_eq!(
        (leaders_at(&run, 299), leaders_at(&run, 420), leaders_at(&run, 600)),
        (vec![2], vec![], vec![1])
    );
}

/// The lease holder n3 has a slow clock, and is partitioned from n1, which grants the lease. n3
/// must stop using the lease before n1 grants it to another server, which requires a margin for
/// clock drift.
#[test]
fn a3_lease_holder_stops_early_to_allow_for_clock_drift() {
    let steps = [(10, Act::EndTimer(Id(2))), (300, Act::Cut(vec![(Id(2), Id(0)), (Id(0), Id(2))]))];
    assert_eq!(run(Protocol::Leases, 3, &[], &steps).verdict, None);
    assert!(run(Protocol::Leases, 3, &[leases::NO_MARGIN], &steps).verdict.is_some());
}

#[test]
fn frangipani_recovers_acknowledged_writes_from_the_log_of_a_crashed_server() {
    let steps = [
        (100, Act::Put(Id(1), 'a')),
        (300, Act::Get(Id(2), 'a')),
        (450, Act::Put(Id(2), 'a')),
        (500, Act::Crash(Id(2))),
        (550, Act::Get(Id(1), 'a')),
    ];
    let right = run(Protocol::Frangipani, 3, &[], &steps);
    assert_eq!(responses(&right), ["done", "a=1", "done", "a=3"]);
    assert!(told(&right, "n1 plays back the log of n3") > 600_000, "not before its lease is over");
    let wrong = run(Protocol::Frangipani, 3, &[frangipani::NO_RECOVERY], &steps);
    assert_eq!(responses(&wrong)[3], "a=1");
}

#[test]
fn a_replica_that_missed_a_record_is_stale() {
    let steps = [
        (200, Act::Put(Id(2), 'a')),
        (300, Act::Crash(Id(3))),
        (350, Act::Put(Id(2), 'a')),
        (700, Act::Start(Id(3))),
        (1_200, Act::Get(Id(3), 'a')),
    ];
    assert_eq!(responses(&run(Protocol::Gfs, 4, &[], &steps)), ["done", "done", "a=2"]);
    assert_eq!(
        responses(&run(Protocol::Gfs, 4, &[gfs::READ_STALE], &steps)),
        ["done", "done", "a=1"]
    );
}

/// In GFS, a client whose response is lost appends its record again, after a second client's
/// record. A read must skip the duplicate, and return the second client's value.
#[test]
fn a_record_is_appended_at_least_once() {
    let steps = [
        (200, Act::Put(Id(2), 'a')),
        (230, Act::Cut(vec![(Id(1), Id(2))])),
        (252, Act::Heal(vec![(Id(1), Id(2))])),
        (270, Act::Put(Id(3), 'a')),
        (600, Act::Get(Id(3), 'a')),
    ];
    let right = run(Protocol::Gfs, 4, &[], &steps);
    let records = &right.seen.last().expect("something was seen").view.log;
    let texts: Vec<&str> = records.iter().map(|record| record.text.as_str()).collect();
    assert_eq!((texts, responses(&right)[2]), (vec!["a=1", "a=2", "a=1"], "a=2"));
    assert_eq!(responses(&run(Protocol::Gfs, 4, &[gfs::NO_FILTER], &steps))[2], "a=1");
}

/// As in Aurora, each of three zones has two of the six replicas. A write succeeds with one zone
/// down. With one more replica down, writes block, but the earlier write is not lost.
#[test]
fn q5_data_survives_the_loss_of_a_zone_and_one_more_replica() {
    let steps = [
        (300, Act::Power(Id(4))),
        (300, Act::Power(Id(5))),
        (400, Act::Put(Id(0), 'b')),
        (600, Act::Power(Id(3))),
        (700, Act::Put(Id(0), 'a')),
        (900, Act::Start(Id(3))),
        (1_000, Act::Get(Id(1), 'b')),
    ];
    assert_eq!(responses(&run(Protocol::Quorums, 6, &[], &steps)), ["done", "", "b=1"]);
}

#[test]
fn a_group_of_coordinators_does_not_block() {
    let steps =
        [(300, Act::Put(Id(0), 'b')), (318, Act::Crash(Id(0))), (800, Act::Get(Id(1), 'b'))];
    assert_eq!(
        responses(&run(Protocol::TwoPhase, 4, &[], &steps)),
        ["", "refused"],
        "it is locked"
    );
    assert_eq!(
        responses(&run(Protocol::PaxosCommit, 6, &[], &steps)),
        ["refused", "there is no b"]
    );
}

/// In Paxos Commit, the coordinator n1 crashes after announcing a commit to only two of the three
/// participants. The coordinator that takes over must make the third participant commit too.
#[test]
fn next_coordinator_adopts_the_recorded_decision() {
    let steps = [
        (300, Act::Put(Id(0), 'b')),
        (350, Act::Cut([1, 4, 5].map(|other| (Id(0), Id(other))).to_vec())),
        (360, Act::Crash(Id(0))),
        (800, Act::Get(Id(1), 'b')),
    ];
    assert_eq!(responses(&run(Protocol::PaxosCommit, 6, &[], &steps))[1], "b=1");
    assert!(run(Protocol::PaxosCommit, 6, &[paxos_commit::HEEDLESS], &steps).verdict.is_some());
}
