//! Tests of fairness by cost, as used for writes, and by count, as used for the blocking pool.

use super::*;
use crate::admission::client_id::UserId;
use crate::admission::load_shedding::PERIOD;
use crate::admission::write_admission::{MAX_BYTES, MAX_WAIT, POLICY};

/// Returns the queue for writes, without the reserve that would hide its order.
fn writes() -> FairQueue {
    FairQueue::new(Policy { reserve: 0, ..POLICY })
}

const LARGE: usize = 1_500_000;

fn from(host: u8, connection: u64) -> ClientId {
    ClientId { user: None, host: Some([10, 0, 0, host].into()), connection }
}

fn join(writes: &FairQueue, origin: ClientId, bytes: usize) -> Waiter {
    writes.enqueue(origin, bytes, writes.0.policy.max_waiting).expect("it may wait")
}

/// Releases the permits in `in_flight`, oldest first, until `waiter` gets a permit. Returns the
/// total cost of the requests in `others` that got a permit before it.
fn bytes_before(waiter: &mut Waiter, in_flight: &mut Vec<Permit>, others: &mut [Waiter]) -> usize {
    let mut bytes = 0;
    loop {
        if waiter.permit.try_recv().is_ok() {
            return bytes;
        }
        drop(in_flight.remove(0));
        for other in others.iter_mut() {
            if let Ok(begun) = other.permit.try_recv() {
                bytes += begun.cost;
                in_flight.push(begun);
            }
        }
    }
}

/// Takes all permits of `writes` for large writes, and then queues `each` more large writes on each
/// of `connections` connections of one host. Returns the permits and the waiting requests.
fn flood(writes: &FairQueue, connections: u64, each: usize) -> (Vec<Permit>, Vec<Waiter>) {
    let in_flight = std::iter::from_fn(|| writes.try_acquire(LARGE)).collect();
    let requests = (0..connections).flat_map(|connection| std::iter::repeat_n(connection, each));
    (in_flight, requests.map(|connection| join(writes, from(1, connection), LARGE)).collect())
}

#[test]
fn a_small_write_bypasses_the_backlog_of_other_clients() {
    for (connections, each) in [(1, 300), (300, 1)] {
        for host in [1, 2] {
            let writes = writes();
            let (mut in_flight, mut others) = flood(&writes, connections, each);
            for _ in 0..100 {
                let mut small = join(&writes, from(host, 1000), 2000);
                let bytes = bytes_before(&mut small, &mut in_flight, &mut others);
                assert!(bytes <= LARGE, "{connections} connections, host {host}: {bytes}");
            }
        }
    }
}

#[test]
fn cancelled_writes_do_not_count_against_their_connection() {
    let writes = writes();
    let (mut in_flight, mut others) = flood(&writes, 3, 100);
    (0..50).for_each(|_| drop(join(&writes, from(1, 1000), LARGE)));
    let mut small = join(&writes, from(1, 1000), 2000);
    assert_eq!(bytes_before(&mut small, &mut in_flight, &mut others), 0);
}

#[test]
fn hosts_get_equal_write_throughput() {
    let writes = writes();
    let (mut in_flight, mut others) = flood(&writes, 300, 1);
    let mut honest: Vec<Waiter> = (0..20).map(|_| join(&writes, from(2, 1000), LARGE)).collect();
    let mut last = honest.pop().expect("there are several");
    others.append(&mut honest);
    let bytes = bytes_before(&mut last, &mut in_flight, &mut others);
    assert!((37..=41).contains(&(bytes / LARGE)), "{bytes}");
}

#[test]
fn a_large_write_does_not_wait_forever_for_small_ones() {
    let writes = writes();
    let (mut in_flight, _) = flood(&writes, 0, 0);
    let mut first = join(&writes, from(1, 1), LARGE);
    let mut next = join(&writes, from(1, 1), LARGE);
    drop(in_flight.remove(0));
    in_flight.push(first.permit.try_recv().expect("there is space"));
    let mut small: Vec<Waiter> =
        (2..12).map(|number| join(&writes, from(1, number), 2000)).collect();
    let mut bytes = 0;
    while let Some(waiter) = small.iter_mut().find(|waiter| !waiter.permit.is_empty()) {
        bytes += waiter.permit.try_recv().expect("it is there").cost;
        *waiter = join(&writes, from(1, 2 + bytes as u64 % 10), 2000);
        assert!(bytes < 100 * LARGE);
    }
    assert!(bytes > LARGE, "they do not wait for it either");
    drop(in_flight.remove(0));
    assert!(next.permit.try_recv().is_ok());
}

#[tokio::test(start_paused = true)]
async fn only_a_backlogged_connection_is_refused_immediately() {
    let writes = writes();
    let _full = writes.acquire(MAX_BYTES).await.expect("there is space");
    for (behind, waits) in [(ClientId::current(), Duration::ZERO), (from(1, 7), MAX_WAIT)] {
        let _waiter = join(&writes, behind, MAX_BYTES);
        tokio::time::advance(PERIOD).await;
        let asked = Instant::now();
        assert_eq!(writes.acquire(1).await.err(), Some(Error::Overloaded(Limit::Writes)));
        assert_eq!(asked.elapsed(), waits);
    }
}

#[tokio::test(start_paused = true)]
async fn a_started_upload_is_shed_only_if_its_own_connection_is_backlogged() {
    let own = ClientId::current();
    for (behind, goes_on) in
        [(own, false), (ClientId { connection: own.connection + 1, ..own }, true)]
    {
        let writes = writes();
        let _full = writes.acquire(MAX_BYTES).await.expect("there is space");
        let _waiter = join(&writes, behind, 2 * MAX_BYTES);
        tokio::time::advance(PERIOD).await;
        assert!(writes.enqueue(behind, LARGE, usize::MAX).is_none());
        assert!(writes.would_shed(MAX_BYTES, false));
        assert_eq!(writes.would_shed(MAX_BYTES, true), !goes_on);
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_that_times_out_or_is_cancelled_leaves_nothing_behind() {
    let writes = writes();
    let in_flight = writes.acquire(2 * MAX_BYTES).await.expect("the first may be larger");
    assert_eq!(writes.acquire(1).await.err(), Some(Error::Overloaded(Limit::Writes)));
    let mut waiter = join(&writes, from(1, 1), LARGE);
    drop(join(&writes, from(1, 2), 1));
    drop(in_flight);
    let begun = waiter.permit.try_recv().expect("its turn");
    drop((waiter, join(&writes, from(1, 3), 1), begun));
    assert_eq!((writes.usage().used, writes.lock().scheduler.len()), (0, 0));
    assert!(writes.lock().tenants.is_empty());
    assert!(writes.lock().scheduler.backlog(from(1, 1)).is_none());
    assert_eq!(writes.refusals(), (Limit::Writes, 1));
}

#[test]
fn hosts_alternate_and_so_do_the_connections_of_a_host() {
    let queue = FairQueue::new(Policy::permits(Limit::Reads, 1, 1000));
    let mut permit = queue.try_acquire(1).expect("it is free");
    let clients = std::iter::repeat_n(from(1, 1), 100).chain([
        from(1, 2),
        from(1, 2),
        from(2, 3),
        from(2, 3),
        from(2, 4),
    ]);
    let mut waiters: Vec<Waiter> = clients.map(|client| join(&queue, client, 1)).collect();
    let mut order = Vec::new();
    while order.len() < 9 {
        drop(permit);
        let at =
            waiters.iter().position(|waiter| !waiter.permit.is_empty()).expect("one is admitted");
        let mut next = waiters.remove(at);
        permit = next.permit.try_recv().expect("it is there");
        order.push(next.ticket.client().connection);
    }
    assert_eq!(order, [1, 3, 2, 4, 1, 3, 2, 1, 1]);
}

#[test]
fn no_client_takes_all_long_lived_permits_or_all_of_the_queue() {
    let queue = FairQueue::new(Policy::permits(Limit::Responses, 64, 1024).long_lived());
    let waiters = [from(1, 1), from(1, 2), from(2, 3)]
        .map(|client| std::iter::from_fn(|| queue.enqueue(client, 1, 1024)).collect::<Vec<_>>());
    let counts = waiters.each_ref().map(|waiters| {
        let admitted = waiters.iter().filter(|waiter| !waiter.permit.is_empty()).count();
        (admitted, waiters.len() - admitted)
    });
    assert_eq!(counts, [(22, 342), (7, 114), (12, 190)]);
    assert!(queue.try_acquire(1).is_some(), "another host does not wait behind them");
}

#[tokio::test]
async fn a_full_queue_refuses() {
    let queue = FairQueue::new(Policy::permits(Limit::Reads, 1, 1));
    let first = queue.acquire(1).await.expect("it is free");
    let mut second = Box::pin(queue.acquire(1));
    assert!(timeout(Duration::ZERO, &mut second).await.is_err());
    assert_eq!(queue.acquire(1).await.map(drop), Err(Error::Overloaded(Limit::Reads)));
    drop(first);
    assert!(second.await.is_ok());
    assert_eq!(queue.usage().used, 0);
}

#[test]
fn a_user_with_many_hosts_leaves_long_lived_permits_for_other_users() {
    let queue = FairQueue::new(Policy::permits(Limit::Responses, 64, 1024).long_lived());
    let of = |user, host, connection| ClientId {
        user: Some(UserId::of(user)),
        ..from(host, connection)
    };
    let _noisy: Vec<_> = (0..200)
        .filter_map(|number| queue.try_acquire_for(of("noisy", number / 4, number.into()), 1))
        .collect();
    assert_eq!(queue.usage().used, 43);
    assert!(queue.try_acquire_for(of("quiet", 0, 1000), 1).is_some());
}

#[test]
fn a_tenant_with_little_in_flight_does_not_wait_for_the_requests_of_others() {
    let writes = FairQueue::new(POLICY);
    let _oversize = writes.try_acquire_for(from(1, 1), 2 * MAX_BYTES).expect("it is the only one");
    let _waiting = join(&writes, from(1, 1), LARGE);
    assert!(writes.try_acquire_for(from(1, 2), 2000).is_none(), "its host has enough");
    let take_all = |host| -> Vec<_> {
        std::iter::from_fn(|| writes.try_acquire_for(from(host, host.into()), 2000)).collect()
    };
    let held: Vec<_> = (2..20).map(take_all).collect();
    assert_eq!(held[0].len(), POLICY.allowance / 2000);
    assert_eq!(held.iter().flatten().count(), POLICY.reserve / 2000);
}

#[tokio::test(start_paused = true)]
async fn a_late_request_yields_only_to_its_own_host() {
    let writes = writes();
    let permit = writes.try_acquire_for(from(2, 1000), LARGE).expect("it is free");
    let (mut in_flight, _others) = flood(&writes, 10, 10);
    let mut late = Box::pin(writes.defer(permit, Instant::now()));
    for _ in 0..2 {
        if timeout(Duration::ZERO, &mut late).await.is_ok() {
            return;
        }
        in_flight.pop();
    }
    panic!("the request waits for another host's backlog");
}
