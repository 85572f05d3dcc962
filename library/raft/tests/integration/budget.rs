//! Limits on a cluster's messages, bytes and failover time, from the Raft lab of MIT 6.824, in
//! simulated time. A request and its reply count as one message. Entries are proposed in batches,
//! as by concurrent clients.

use tenure_raft::{Message, Time};

use crate::cluster::{ClientResponse, Cluster, World, n};

/// A new leader is elected within five seconds of a leader's crash, for two crashes in a row and
/// with each of 50 seeds.
///
/// Covers behaviours E5 and E6.
#[test]
fn a_leader_is_replaced_within_five_seconds() {
    for seed in 0..50 {
        let mut cluster = Cluster::new(5, seed);
        cluster.world =
            World { delay_us: (500, 20_000), disk_us: (500, 20_000), ..World::default() };
        for _ in 0..2 {
            let leader = cluster.await_leader();
            cluster.crash(leader);
            cluster.await_that(5_000, "another leads", |cluster| {
                cluster
                    .leader()
                    .is_some_and(|new| new != leader && cluster.node(new).leader_id().is_some())
            });
        }
    }
}

/// Failover takes only tens of milliseconds if the followers see their connections to the leader
/// break, as when its process is killed.
#[test]
fn a_killed_leader_is_replaced_in_tens_of_milliseconds() {
    let mut slowest_us = 0;
    for seed in 0..50 {
        let mut cluster = Cluster::new(3, seed);
        cluster.connections_break = true;
        let leader = cluster.await_leader();
        cluster.run_for_ms(2_000);
        cluster.crash(leader);
        let took_us =
            cluster.await_that(5_000, "another leads", |cluster| cluster.leader().is_some());
        slowest_us = slowest_us.max(took_us);
    }
    assert!(slowest_us < 100_000, "{slowest_us} µs, of which 20 ms are the random delay");
}

#[test]
fn a_first_election_of_three_costs_at_most_30_messages() {
    for seed in 0..100 {
        let mut cluster = Cluster::new(3, seed);
        cluster.await_leader();
        let requests = cluster.network.requests_since(0);
        assert!((1..=30).contains(&requests), "seed {seed}: {requests}");
    }
}

#[test]
fn ten_committed_entries_cost_at_most_42_messages() {
    for seed in 0..100 {
        let mut cluster = Cluster::new(3, seed);
        let leader = cluster.await_leader();
        cluster.await_equal();
        let mark = cluster.network.mark();
        let commands: Vec<String> = (0..10).map(|round| format!("put x {round}")).collect();
        let commands: Vec<&str> = commands.iter().map(String::as_str).collect();
        let operations = cluster.propose_all(leader, &commands);
        for operation in operations {
            assert!(matches!(cluster.await_response(operation), ClientResponse::Done(_)));
        }
        cluster.await_equal();
        let requests = cluster.network.requests_since(mark);
        assert!((2..=42).contains(&requests), "seed {seed}: {requests}");
        assert!(requests <= 8, "proposed together they travel together: {requests}");
    }
}

/// Committing ten entries that are proposed one at a time takes at most 42 requests between three
/// servers, the same limit as for a batch of ten.
#[test]
fn ten_entries_one_after_the_other_cost_at_most_42_messages() {
    let mut cluster = Cluster::new(3, 1);
    let leader = cluster.await_leader();
    cluster.await_equal();
    let mark = cluster.network.mark();
    for round in 0..10 {
        let put = cluster.propose(leader, &format!("put x {round}"));
        cluster.await_response(put);
    }
    cluster.await_equal();
    let requests = cluster.network.requests_since(mark);
    assert!((20..=42).contains(&requests), "{requests}");
}

#[test]
fn an_idle_cluster_sends_at_most_60_messages_a_second() {
    let mut cluster = Cluster::new(3, 1);
    cluster.await_leader();
    cluster.run_for_ms(1_000);
    for _ in 0..10 {
        let mark = cluster.network.mark();
        cluster.run_for_ms(1_000);
        let requests = cluster.network.requests_since(mark);
        assert!((1..=60).contains(&requests), "{requests}");
    }
    // There are only heartbeats, and no election.
    let since = Time(cluster.now.0 - 5_000_000);
    let heartbeats = cluster.network.sent.iter().filter(|sent| sent.at > since).all(|sent| {
        matches!(sent.envelope.message, Message::Heartbeat { .. } | Message::HeartbeatReply { .. })
    });
    assert!(heartbeats, "an idle cluster has nothing else to say");
}

#[test]
fn ten_large_entries_cost_little_more_than_their_bytes() {
    const ENTRY_BYTES: usize = 5_000;
    let mut cluster = Cluster::new(3, 1);
    let leader = cluster.await_leader();
    cluster.await_equal();
    let mark = cluster.network.mark();
    let mut payload_bytes = 0;
    for round in 0..10 {
        let command = format!("put x {}", "v".repeat(ENTRY_BYTES));
        payload_bytes += command.len();
        let put = cluster.propose(leader, &command);
        if round % 2 == 0 {
            cluster.await_response(put);
        }
    }
    cluster.await_equal();
    let bytes = cluster.network.bytes_since(mark);
    let budget = cluster.servers.len() * payload_bytes + 50_000;
    assert!(bytes >= 2 * payload_bytes, "each follower got them: {bytes}");
    assert!(bytes <= budget, "{bytes} of {budget} bytes");
    assert!(bytes <= 2 * payload_bytes + 10_000, "each entry went to each follower once: {bytes}");
}

/// A follower that was partitioned catches up with at most about twice the bytes that it missed.
#[test]
fn catching_up_costs_each_entry_once() {
    let mut cluster = Cluster::new(3, 1);
    let leader = cluster.await_leader();
    let late = cluster.others(&[leader])[0];
    cluster.isolate(late);
    let mut payload_bytes = 0;
    for round in 0..100 {
        let command = format!("put x{round} {}", "v".repeat(1_000));
        payload_bytes += command.len();
        let put = cluster.propose(leader, &command);
        cluster.await_response(put);
    }
    let mark = cluster.network.mark();
    cluster.network.heal();
    cluster.run_for_ms(3_000);
    cluster.await_equal();
    let bytes = cluster.network.bytes_since(mark);
    assert!(bytes <= 2 * payload_bytes + 50_000, "{bytes} bytes for {payload_bytes}");
    assert_eq!(cluster.machine(late), cluster.machine(n(if late == n(1) { 2 } else { 1 })));
}
