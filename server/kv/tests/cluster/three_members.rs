//! The guarantees that a cluster of three members gives its clients, across restarts, partitions
//! and snapshot transfers.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::ops::Range;
use std::rc::Rc;

use tenure_kv::{KvReplica, Written};
use tenure_raft::{EntryId, Envelope, Index, Message, RoleKind, Term};
use tenure_replica::identity::IdentityFault;
use tenure_replica::{Acknowledged, Failure, Halt, Options, PeerMessage, Reply};
use tenure_store::{
    Command, KeyResponse, PutRequest, RangeRequest, RequestOp, Response, TxnRequest,
};

use crate::harness::{Cluster, Disks, id};

#[test]
fn m7_a_write_at_any_member_is_read_at_every_member() {
    let mut cluster = Cluster::new(Options::default());
    cluster.await_leader();
    for at in 1..=3 {
        let request = cluster.put(at, "where", &format!("member {at}"));
        assert!(matches!(
            cluster.await_reply(at, request),
            Reply::Write(Ok(Written { result: Ok(_), .. }))
        ));
        for reader in 1..=3 {
            assert_eq!(cluster.get(reader, "where"), Some(format!("member {at}")));
        }
    }
    cluster.assert_equal_states();
}

#[test]
fn parts_of_a_large_message_postpone_an_election_by_up_to_one_timeout() {
    let options = Options::default();
    let timeout_us = options.raft.election_timeout_us;
    let spread_us = options.raft.election_spread_us;
    let heartbeat_us = options.raft.heartbeat_interval_us;
    let mut cluster = Cluster::new(options);
    let leader = cluster.await_leader();
    cluster.run_for(timeout_us);
    let term = cluster.replica(leader).node().current_term();
    let followers = [leader % 3 + 1, (leader + 1) % 3 + 1];
    cluster.cut_off(leader);
    let began = cluster.now();
    while followers.iter().all(|&at| cluster.replica(at).node().current_term() == term) {
        let now = cluster.now();
        assert!(now.since_us(began) < 3 * timeout_us + spread_us, "there is no election");
        for at in followers {
            cluster.replica_mut(at).on_receiving(now, id(leader));
        }
        cluster.tick();
    }
    assert!(cluster.now().since_us(began) + heartbeat_us >= 2 * timeout_us);
}

/// Applying a transaction does not build its response, on any member or in a replay after a
/// restart; a response is built only while it is sent to the client.
///
/// The test applies a command of one megabyte whose response has two hundred million key-value
/// pairs, more than any member could hold in memory.
#[test]
fn responses_are_built_only_for_waiting_clients() {
    let mut cluster = Cluster::new(Options::default());
    let leader = cluster.await_leader();
    let put = |number| PutRequest { key: format!("{number:04}").into(), ..PutRequest::default() };
    let puts = (0..2_000).map(|number| RequestOp::Put(put(number))).collect();
    let filled =
        cluster.write(leader, &Command::txn(TxnRequest { success: puts, ..TxnRequest::default() }));
    assert!(matches!(
        cluster.await_reply(leader, filled),
        Reply::Write(Ok(Written { result: Ok(_), .. }))
    ));
    let list = RangeRequest { key: "0".into(), range_end: "9".into(), ..RangeRequest::default() };
    let mut success = vec![RequestOp::Range(list); 100_000];
    success.push(RequestOp::Put(put(2_000)));
    let asked =
        cluster.write(leader, &Command::txn(TxnRequest { success, ..TxnRequest::default() }));
    let Reply::Write(Ok(Written {
        result: Ok(Response::Keys(KeyResponse::Txn(response))), ..
    })) = cluster.await_reply(leader, asked)
    else {
        panic!("a response to a transaction")
    };
    assert_eq!(response.responses.len(), 100_001);
    cluster.assert_equal_states();
    for number in 1..=3 {
        cluster.restart(number);
    }
    cluster.await_leader();
    cluster.assert_equal_states();
}

#[test]
fn p1_acknowledged_writes_survive_a_restart_of_all_members() {
    let mut cluster = Cluster::new(Options::default());
    cluster.await_leader();
    let request = cluster.put(2, "kept", "yes");
    cluster.await_reply(2, request);
    for number in 1..=3 {
        cluster.restart(number);
    }
    cluster.await_leader();
    assert_eq!(cluster.get(1, "kept").as_deref(), Some("yes"));
    cluster.assert_equal_states();
}

#[test]
fn e8_a_write_at_an_isolated_leader_is_neither_acknowledged_nor_applied() {
    let mut cluster = Cluster::new(Options::default());
    let old = cluster.await_leader();
    cluster.cut_off(old);
    let lost = cluster.put(old, "lost", "yes");
    let new = cluster.await_leader();
    assert_ne!(new, old);
    let kept = cluster.put(new, "kept", "yes");
    cluster.await_reply(new, kept);
    assert!(!cluster.replies(old).contains_key(&lost), "nothing is known of it yet");
    cluster.heal();
    // Once an entry of the new term is applied, the old attempt can no longer be committed, so the
    // write is proposed again.
    assert!(matches!(
        cluster.await_reply(old, lost),
        Reply::Write(Ok(Written { result: Ok(_), .. }))
    ));
    cluster.assert_equal_states();
}

#[test]
fn q3_without_a_majority_no_write_is_acknowledged() {
    let mut cluster = Cluster::new(Options::default());
    let leader = cluster.await_leader();
    cluster.cut_off(leader);
    let in_log = cluster.put(leader, "in a log", "perhaps");
    cluster.tick();
    cluster.run_until("the leader steps down", |cluster| {
        cluster.replica(leader).node().role() != RoleKind::Leader
    });
    let in_no_log = cluster.put(leader, "in no log", "no");
    let Reply::Write(Err(first)) = cluster.await_reply(leader, in_log) else {
        panic!("no majority, no response")
    };
    let Reply::Write(Err(second)) = cluster.await_reply(leader, in_no_log) else {
        panic!("no majority, no response")
    };
    assert_eq!((first, first.is_certainly_not_executed()), (Failure::TimedOut, false));
    assert_eq!((second, second.is_certainly_not_executed()), (Failure::NoLeader, true));
}

#[test]
fn p2_a_member_far_behind_is_sent_the_state() {
    let options = Options { checkpoint_entries: 50, catch_up_entries: 10, ..Options::default() };
    let mut cluster = Cluster::new(options);
    let leader = cluster.await_leader();
    let behind = leader % 3 + 1;
    cluster.cut_off_for_long(behind);
    for number in 0..300 {
        let request = cluster.put(leader, &format!("key {number}"), "value");
        cluster.await_reply(leader, request);
    }
    let log = cluster.replica(leader).node().log();
    assert!(log.first_index().0 > 200, "the log was compacted behind the checkpoints");
    cluster.heal();
    cluster.assert_equal_states();
    assert_eq!(cluster.get(behind, "key 7").as_deref(), Some("value"));
    // The follower has stored the snapshot durably.
    cluster.restart(behind);
    assert!(cluster.replica(behind).store().applied_index() >= 250);
    cluster.assert_equal_states();
}

#[test]
fn p1_only_acknowledged_entries_are_reported() {
    let mut cluster = Cluster::new(Options::default());
    let old = cluster.await_leader();
    let [silent, next] = [old % 3 + 1, (old + 1) % 3 + 1];
    let request = cluster.put(old, "key", "value");
    cluster.await_reply(old, request);
    cluster.cut_off(silent);
    let now = cluster.now();
    cluster.replica_mut(old).transfer_leadership(now, Some(id(next))).unwrap();
    cluster.run_until("the next leads", |cluster| cluster.leader() == Some(next));
    let request = cluster.put(next, "key", "value");
    cluster.await_reply(next, request);
    let replica = cluster.replica(next);
    let term = replica.node().current_term();
    let said = [old, silent].map(|member| replica.acknowledged_by(id(member)).term == term);
    assert_eq!(said, [true, false], "the other has not heard of this term");
    // The leader reports the acknowledged indexes to the followers, including its own index.
    let has_heard = |cluster: &Cluster| cluster.replica(old).acknowledged_by(id(next)).term == term;
    cluster.run_until("the leader has said what it has", has_heard);
    // A restarted member still has everything that it acknowledged, in the same term or a later
    // one.
    let had = cluster.replica(next).acknowledged_by(id(old));
    cluster.restart(old);
    let began = cluster.replica(old).durable();
    assert!((began.term, began.index) >= (had.term, had.index), "{began} after {had}");
}

#[test]
fn a_member_detects_that_it_has_lost_acknowledged_entries() {
    let mut cluster = Cluster::new(Options::default());
    let leader = cluster.await_leader();
    let [follower, other] = [leader % 3 + 1, (leader + 1) % 3 + 1];
    let request = cluster.put(leader, "key", "value");
    cluster.await_reply(leader, request);
    cluster.run_until("all have it", |cluster| {
        cluster.replicas().all(|replica| replica.durable() == cluster.replica(leader).durable())
    });
    let EntryId { term, index } = cluster.replica(leader).durable();
    let said = |term: Term, more: u64| {
        let members = vec![(id(follower), Index(index.0 + more))];
        PeerMessage::Acknowledged(Acknowledged { term, members, archived: Box::default() })
    };
    // Only a report from the current leader counts, and a correct report has no effect.
    cluster.deliver(other, follower, said(term, 1));
    cluster.deliver(leader, follower, said(Term(term.0 - 1), 1));
    cluster.deliver(leader, follower, said(term, 0));
    assert_eq!(cluster.replica(follower).halt(), None);
    cluster.deliver(leader, follower, said(term, 1));
    let replica = cluster.replica(follower);
    let fault = IdentityFault::RolledBack(id(leader));
    assert_eq!(replica.halt(), Some(Halt::Identity(fault.clone())));
    assert_eq!(replica.record().fault, Some(fault));
}

#[test]
fn l4_leadership_is_handed_over_and_writes_continue() {
    let mut cluster = Cluster::new(Options::default());
    let old = cluster.await_leader();
    let target = old % 3 + 1;
    let now = cluster.now();
    cluster.replica_mut(old).transfer_leadership(now, Some(id(target))).unwrap();
    let request = cluster.put(old, "during", "transfer");
    assert!(matches!(
        cluster.await_reply(old, request),
        Reply::Write(Ok(Written { result: Ok(_), .. }))
    ));
    assert_eq!(cluster.leader(), Some(target));
    assert!(cluster.now().0 < 5_000_000, "no election timeout had to pass");
}

/// A member can start from a checkpoint that is ahead of its log and its stored term. A follower is
/// left in that state if it crashes right after it has saved a checkpoint from the leader.
#[test]
fn p2_a_crash_between_an_installed_checkpoint_and_the_log_does_no_harm() {
    let options = Options { checkpoint_entries: 20, catch_up_entries: 5, ..Options::default() };
    let mut cluster = Cluster::new(options.clone());
    let leader = cluster.await_leader();
    for number in 0..100 {
        let request = cluster.put(leader, &format!("key {number}"), "value");
        cluster.await_reply(leader, request);
    }
    cluster.assert_equal_states();
    // A member with the leader's checkpoints, and a log that does not contain their last entry.
    let checkpoints = cluster.disks(leader).checkpoints.clone();
    cluster.start_member(leader, Disks { checkpoints, ..Disks::default() }).unwrap();
    let node = cluster.replica(leader).node();
    assert!(node.log().last_applied().0 >= 80, "it starts from the checkpoint");
    assert!(node.current_term() >= node.log().last().term);
    cluster.restart(leader);
    assert!(cluster.replica(leader).node().log().last_applied().0 >= 80, "and does so again");
}

#[test]
fn p3_incremental_parts_are_appended_to_a_received_checkpoint() {
    let mut cluster =
        Cluster::new(Options { checkpoint_entries: 5, catch_up_entries: 0, ..Options::default() });
    let leader = cluster.await_leader();
    let behind = leader % 3 + 1;
    cluster.cut_off_for_long(behind);
    let write = |cluster: &mut Cluster, number: u64| {
        let requests = [
            cluster.put(leader, &format!("key {}", number % 7), &format!("value {number}")),
            cluster.delete(leader, &format!("key {}", (number + 3) % 7)),
        ];
        for request in requests {
            cluster.await_reply(leader, request);
        }
        if number.is_multiple_of(5) {
            let request = cluster.compact(leader);
            cluster.await_reply(leader, request);
        }
    };
    (0..20).for_each(|number| write(&mut cluster, number));
    assert!(cluster.segment_count(leader) > 1, "a checkpoint of several files is sent");
    cluster.heal();
    cluster.run_until("the member that was away has caught up", |cluster| {
        let applied = |number: u64| cluster.replica(number).store().applied_index();
        applied(behind) == applied(leader)
    });
    assert_eq!(cluster.segment_count(behind), 1, "it has arrived as one");
    (20..40).for_each(|number| write(&mut cluster, number));
    assert!(cluster.segment_count(behind) > 1, "and was not written again");
    cluster.assert_equal_states();
    cluster.restart(behind);
    cluster.assert_equal_states();
    cluster.replica(behind).store().check_invariants();
}

/// A follower that already has a checkpoint is sent an incremental snapshot with only the newer
/// changes, and stores it on top of its own checkpoint.
#[test]
fn p3_a_follower_is_sent_only_what_it_lacks() {
    let mut cluster =
        Cluster::new(Options { checkpoint_entries: 50, catch_up_entries: 0, ..Options::default() });
    let sent_bytes = Rc::new(Cell::new(0));
    let counter = Rc::clone(&sent_bytes);
    cluster.set_network(move |_, _, message| {
        if let PeerMessage::Raft(Envelope {
            message: Message::InstallSnapshot { chunk, .. }, ..
        }) = message
        {
            counter.set(counter.get() + chunk.data.len());
        }
        1
    });
    let leader = cluster.await_leader();
    let behind = leader % 3 + 1;
    let value = "value ".repeat(50);
    let write = |cluster: &mut Cluster, keys: Range<u64>| {
        for number in keys {
            let request = cluster.put(leader, &format!("key {number}"), &value);
            cluster.await_reply(leader, request);
        }
    };
    write(&mut cluster, 0..1000);
    cluster.assert_equal_states();
    let state_bytes = cluster.replica(leader).store().live_bytes() as usize;
    assert_eq!(sent_bytes.get(), 0);
    cluster.cut_off_for_long(behind);
    write(&mut cluster, 1000..1100);
    // A key that is deleted and compacted meanwhile must not come back.
    for request in [cluster.delete(leader, "key 7"), cluster.compact(leader)] {
        cluster.await_reply(leader, request);
    }
    write(&mut cluster, 1100..1151);
    cluster.heal();
    cluster.assert_equal_states();
    let lacked = sent_bytes.get();
    assert!(lacked > 100 * value.len(), "{lacked} bytes were sent");
    assert!(lacked < state_bytes / 3, "{lacked} bytes were sent of {state_bytes}");
    assert_eq!(cluster.get(behind, "key 7"), None);
    cluster.restart(behind);
    cluster.assert_equal_states();
    cluster.replica(behind).store().check_invariants();
    // The follower takes further checkpoints on top of the received parts.
    write(&mut cluster, 0..200);
    cluster.restart(behind);
    cluster.assert_equal_states();
}

/// A test's handles on snapshot transfers: the set of snapshots whose transfer has begun, each
/// identified by its last included entry, and a switch for the delivery of snapshot chunks.
type Transfers = (Rc<RefCell<BTreeSet<EntryId>>>, Rc<Cell<bool>>);

fn watch_transfers(cluster: &mut Cluster) -> Transfers {
    let transfers: Transfers = Default::default();
    let begun = Rc::clone(&transfers.0);
    let arrive = Rc::clone(&transfers.1);
    cluster.set_network(move |_, _, message| {
        let PeerMessage::Raft(Envelope {
            message: Message::InstallSnapshot { snapshot, chunk },
            ..
        }) = message
        else {
            return 1;
        };
        begun.borrow_mut().insert(snapshot.last_included);
        usize::from(chunk.is_probe() || arrive.get())
    });
    transfers
}

/// A snapshot transfer completes, no matter how many checkpoints the leader takes in the meantime.
#[test]
fn p2_a_snapshot_transfer_completes_despite_newer_checkpoints() {
    let mut cluster =
        Cluster::new(Options { checkpoint_entries: 10, catch_up_entries: 0, ..Options::default() });
    let leader = cluster.await_leader();
    let behind = leader % 3 + 1;
    let (begun, arrive) = watch_transfers(&mut cluster);
    cluster.cut_off_for_long(behind);
    let write = |cluster: &mut Cluster, count: u64| {
        for number in 0..count {
            let request =
                cluster.put(leader, &format!("key {}", number % 20), &format!("value {number}"));
            cluster.await_reply(leader, request);
        }
    };
    write(&mut cluster, 50);
    cluster.heal();
    cluster.run_until("a transfer begins", |_| !begun.borrow().is_empty());
    write(&mut cluster, 1_000);
    let log = cluster.replica(leader).node().log();
    let first = begun.borrow().first().unwrap().index;
    assert!(log.snapshot().last_included.index.0 > first.0 + 900, "checkpoints go on");
    assert!(log.first_index() <= first.next(), "the log behind the one that is sent is there");
    arrive.set(true);
    cluster.assert_equal_states();
    assert_eq!(begun.borrow().len(), 1, "the first was of use");
    let log = cluster.replica(leader).node().log();
    assert!(log.first_index().0 > first.0 + 900, "what nobody needs is let go of");
}

#[test]
fn p2_the_log_retained_for_a_follower_is_bounded_in_bytes() {
    const MAX_BYTES: u64 = 20_000;
    let mut cluster = Cluster::new(Options {
        checkpoint_entries: 10,
        catch_up_entries: 0,
        max_held_log_bytes: MAX_BYTES,
        ..Options::default()
    });
    let leader = cluster.await_leader();
    let behind = leader % 3 + 1;
    let (begun, arrive) = watch_transfers(&mut cluster);
    cluster.cut_off_for_long(behind);
    let value = "v".repeat(1_000);
    let write = |cluster: &mut Cluster, count: u64| {
        for number in 0..count {
            let request = cluster.put(leader, &format!("key {}", number % 20), &value);
            cluster.await_reply(leader, request);
        }
    };
    write(&mut cluster, 50);
    cluster.heal();
    cluster.run_until("a transfer begins", |_| !begun.borrow().is_empty());
    write(&mut cluster, 500);
    let log = cluster.replica(leader).node().log();
    let kept = log.snapshot().last_included.index.0 - log.start().index.0;
    assert!((10..=MAX_BYTES / 1_000).contains(&kept), "{kept} entries of 1,000 bytes and more");
    arrive.set(true);
    cluster.assert_equal_states();
}

/// The log entries that are retained for lagging followers are limited by size as well as by
/// number, and a restart does not load them into memory.
#[test]
fn p3_catch_up_entries_are_bounded_in_bytes_and_not_read_at_start() {
    const MAX_BYTES: u64 = 50_000;
    let mut cluster = Cluster::new(Options {
        checkpoint_entries: 100,
        catch_up_bytes: MAX_BYTES,
        ..Options::default()
    });
    let leader = cluster.await_leader();
    let value = "v".repeat(1_000);
    for number in 0..320 {
        let request = cluster.put(leader, &format!("key {}", number % 20), &value);
        cluster.await_reply(leader, request);
    }
    cluster.assert_equal_states();
    let kept_behind = |cluster: &Cluster| {
        let log = cluster.replica(leader).node().log();
        log.snapshot().last_included.index.0 - log.start().index.0
    };
    let kept = kept_behind(&cluster);
    assert!((30..=MAX_BYTES / 1_000).contains(&kept), "{kept} entries of 1,000 bytes and more");
    cluster.restart(leader);
    assert_eq!(kept_behind(&cluster), kept);
    let log = cluster.replica(leader).node().log();
    let above = log.last_index().0 - log.snapshot().last_included.index.0;
    assert!(above < 100);
    assert!(
        log.recent_bytes() as u64 <= above * 1_200,
        "{} bytes are in memory",
        log.recent_bytes()
    );
    // The retained entries are read from disk when a follower needs them.
    let behind = leader % 3 + 1;
    let (begun, _) = watch_transfers(&mut cluster);
    cluster.await_leader();
    cluster.cut_off_for_long(behind);
    for number in 0..30 {
        let at = cluster.await_leader();
        let request = cluster.put(at, &format!("key {number}"), &value);
        cluster.await_reply(at, request);
    }
    cluster.heal();
    cluster.assert_equal_states();
    assert!(begun.borrow().is_empty(), "the log reaches back");
}
