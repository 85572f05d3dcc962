//! Tests of the batching of renewals, and of their extension.

use super::*;

fn renew(ids: &[i64]) -> Proposal {
    Proposal(Command::Leases(LeaseCommand::Renew { ids: ids.to_vec() }))
}

#[test]
fn renewals_within_the_interval_share_an_entry() {
    let mut renewals = Renewals::default();
    assert!(renewals.begin(Time(0)).is_none());
    for (waiter, lease) in [('a', 7), ('b', 5), ('c', 7)] {
        renewals.push(waiter, lease);
    }
    let batch = renewals.begin(Time(0)).unwrap();
    assert_eq!(batch.proposal(), renew(&[5, 7]));
    renewals.push('d', 5);
    let written = Written {
        time_us: 9,
        result: Ok(Response::Leases(LeaseResponse::Renewed(vec![50, 70]))),
        revision: 3,
        work: tenure_store::Work::default(),
        execution: None,
    };
    let kept = |ttl_s| Ok(KeptAlive { ttl_s, revision: 3, time_us: 9 });
    assert_eq!(
        renewals.finish(&batch, Ok(written)),
        [('a', kept(70)), ('b', kept(50)), ('c', kept(70))]
    );
    assert!(renewals.begin(Time(INTERVAL_US - 1)).is_none());
    assert_eq!(renewals.begin(Time(INTERVAL_US)).unwrap().proposal(), renew(&[5]));
}

#[test]
fn a_late_response_promises_only_the_time_that_is_left() {
    let left =
        |ttl_s, age_us: u64| KeptAlive { ttl_s, revision: 1, time_us: 7 }.at(7 + age_us).ttl_s;
    assert_eq!([0, 499_999, 2_600_000, 60_000_000].map(|us| left(10, us)), [10, 10, 7, 1]);
    assert_eq!(left(0, 2_000_000), 0);
}

#[test]
fn batches_are_closer_together_only_while_commits_are_slow() {
    let mut renewals = Renewals::default();
    let mut batches: Vec<RenewalBatch> = Vec::new();
    for (latency_us, interval_us) in [(40_000, SHORT_INTERVAL_US), (10_000, INTERVAL_US)] {
        let mut now = Time(0);
        for _ in 0..20 {
            renewals.push((), 7);
            now = renewals.next_proposal();
            for batch in batches.extract_if(.., |it| now.since_us(it.began) >= latency_us) {
                renewals.finish(&batch, Err(Failure::NoLeader));
            }
            batches.extend(renewals.begin(now));
        }
        assert_eq!(renewals.propose_after, now.after(interval_us));
    }
}

#[test]
fn a_bounded_number_of_batches_overlap() {
    let mut renewals = Renewals::default();
    let mut batches = Vec::new();
    for number in 0..100 {
        renewals.push(number, 7);
        batches.extend(renewals.begin(Time(number * OVERDUE_US)));
    }
    assert_eq!(batches.len(), MAX_IN_FLIGHT);
    assert_eq!(renewals.next_proposal(), Time::NEVER);
    let results = renewals.finish(&batches.remove(1), Err(Failure::NoLeader));
    assert_eq!(results, [(1, Err(Failure::NoLeader))]);
    assert!(renewals.next_proposal() < Time::NEVER);
}

#[test]
fn a_batch_has_a_bounded_number_of_leases() {
    let mut renewals = Renewals::default();
    (0..2 * MAX_LEASES_IN_ENTRY as i64)
        .chain([-2])
        .for_each(|number| renewals.push((), number / 2));
    let batch = renewals.begin(Time(0)).unwrap();
    assert_eq!(batch.proposal(), renew(&(0..MAX_LEASES_IN_ENTRY as i64).collect::<Vec<_>>()));
    assert_eq!(
        (renewals.finish(&batch, Err(Failure::NoLeader)).len(), renewals.queued()),
        (2 * MAX_LEASES_IN_ENTRY, 1)
    );
}

fn promise_of(ttls: &[u32]) -> Vec<u8> {
    ttls.iter().flat_map(|ttl_s| ttl_s.to_le_bytes()).collect()
}

#[test]
fn an_overdue_renewal_gets_the_promise_or_else_the_result_of_its_entry() {
    let mut renewals = Renewals::default();
    renewals.push('a', 5);
    renewals.push('b', 7);
    let proposed = renewals.begin(Time(0)).unwrap();
    assert_eq!(renewals.next_deadline(), Time(OVERDUE_US));
    assert!(renewals.begin_extension(Time(OVERDUE_US - 1)).is_none());
    renewals.push('c', 9);
    let extended = renewals.begin_extension(Time(OVERDUE_US)).unwrap();
    assert_eq!(extended.proposal(), renew(&[5, 7, 9]));
    assert!(renewals.begin_extension(Time(2 * OVERDUE_US - 1)).is_none(), "they have just asked");
    let kept = |ttl_s| Ok(KeptAlive { ttl_s, revision: 3, time_us: 9 });
    let a_second_later = Time(OVERDUE_US + 1_000_000);
    assert_eq!(
        renewals.on_promise(a_second_later, &extended, &promise_of(&[u32::MAX, 6, 0]), 3, 9),
        [('b', kept(5)), ('c', kept(0))]
    );
    let too_short = renewals.on_promise(a_second_later, &extended, &promise_of(&[3; 3]), 3, 9);
    assert_eq!(too_short, [], "it would run out before the next response");
    assert!(renewals.begin(a_second_later).is_none(), "the leader has appended that renewal");
    assert_eq!(renewals.begin_extension(a_second_later).unwrap().proposal(), renew(&[5]));
    assert_eq!(renewals.finish(&proposed, Err(Failure::TimedOut)), [('a', Err(Failure::TimedOut))]);
    assert_eq!(renewals.on_promise(a_second_later, &extended, &promise_of(&[9; 3]), 3, 9), []);
    assert_eq!(renewals.next_deadline(), Time::NEVER);
}

#[test]
fn a_client_that_renews_in_a_loop_does_not_wait_for_the_interval() {
    let mut renewals = Renewals::default();
    for now in [0, 1000, 2000].map(Time) {
        renewals.push((), 7);
        let batch = renewals.begin(now).expect("nothing is in flight");
        renewals.finish(&batch, Err(Failure::NoLeader));
    }
}

#[test]
fn overdue_renewals_cause_two_proposals_and_two_extensions_a_second() {
    let mut renewals = Renewals::default();
    let mut batches = Vec::new();
    for now in (0..60).map(|step| Time(step * 100_000)) {
        renewals.push((), now.0.cast_signed());
        batches.extend(renewals.begin(now));
        batches.extend(renewals.begin_extension(now));
    }
    assert_eq!(batches.iter().filter(|it| it.began >= Time(SECOND_US)).count(), 5 * 4);
    renewals.finish(&batches[0], Err(Failure::TimedOut));
    assert!(renewals.begin(Time(6 * SECOND_US - 1)).is_some(), "a result ends the pause");
}
