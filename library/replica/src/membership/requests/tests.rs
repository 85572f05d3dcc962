//! Tests of when requests for membership changes are sent and resent, and how they complete.

use super::*;

fn id(number: u64) -> NodeId {
    NodeId::new(number).unwrap()
}

fn remove(number: u64) -> MemberChange {
    MemberChange::Remove { id: id(number) }
}

fn task(number: u64) -> ChangeTask {
    ChangeTask { change: remove(number), force: false, caller: None }
}

#[test]
fn request_is_retried_until_it_completes_or_expires() {
    const REPEAT_US: u64 = 500;
    let number = RequestId(7);
    let term = Term(2);
    let mut requests = ChangeRequests::default();
    assert!(requests.insert(number, Time(10_000), task(3)));
    assert_eq!(
        requests.take_due(Time(0), term, REPEAT_US),
        [],
        "the read before it is not served yet"
    );
    assert_eq!(requests.allow(number), Some(&remove(3)));
    assert_eq!(requests.take_due(Time(0), term, REPEAT_US), [(number, task(3))]);
    assert_eq!(requests.take_due(Time(499), term, REPEAT_US), []);
    assert_eq!(requests.next_deadline(true, REPEAT_US), Time(500));
    assert_eq!(requests.next_deadline(false, REPEAT_US), Time(10_000), "there is no leader");
    assert_eq!(requests.take_due(Time(500), term, REPEAT_US).len(), 1);
    assert_eq!(
        requests.take_due(Time(501), Term(3), REPEAT_US).len(),
        1,
        "another leader is asked at once"
    );
    let refusal = ChangeResponse::Refused(ChangeRefusal::NotCaughtUp);
    assert_eq!(requests.on_response(number, term, refusal), None, "the other leader may do it");
    // The client gets its response when this member has applied the change.
    assert_eq!(requests.on_response(number, Term(3), ChangeResponse::Done(Index(9))), None);
    assert_eq!(requests.take_due(Time(5_000), term, REPEAT_US), []);
    assert_eq!(requests.take_done(Index(8), |_| false), []);
    assert_eq!(requests.clone().take_done(Index(9), |_| false), [number]);
    assert_eq!(
        requests.take_done(Index(8), |change| *change == remove(3)),
        [number],
        "it is the last entry that this member receives"
    );
    assert_eq!(
        requests.on_response(
            number,
            Term(3),
            ChangeResponse::Refused(ChangeRefusal::MemberNotFound)
        ),
        None
    );
}

#[test]
fn unsent_request_is_certainly_not_executed() {
    let mut requests = ChangeRequests::default();
    requests.insert(RequestId(1), Time(10), task(3));
    requests.allow(RequestId(1));
    let _ = requests.take_due(Time(0), Term(1), 5);
    requests.insert(RequestId(2), Time(10), task(4));
    let expired = requests.expire(Time(10));
    assert_eq!(expired, [(RequestId(1), Failure::TimedOut), (RequestId(2), Failure::NoLeader)]);
}

#[test]
fn pending_changes_are_bounded_and_tasks_end_with_their_term() {
    let mut requests = ChangeRequests::default();
    for number in 0..MAX_CHANGES as u64 {
        assert!(requests.insert(RequestId(number), Time(10), task(3)));
    }
    assert!(!requests.insert(RequestId(1 << 20), Time(10), task(3)));
    for number in 0..2 * MAX_CHANGES as u64 {
        requests.add_task(Term(1), (id(2), 1, RequestId(number)), task(3));
    }
    assert_eq!(requests.take_tasks(Term(2)).len(), 0);
    assert_eq!(requests.take_tasks(Term(1)).len(), MAX_CHANGES);
    requests.add_task(Term(2), (id(2), 1, RequestId(1)), task(3));
    requests.add_task(Term(3), (id(2), 1, RequestId(2)), task(3));
    assert_eq!(requests.take_tasks(Term(3)).len(), 1);
}
