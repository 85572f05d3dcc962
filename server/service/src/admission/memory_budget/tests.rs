//! Tests of the memory budget.

use std::net::SocketAddr;
use std::task::{Context, Waker};

use super::*;
use crate::RequestContext;

const MIB: usize = 1 << 20;
const MAX_BYTES: usize = 512 * MIB;

/// Creates a client from the host 10.0.0.`host` that is never evicted.
pub(crate) fn client(all: &Arc<MemoryBudget>, host: u8) -> Arc<Client> {
    all.client(Some([10, 0, 0, host].into()))
}

fn reserved_bytes(all: &MemoryBudget) -> usize {
    all.reserved_bytes.load(Ordering::Relaxed)
}

/// Reserves up to `count` mebibytes, one at a time, until a reservation is rejected.
fn hold(client: &Arc<Client>, count: usize) -> Vec<Reservation> {
    let reserved = std::iter::repeat_with(|| Reservation::new(client.clone())).take(count);
    reserved.take_while(|reserved| reserved.take(MIB).is_ok()).collect()
}

fn evicted(client: &Client) -> bool {
    let told = std::pin::pin!(client.evicted.notified());
    told.poll(&mut Context::from_waker(Waker::noop())).is_ready()
}

#[test]
fn exhausted_budget_evicts_the_largest_connections_of_the_largest_host() {
    let all = Arc::new(MemoryBudget::new(MAX_BYTES));
    let connect = |host: u8| all.connect(Some([10, 0, 0, host].into()));
    // The largest single connection does not belong to the host that uses the most memory.
    let honest = connect(1);
    let other = connect(2);
    let greedy: Vec<Connection> = (0..9).map(|_| connect(3)).collect();
    let of_honest = hold(&honest.0, 60);
    let mut held: Vec<_> = greedy.iter().map(|greedy| hold(&greedy.0, 49)).collect();
    held[4].extend(hold(&greedy[4].0, 5));
    assert!(reserved_bytes(&all) < MAX_BYTES);
    let of_other = hold(&other.0, 20);
    assert_eq!(of_other.len(), 20, "there will be space in a moment");
    let told: Vec<bool> = greedy.iter().map(|greedy| evicted(&greedy.0)).collect();
    assert_eq!(told.iter().position(|told| *told), Some(4));
    assert_eq!(told.iter().filter(|told| **told).count(), 1, "one is enough");
    assert!(!evicted(&honest.0) && !evicted(&other.0));
    drop((held, greedy, of_honest, of_other, honest, other));
    assert_eq!((reserved_bytes(&all), all.lock().len()), (0, 0));
}

#[test]
fn many_small_hosts_are_evicted_before_one_modest_user() {
    for noisy_user in [Some("noisy"), None] {
        let all = Arc::new(MemoryBudget::new(0));
        let quiet = all.connect(Some([10, 0, 0, 1].into()));
        quiet.0.on_user("quiet");
        let _of_quiet = hold(&quiet.0, 3);
        let noisy: Vec<_> =
            (0..80).map(|host| all.connect(Some([10, 0, 1, host].into()))).collect();
        let mut held = Vec::new();
        for connection in &noisy {
            if let Some(user) = noisy_user {
                connection.0.on_user(user);
            }
            held.push(hold(&connection.0, 1));
        }
        assert!(noisy.iter().any(|connection| evicted(&connection.0)));
        assert!(!evicted(&quiet.0));
    }
}

fn is_disconnected(connection: &Connection) -> bool {
    let told = std::pin::pin!(connection.0.disconnected.notified());
    told.poll(&mut Context::from_waker(Waker::noop())).is_ready()
}

#[test]
fn a_user_is_disconnected_by_name_or_at_its_limit_but_a_shared_connection_is_not() {
    let all = Arc::new(MemoryBudget::new(MAX_BYTES));
    all.limit_user_connections(2);
    let connect = |users: &[&str]| {
        let connection = all.connect(None);
        for user in users {
            connection.0.on_user(user);
        }
        connection
    };
    let connections = [&["ann"][..], &["bob", "ann"], &["bob"], &["ann"]].map(connect);
    assert_eq!(connections.each_ref().map(is_disconnected), [false, false, false, true]);
    assert_eq!(all.disconnect_user("ann", ClientId::default()), 2);
    assert_eq!(connections.each_ref().map(is_disconnected), [true, false, false, true]);
}

#[test]
fn each_request_of_a_connection_keeps_its_own_user() {
    let client = client(&Arc::new(MemoryBudget::new(MAX_BYTES)), 1);
    let mut requests = [(); 3].map(|()| RequestContext::new(client.clone()));
    requests[0].set_user("ann");
    requests[1].set_user("bob");
    let users = requests.each_ref().map(|request| request.client_id().user);
    assert_eq!(users, [Some(UserId::of("ann")), Some(UserId::of("bob")), None]);
}

#[test]
fn a_lowered_budget_evicts_the_surplus() {
    let all = Arc::new(MemoryBudget::new(MAX_BYTES));
    let clients: Vec<_> = (0..8).map(|_| all.connect(None)).collect();
    let _held: Vec<_> = clients.iter().map(|client| hold(&client.0, 40)).collect();
    all.resize(100 * MIB);
    assert_eq!(clients.iter().filter(|client| !evicted(&client.0)).count(), 2);
}

#[test]
fn any_number_of_clients_may_have_a_small_request() {
    let all = Arc::new(MemoryBudget::new(MAX_BYTES));
    let clients: Vec<_> = (0..MAX_FREE).map(|_| all.connect(None)).collect();
    let requests = clients.iter().map(|client| Reservation::begin(&client.0, []));
    let requests: Vec<_> = requests.map(|request| request.expect("within the limit")).collect();
    assert!(clients.iter().all(|client| !evicted(&client.0)));
    requests[0].take(MAX_BYTES / 4).expect("nothing is taken yet");
    drop((requests, clients));
    assert_eq!(reserved_bytes(&all), 0);
}

#[test]
fn a_host_with_many_small_clients_is_not_the_largest() {
    let all = Arc::new(MemoryBudget::new(MAX_BYTES));
    let honest: Vec<_> = (0..10_000).map(|_| all.connect(Some([10, 0, 0, 1].into()))).collect();
    let requests = honest.iter().map(|client| Reservation::begin(&client.0, []));
    let _requests: Vec<_> = requests.map(|request| request.expect("within the limit")).collect();
    let greedy: Vec<_> = (0..9).map(|_| all.connect(Some([10, 0, 0, 2].into()))).collect();
    let _held: Vec<_> = greedy.iter().map(|greedy| hold(&greedy.0, 60)).collect();
    assert!(greedy.iter().any(|greedy| evicted(&greedy.0)));
    assert!(honest.iter().all(|honest| !evicted(&honest.0)));
}

#[test]
fn idle_connections_are_evicted_before_they_exhaust_memory() {
    let all = Arc::new(MemoryBudget::new(MAX_BYTES));
    let mut connections: Vec<_> = (0..MAX_FREE).map(|_| all.connect(None)).collect();
    while !connections.iter().any(|connection| evicted(&connection.0)) {
        connections.extend((0..1000).map(|_| all.connect(None)));
        assert!(connections.len() * CONNECTION_BYTES < 3 * MAX_BYTES);
    }
    assert!(connections[..MAX_FREE].iter().all(|first| !evicted(&first.0)));
}

#[test]
fn every_client_gets_a_fair_share_and_a_minimum() {
    let all = Arc::new(MemoryBudget::new(MAX_BYTES));
    let greedy: Vec<_> = (0..8).map(|host| client(&all, host)).collect();
    let held: Vec<_> = greedy.iter().map(|client| hold(client, 1000)).collect();
    let counts: Vec<usize> = held.iter().map(Vec::len).collect();
    assert_eq!(counts[..3], [256, 128, 64]);
    assert!(reserved_bytes(&all) <= MAX_BYTES + RESERVED_BYTES);
}

#[test]
fn a_host_is_an_ipv4_address_or_an_ipv6_prefix() {
    let host = |text: &str| {
        let address: SocketAddr = text.parse().expect("an address");
        RemoteAddr::Address(address).host()
    };
    assert_eq!(host("[2001:db8::1]:1"), host("[2001:db8::2:0:0:1]:2"));
    assert_ne!(host("[2001:db8::1]:1"), host("[2001:db8:0:1::1]:1"));
    assert_eq!(host("[::ffff:10.0.0.1]:1"), Some([10, 0, 0, 1].into()));
    assert_eq!(RemoteAddr::Local.host(), None);
}

#[test]
fn concurrent_requests_of_one_connection_never_make_the_total_negative() {
    let all = Arc::new(MemoryBudget::new(MAX_BYTES));
    let client = client(&all, 1);
    std::thread::scope(|threads| {
        for _ in 0..2 {
            threads.spawn(|| {
                for _ in 0..500_000 {
                    client.take(FREE_BYTES).expect("the budget has room");
                    client.release(FREE_BYTES);
                    assert!(all.usage().used <= FREE_BYTES);
                }
            });
        }
    });
}
