//! Draws the sizes and times among the members' options. The module `modes` of `tenure-sim-cluster`
//! sets those that switch a mechanism on or off.

use tenure_replica::Options;
use tenure_sim_cluster::Random;

use super::{MILLISECOND_US, SECOND_US};

/// A snapshot chunk size that is large enough for most checkpoints of a run to fit into one chunk.
const LARGE_CHUNK_BYTES: usize = 256 << 10;
/// The default time between two passes of the scrub, in microseconds. A run sees only the first.
const RARE_SCRUB_US: u64 = 6 * 3_600 * SECOND_US;

/// Draws the options of the replicas.
pub(super) fn draw(random: &mut Random) -> Options {
    let (election_ms, heartbeat_ms) =
        random.pick(&[(1_000, 100), (1_000, 100), (300, 50), (150, 25), (2_000, 500)]);
    let election_timeout_us = election_ms * MILLISECOND_US;
    let heartbeat_interval_us = heartbeat_ms * MILLISECOND_US;
    Options {
        raft: raft_options(random, election_timeout_us, heartbeat_interval_us),
        request_timeout_us: random.pick(&[2, 3, 7]) * election_timeout_us,
        read_retry_us: election_timeout_us / 2,
        forward_repeat_us: election_timeout_us / 2,
        max_forwarded_bytes: random.pick(&[1, 500, 16 << 20]),
        max_read_replicas: 2,
        max_requests: random.pick(&[4, 1 << 16]),
        max_forward_bytes: random.pick(&[1, 200, 1 << 20]),
        max_write_bytes: random.pick(&[1, 300, 8 << 20]),
        checkpoint_entries: random.pick(&[10, 50, 300, 100_000]),
        checkpoint_bytes: random.pick(&[2_000, 64 << 20]),
        max_dead_checkpoint_bytes: random.pick(&[0, 2_000, 1 << 20]),
        max_unsaved_bytes: random.pick(&[2_000, 20_000, 32 << 20]),
        scrub_interval_us: random.pick(&[3 * SECOND_US, RARE_SCRUB_US]),
        max_checkpoint_delay: random.pick(&[1, 8, 100]),
        reserve_bytes: random.pick(&[500, 4_000, 16 << 20]),
        space_retry_us: random.pick(&[100 * MILLISECOND_US, SECOND_US]),
        // Every quota leaves room for the tombstones of all keys, which stay until a compaction.
        quota_bytes: random.chance(220_000).then(|| random.pick(&[10_000, 30_000])),
        compare_entries: 64,
        catch_up_entries: random.pick(&[0, 5, 100]),
        catch_up_bytes: random.pick(&[0, 2_000, 64 << 20]),
        max_held_log_bytes: random.pick(&[10_000, 1 << 30]),
        ..Options::default()
    }
}

fn raft_options(
    random: &mut Random,
    election_timeout_us: u64,
    heartbeat_interval_us: u64,
) -> tenure_raft::Options {
    tenure_raft::Options {
        election_timeout_us,
        election_spread_us: random.pick(&[
            election_timeout_us / 50,
            election_timeout_us / 5,
            election_timeout_us,
            election_timeout_us,
        ]),
        heartbeat_interval_us,
        broken_connection_spread_us: random.pick(&[
            0,
            election_timeout_us / 50,
            election_timeout_us / 10,
        ]),
        disk_stall_timeout_us: 2 * election_timeout_us,
        read_overlap_us: random.pick(&[0, 1_000, SECOND_US]),
        max_append_bytes: random.pick(&[1, 500, 1 << 20]),
        max_inflight_messages: random.pick(&[1, 3, 256]),
        max_inflight_bytes: random.pick(&[100, 2_000, 16 << 20]),
        max_uncommitted_bytes: random.pick(&[1_000, 64 << 20]),
        max_apply_bytes: random.pick(&[1, 1_000, 4 << 20]),
        max_recent_bytes: random.pick(&[0, 2_000, 32 << 20]),
        max_backlog_bytes: random.pick(&[10_000, 128 << 20, 128 << 20, 128 << 20]),
        max_out_of_order_bytes: random.pick(&[0, 2_000, 4 << 20]),
        snapshot_chunk_bytes: random.pick(&[1_000, 10_000, LARGE_CHUNK_BYTES]),
        max_waiting_reads: random.pick(&[1, 1 << 16]),
        ..tenure_raft::Options::default()
    }
}
