//! Tests of flow control: a follower behind a slow, high-latency or busy link catches up at the
//! speed of the link, without redundant retransmission.

mod rig;

use tenure_raft::{Envelope, Index, Message, Options, Time};
use tenure_raft_driver::Driver;

use self::rig::{Event, Link, MIB, Rig, n};

/// The parameters of one test case, in which a partitioned follower reconnects and catches up.
#[derive(Clone, Copy, Debug)]
struct Row {
    mib_per_s: u64,
    behind_mib: u64,
    /// The rate of new proposals while the follower catches up, in percent of the link's bandwidth.
    load_percent: u64,
    round_trip_ms: u64,
}

fn check(row: Row) {
    let Row { mib_per_s, behind_mib, load_percent, round_trip_ms } = row;
    let fast = Link::new(10_000, 50);
    let mut rig = Rig::new([fast, Link::new(mib_per_s, round_trip_ms * 500), fast]);
    rig.links[1].is_cut = true;
    rig.nodes[0].on_unreachable(Time(rig.now_us), n(2));
    rig.drain(n(1));
    rig.take(behind_mib * MIB);
    rig.links[1].is_cut = false;
    let before_bytes = rig.links[1].sent_bytes;
    let missing = rig.nodes[1].log().last_index();
    // Catching up begins with the first heartbeat response; meanwhile the load continues.
    let begins_us = Options::default().heartbeat_interval_us + 5 * round_trip_ms * 500;
    let load_bytes_per_s = mib_per_s * MIB * load_percent / 100;
    let behind_bytes = behind_mib * MIB + load_bytes_per_s * begins_us / 1_000_000;
    let ideal_us = begins_us + behind_bytes * 1_000_000 / (mib_per_s * MIB - load_bytes_per_s);
    let took_us = rig.run_under_load(load_bytes_per_s, 1, begins_us, 10 * ideal_us + 10_000_000);
    let needed = rig.log_bytes_after(missing);
    let link = rig.links[1];
    println!(
        "{row:?}: {took_us} us of {ideal_us}, at most {} KiB waited",
        link.max_waiting_bytes >> 10
    );
    assert!(took_us <= ideal_us * 12 / 10 + 10_000, "{row:?}: {took_us} us instead of {ideal_us}");
    let twice = (link.sent_bytes - before_bytes).saturating_sub(needed as u64);
    assert!(twice <= 64 << 10, "{row:?}: {twice} bytes were sent twice");
    // The queue may hold the initial window, or what the link carries in two round trips.
    let window_bytes =
        (mib_per_s * MIB * (2 * round_trip_ms).max(100) / 1_000 * 5 / 4).max(64 * MIB) + MIB;
    assert!(
        link.max_waiting_bytes <= window_bytes,
        "{row:?}: {} bytes waited",
        link.max_waiting_bytes
    );
}

#[test]
#[ignore = "slow"]
fn follower_catches_up_at_link_speed() {
    for mib_per_s in [1, 10, 100] {
        for behind_mib in [15, 100] {
            for load_percent in [0, 50, 80] {
                for round_trip_ms in [1, 50, 200] {
                    if behind_mib / mib_per_s <= 20 {
                        check(Row { mib_per_s, behind_mib, load_percent, round_trip_ms });
                    }
                }
            }
        }
    }
}

#[test]
fn follower_catches_up_1_gib_over_a_fast_high_latency_link() {
    for (mib_per_s, round_trip_ms) in [(100, 1), (1_000, 1), (1_000, 50), (1_000, 200)] {
        check(Row { mib_per_s, behind_mib: 1024, load_percent: 0, round_trip_ms });
    }
    check(Row { mib_per_s: 1_000, behind_mib: 1024, load_percent: 80, round_trip_ms: 20 });
}

/// A follower catches up even if the leader's disk is busy, so that each read of entries for the
/// follower waits behind a write that is much larger than an append.
#[test]
fn a_follower_catches_up_with_a_leader_whose_disk_is_busy() {
    for (period_ms, load_mib_per_s) in [(10, 200), (40, 100), (80, 50)] {
        let mut rig = Rig::new([Link::new(10_000, 50); 3]);
        rig.links[1].is_cut = true;
        rig.nodes[0].on_unreachable(Time(rig.now_us), n(2));
        rig.take(100 * MIB);
        rig.links[1].is_cut = false;
        rig.sync_periods_us = [period_ms * 1_000; 3];
        // The follower must close the gap at least half as fast as the log grows.
        rig.run_under_load(load_mib_per_s * MIB, 1, 0, 500_000 + 200_000_000 / load_mib_per_s);
        let needed = rig.log_bytes_after(Index(0));
        assert!(rig.links[1].sent_bytes <= needed as u64 + (64 << 10), "nothing is sent twice");
    }
}

/// While commits must wait for a lagging follower, the leader reads only one append's worth of
/// entries from disk at a time. On a slow disk, a larger read could exceed the disk stall timeout
/// and make the leader step down, although no other server could replace it.
#[test]
fn leader_reads_one_append_at_a_time_if_commits_need_the_lagging_follower() {
    let mut rig = Rig::new([Link::new(10_000, 50); 3]);
    rig.links[1].is_cut = true;
    rig.nodes[0].on_unreachable(Time(rig.now_us), n(2));
    rig.take(100 * MIB);
    rig.links[2].is_cut = true;
    rig.propose(256);
    rig.run_for(10_000);
    rig.links[1].is_cut = false;
    rig.run_under_load(0, 1, 0, 1_000_000);
    assert_eq!(rig.largest_read_bytes, Options::default().max_append_bytes);
}

#[test]
fn entries_stay_in_memory_while_a_follower_lacks_them() {
    let mut rig = Rig::new([Link::new(10_000, 50); 3]);
    let recent_mib = |rig: &Rig, server: usize| rig.nodes[server].log().recent_bytes() as u64 / MIB;
    rig.links[1].is_cut = true;
    rig.nodes[0].on_unreachable(Time(rig.now_us), n(2));
    rig.take(24 * MIB);
    rig.run_for(10_000);
    assert_eq!([0, 2].map(|server| recent_mib(&rig, server)), [24, 0]);
    rig.links[1].is_cut = false;
    rig.run_under_load(0, 1, 0, 1_000_000);
    rig.propose(1);
    rig.run_for(10_000);
    assert_eq!([0, 1, 2].map(|server| recent_mib(&rig, server)), [0; 3]);
    assert_eq!(rig.largest_read_bytes, 0);
}

/// A follower that needs compacted entries receives a snapshot at the speed of its link, while new
/// proposals extend the log.
#[test]
#[ignore = "slow"]
fn snapshot_is_sent_at_link_speed() {
    for (mib_per_s, round_trip_ms) in
        [(1, 1), (10, 1), (10, 50), (100, 1), (100, 50), (1_000, 50), (500, 200)]
    {
        for load_percent in [0, 50] {
            check_snapshot(mib_per_s, round_trip_ms, load_percent);
        }
    }
}

/// Returns a rig whose second server has just been reconnected by `link`, and needs a snapshot that
/// takes five seconds to transmit.
fn needing_snapshot(link: Link) -> Rig {
    let fast = Link::new(10_000, 50);
    let mut rig = Rig::new([fast, link, fast]);
    rig.links[1].is_cut = true;
    rig.nodes[0].on_unreachable(Time(rig.now_us), n(2));
    rig.drain(n(1));
    rig.take(MIB);
    rig.compact(5 * link.bytes_per_s);
    rig.links[1].is_cut = false;
    rig
}

fn check_snapshot(mib_per_s: u64, round_trip_ms: u64, load_percent: u64) {
    let mut rig = needing_snapshot(Link::new(mib_per_s, round_trip_ms * 500));
    let applied = rig.leader().log().last_applied();
    let before_bytes = rig.links[1].sent_bytes;
    // The round trips of a heartbeat, an append probe and a snapshot probe, then the first chunk.
    let begins_us = Options::default().heartbeat_interval_us + 7 * round_trip_ms * 500;
    let load_bytes_per_s = mib_per_s * MIB * load_percent / 100;
    let behind_bytes = rig.state_bytes + load_bytes_per_s * begins_us / 1_000_000;
    let ideal_us = begins_us + behind_bytes * 1_000_000 / (mib_per_s * MIB - load_bytes_per_s);
    let took_us = rig.run_under_load(load_bytes_per_s, 1, begins_us, 10 * ideal_us + 10_000_000);
    let row = format!("{mib_per_s} MiB/s, {round_trip_ms} ms, a load of {load_percent} %");
    println!("{row}: {took_us} us of {ideal_us}, {:?}", rig.snapshots);
    assert!(took_us <= ideal_us * 12 / 10 + 10_000, "{row}: {took_us} us instead of {ideal_us}");
    assert_eq!(rig.snapshots.len(), 1, "{row}: one snapshot is enough");
    let needed = rig.log_bytes_after(applied);
    let needed_bytes = rig.state_bytes + needed as u64;
    let twice = (rig.links[1].sent_bytes - before_bytes).saturating_sub(needed_bytes);
    assert!(twice <= 64 << 10, "{row}: {twice} bytes were sent twice");
    let window_bytes =
        (mib_per_s * MIB * (2 * round_trip_ms).max(100) / 1_000 * 5 / 4).max(64 * MIB) + MIB;
    let waited_bytes = rig.links[1].max_waiting_bytes;
    assert!(waited_bytes <= window_bytes, "{row}: {waited_bytes} bytes waited");
}

/// Appends that are delayed by a five-second pause of the follower are not retransmitted: the
/// follower acknowledges them when it resumes.
#[test]
fn paused_follower_catches_up_without_retransmission() {
    let fast = Link::new(10_000, 50);
    let mut rig = Rig::new([fast, Link::new(10, 500), fast]);
    let load_bytes_per_s = 4 * MIB;
    rig.links[1].free_at_us = rig.now_us + 5_000_000;
    let before_bytes = rig.links[1].sent_bytes;
    let took_us = rig.run_under_load(load_bytes_per_s, 1, 5_000_000, 60_000_000);
    // 20 MiB have accumulated, and the load leaves 6 MiB/s of the link to send them.
    assert!((5_000_000..10_000_000).contains(&took_us), "{took_us}");
    let needed = rig.log_bytes_after(Index(0));
    assert!(rig.links[1].sent_bytes - before_bytes <= needed as u64, "nothing is sent twice");
}

/// With both followers behind slow links, a burst of proposals commits at the speed of the links,
/// and the next proposal commits promptly.
#[test]
fn burst_over_two_slow_links_commits_at_link_speed() {
    let slow = Link::new(10, 500);
    let mut rig = Rig::new([Link::new(10_000, 50), slow, slow]);
    rig.propose(512);
    let last = rig.leader().log().last_index();
    let took_us = rig.run_until(10_000_000, |rig| rig.leader().log().commit_index() >= last);
    assert!(took_us <= 3_900_000, "32 MiB take 3.2 s, not {took_us} us");
    rig.propose(1);
    let last = rig.leader().log().last_index();
    rig.run_until(1_000_000, |rig| rig.leader().log().commit_index() >= last);
}

/// After appends are lost in transit, the leader retransmits no more than the lost data.
#[test]
fn lost_appends_are_retransmitted_only_once() {
    let fast = Link::new(10_000, 50);
    let mut rig = Rig::new([fast, Link::new(100, 5_000), fast]);
    rig.propose(64);
    // All messages in flight are lost; later appends arrive.
    let lost: Vec<_> = rig
        .events
        .iter()
        .filter(|(_, event)| {
            matches!(
                event,
                Event::Arrives(Envelope { to, message: Message::AppendEntries { .. }, .. })
                    if *to == n(2)
            )
        })
        .map(|(&at, _)| at)
        .collect();
    let lost_bytes = rig.links[1].waiting_bytes;
    for at in lost {
        rig.events.remove(&at);
    }
    let before_bytes = rig.links[1].sent_bytes;
    rig.run_until(3_000_000, |rig| rig.has_all(1));
    let again = rig.links[1].sent_bytes - before_bytes;
    assert!(again <= lost_bytes, "{again} bytes for {lost_bytes} that were lost");
}

/// Each append behind a lost one reports the loss again, for as long as the link's queue lasts.
#[test]
fn a_gap_before_a_long_queue_is_filled_once() {
    let fast = Link::new(10_000, 50);
    let mut rig = Rig::new([fast, Link::new(1, 500), fast]);
    let before_bytes = rig.links[1].sent_bytes;
    for _ in 0..15 {
        rig.propose(1);
    }
    rig.lose_oldest();
    rig.run_until(30_000_000, |rig| rig.has_all(1));
    rig.run_for(10_000_000);
    assert_eq!((rig.links[1].sent_bytes - before_bytes) / rig.value.len() as u64, 16);
}

/// Probes accumulate in a stalled queue, and all of them then report the same loss.
#[test]
fn queued_probes_cause_one_retransmission() {
    let fast = Link::new(10_000, 50);
    let mut rig = Rig::new([fast, Link::new(1, 500), fast]);
    let before_bytes = rig.links[1].sent_bytes;
    rig.links[1].free_at_us = rig.now_us + 5_000_000;
    rig.propose(1);
    rig.lose_oldest();
    rig.run_for(10_000_000);
    assert!(rig.has_all(1));
    assert_eq!((rig.links[1].sent_bytes - before_bytes) / rig.value.len() as u64, 2);
}

#[test]
fn a_lost_retransmission_is_repeated() {
    let fast = Link::new(10_000, 50);
    let mut rig = Rig::new([fast, Link::new(1, 500), fast]);
    rig.propose(1);
    for _ in 0..3 {
        rig.lose_oldest();
        let before_bytes = rig.links[1].sent_bytes;
        rig.run_until(1_000_000, |rig| rig.links[1].sent_bytes > before_bytes);
    }
    rig.run_until(100_000, |rig| rig.has_all(1));
}

/// The follower discards the chunks behind a lost one, and each of them reports the loss.
#[test]
fn a_snapshot_goes_back_once_for_a_lost_chunk() {
    let mut rig = needing_snapshot(Link::new(4, 500));
    let before_bytes = rig.links[1].sent_bytes;
    rig.run_until(1_000_000, |rig| rig.links[1].waiting_bytes > 0);
    let discarded_bytes = rig.links[1].waiting_bytes;
    rig.lose_oldest();
    rig.run_until(60_000_000, |rig| rig.has_all(1));
    assert_eq!(rig.links[1].sent_bytes - before_bytes, rig.state_bytes + discarded_bytes);
}

/// On these links a chunk takes longer than the retransmission timeout, so the leader probes the
/// follower between any two reports of the same loss.
#[test]
fn a_snapshot_goes_back_once_on_a_link_that_is_slower_than_the_probes() {
    for kib_per_s in [400, 100, 10] {
        let mut rig = needing_snapshot(Link::new(1, 500));
        rig.links[1].bytes_per_s = kib_per_s << 10;
        let before_bytes = rig.links[1].sent_bytes;
        rig.run_until(1_000_000, |rig| rig.links[1].waiting_bytes > 0);
        let discarded_bytes = rig.links[1].waiting_bytes;
        rig.lose_oldest();
        rig.run_until(3_600_000_000, |rig| rig.has_all(1));
        let sent_bytes = rig.links[1].sent_bytes - before_bytes;
        assert_eq!(sent_bytes, rig.state_bytes + discarded_bytes, "{kib_per_s} KiB/s");
    }
}

#[test]
fn a_snapshot_goes_back_again_if_the_retransmitted_chunk_is_lost() {
    let mut rig = needing_snapshot(Link::new(1, 500));
    for _ in 0..3 {
        rig.run_until(8_000_000, |rig| rig.first_chunk().is_some());
        rig.events.remove(&rig.first_chunk().expect("it is in flight"));
    }
    rig.run_until(15_000_000, |rig| rig.has_all(1));
}

/// A follower that cannot store the snapshot, for example because its disk is full, does not keep
/// the leader sending it. It still catches up once it can.
#[test]
fn a_snapshot_that_keeps_failing_is_retried_with_backoff() {
    let mut rig = needing_snapshot(Link::new(1, 500));
    rig.links[1].bytes_per_s = 100 * MIB;
    rig.is_disk_full = true;
    let before_bytes = rig.links[1].sent_bytes;
    rig.run_for(60_000_000);
    let attempts = (rig.links[1].sent_bytes - before_bytes).div_ceil(rig.state_bytes);
    assert!((5..=12).contains(&attempts), "{attempts} attempts in a minute");
    rig.is_disk_full = false;
    rig.run_until(16_000_000, |rig| rig.has_all(1));
}
