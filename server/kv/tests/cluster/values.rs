//! Value files in a cluster: members whose files are damaged, and the limit on the number of files.

use std::cell::Cell;
use std::rc::Rc;

use tenure_kv::{Kv, KvReplica, ValueOptions};
use tenure_replica::{Options, PeerMessage, Repair};
use tenure_store::{Command, PutRequest};

use crate::harness::{Cluster, id};

/// Puts a value, and makes every member take a checkpoint that moves the value to a file.
fn put_in_file(cluster: &mut Cluster, key: &str, value: &str) {
    let leader = cluster.await_leader();
    let request = cluster.put(leader, key, value);
    cluster.await_reply(leader, request);
    cluster.assert_equal_states();
    save_values(cluster);
}

/// Makes every member take a checkpoint that moves its values to files.
fn save_values(cluster: &mut Cluster) {
    for number in cluster.running() {
        cluster.replica_mut(number).request_checkpoint();
    }
    cluster.run_until("the values are saved", |cluster| {
        cluster.replicas().all(|replica| replica.value_status().unsaved_bytes == 0)
    });
}

/// Corrupts each value file of member `number`, and restarts the member so that it reopens the
/// files.
fn damage_files(cluster: &mut Cluster, number: u64) {
    let disk = &cluster.disks(number).checkpoints;
    disk.names()
        .iter()
        .filter(|name| name.contains(".data"))
        .for_each(|name| disk.flip(name, 0, 1));
    cluster.restart(number);
}

fn lead(cluster: &mut Cluster, number: u64) {
    let leader = cluster.await_leader();
    let now = cluster.now();
    let replica = cluster.replica_mut(leader);
    replica.transfer_leadership(now, Some(id(number))).unwrap();
    cluster.run_until("the transfer", |cluster| cluster.leader() == Some(number));
    cluster.await_leader();
}

#[test]
fn the_leadership_reaches_the_only_member_that_can_apply_an_entry() {
    for (leader, other) in [(3, 2), (2, 3), (1, 3), (2, 1)] {
        let mut cluster = Cluster::new(Options::default());
        put_in_file(&mut cluster, "k", &"v".repeat(1000));
        for number in [leader, other] {
            damage_files(&mut cluster, number);
        }
        lead(&mut cluster, leader);
        // Drop repair requests, as if the intact member had compacted the value. Then only a
        // snapshot from that member helps.
        cluster.set_network(|_, _, message| {
            usize::from(!matches!(message, PeerMessage::Repair(Repair::Request(_))))
        });
        let touch = PutRequest { key: "k".into(), ignore_value: true, ..PutRequest::default() };
        cluster.write(leader, &Command::put(touch));
        cluster.run_until("all are past the entry", |cluster| {
            cluster.replicas().all(|replica| replica.store().revision() == 3)
        });
        assert_eq!(cluster.leader(), Some(6 - leader - other));
    }
}

#[test]
fn a_snapshot_lacks_a_damaged_value_only_if_no_voter_has_it() {
    let options = Options { catch_up_entries: 0, catch_up_bytes: 0, ..Options::default() };
    for is_lost in [false, true] {
        let mut cluster = Cluster::new(options.clone());
        lead(&mut cluster, 1);
        cluster.stop(3);
        cluster.cut_off_for_long(3);
        put_in_file(&mut cluster, "k", &"v".repeat(1000));
        damage_files(&mut cluster, 1);
        if is_lost {
            damage_files(&mut cluster, 2);
        } else {
            // Member 2 has the value, but its repair responses are dropped.
            cluster.set_network(|from, _, message| {
                usize::from(
                    from != 2 || !matches!(message, PeerMessage::Repair(Repair::Response(_))),
                )
            });
        }
        lead(&mut cluster, 1);
        cluster.heal();
        cluster.restart(3);
        cluster
            .run_until("the value is lost", |cluster| cluster.replica(1).lost_values().len() == 1);
        (0..3_000).for_each(|_| cluster.tick());
        assert_eq!(cluster.replica(3).store().revision(), if is_lost { 2 } else { 1 });
    }
}

#[test]
fn requests_for_a_lost_value_back_off_until_the_damage_changes() {
    let mut cluster = Cluster::new(Options { scrub_interval_us: 1_000_000, ..Options::default() });
    put_in_file(&mut cluster, "k", &"v".repeat(1000));
    put_in_file(&mut cluster, "other", &"w".repeat(1000));
    (1..=3).for_each(|number| damage_files(&mut cluster, number));
    let requests = Rc::new(Cell::new(0));
    let counted = requests.clone();
    cluster.set_network(move |from, to, message| {
        if (from, to) == (1, 2) && matches!(message, PeerMessage::Repair(Repair::Request(_))) {
            counted.set(counted.get() + 1);
        }
        1
    });
    cluster.run_until("the value is lost", |cluster| cluster.replica(1).is_repair_overdue());
    requests.set(0);
    cluster.run_for(32_000_000);
    assert_eq!(requests.get(), 6, "after 1, 3, 7, 15, 23 and 31 s");

    // Neither another request nor the end of the damage waits for the next attempt, at 39 s.
    for (key, is_overdue) in [("k", true), ("other", false)] {
        let leader = cluster.await_leader();
        let delete = cluster.delete(leader, key);
        cluster.await_reply(leader, delete);
        let compaction = cluster.compact(leader);
        cluster.await_reply(leader, compaction);
        cluster.run_for(3_000_000);
        assert_eq!((requests.get(), cluster.replica(1).is_repair_overdue()), (7, is_overdue));
    }
}

#[test]
fn files_grow_so_that_their_number_stays_within_its_limit() {
    let values = ValueOptions { file_bytes: 4_000, max_files: 16, ..ValueOptions::default() };
    let mut cluster =
        Cluster::with_machine(1, Options::default(), Kv::default().with_values(values));
    let value = |number: usize| format!("{number:04}").repeat(250);
    for number in 0..200 {
        put_in_file(&mut cluster, &number.to_string(), &value(number));
        let files = cluster.replica(1).value_status().files;
        assert!(files <= values.max_files, "{files} files for {number} values");
    }
    assert!((0..200).all(|number| cluster.get(1, &number.to_string()) == Some(value(number))));
}

#[test]
fn a_compacted_value_does_not_live_on_in_the_dictionaries_of_later_files() {
    const SECRET: &str = "correct horse battery staple";
    let mut cluster = Cluster::with_machine(1, Options::default(), Kv::default());
    let leader = cluster.await_leader();
    let mut random = fastrand::Rng::with_seed(1);
    let common: String = (0..1000).map(|_| random.alphanumeric()).collect();
    for round in 0..2 {
        let old_names = cluster.disks(leader).checkpoints.names();
        for key in 0..200 {
            // A dictionary always begins with the first value of its file.
            let own = if (round, key) == (0, 0) { SECRET } else { "public" };
            let noise: String = (0..100).map(|_| random.alphanumeric()).collect();
            let request = cluster.put(leader, &key.to_string(), &format!("{common}{own}{noise}"));
            cluster.await_reply(leader, request);
        }
        let revision = cluster.replica(leader).store().revision();
        let request = cluster.write(leader, &Command::compact(revision));
        cluster.await_reply(leader, request);
        save_values(&mut cluster);

        let disk = &cluster.disks(leader).checkpoints;
        let new_names = disk.names().into_iter().filter(|name| !old_names.contains(name));
        let contents: Vec<_> = new_names.filter_map(|name| disk.content(&name)).collect();
        let contents = contents.concat();
        assert!(contents.len() > 20_000, "the values are in new files");
        let has_secret = contents.windows(SECRET.len()).any(|window| window == SECRET.as_bytes());
        assert_eq!(has_secret, round == 0);
    }
}
