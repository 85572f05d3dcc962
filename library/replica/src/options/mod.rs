//! The settings of a replica.

mod early_commit;
mod names;

pub use self::early_commit::EarlyCommit;
pub use self::names::OptionNames;
use crate::placement::types::LeaderPlacement;
use crate::skip::EntryName;
use crate::{FeatureLevel, LibraryLevel};

/// Settings of a [`Replica`](crate::Replica). Durations are in microseconds.
#[derive(Clone, PartialEq, Eq, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is a setting")]
pub struct Options {
    /// The settings of Raft.
    pub raft: tenure_raft::Options,
    /// An upper limit on the state machine's feature level. While members of a new release are
    /// limited to the old level, they can still be downgraded.
    pub feature_level: FeatureLevel,
    /// An upper limit on the library level, with the same purpose. A member that is limited to an
    /// older feature level keeps the library level from rising too.
    pub library_level: LibraryLevel,
    /// Whether the member supports an artificial feature level above the state machine's, which
    /// adds no command. Only tests of upgrades set this.
    #[doc(hidden)]
    pub imitates_next_release: bool,
    /// The maximum time that a new founder waits for the other founders before it takes part in
    /// Raft; 0 disables the wait. A founder is one of the cluster's initial members, and is new
    /// until it has voted or followed a leader.
    ///
    /// The founder learns of the others through [`Replica::on_hello`](crate::Replica::on_hello).
    /// With a non-zero value, a member with an empty log also refuses to vote for a candidate with
    /// entries until it has completed a handshake with all founders. Members that are added later
    /// must therefore begin as learners.
    pub bootstrap_timeout_us: u64,
    /// The minimum time that an initial member of a new cluster waits before it takes part in Raft,
    /// even if all other initial members have responded. If the cluster in fact exists already, the
    /// wait gives members that were added later time to connect.
    pub bootstrap_listen_us: u64,
    /// Whether a majority of the founders may elect the first leader of an empty cluster after
    /// `bootstrap_timeout_us`. Otherwise each needs a handshake with all others, because a majority
    /// that has lost its data would begin a second cluster.
    pub bootstrap_with_majority: bool,
    /// Whether a follower suspects its leader before the election timeout, when heartbeats that
    /// were regular stop arriving. A suspicion has the same effect as
    /// [`Replica::on_unreachable`](crate::Replica::on_unreachable).
    pub suspect_silent_leader: bool,
    /// The conditions under which this member, as the leader, lets its followers commit early.
    pub early_commit: EarlyCommit,
    /// The request timeout. The outcome of a request that times out may be unknown.
    pub request_timeout_us: u64,
    /// The time after which a read index request is retried if the leader has not responded.
    pub read_retry_us: u64,
    /// The time without progress after which a follower probes the leader for lost forwarded
    /// writes. It doubles with each probe.
    ///
    /// Membership changes and repair requests are resent at this interval too, overdue repair
    /// requests with backoff. A write or change that is resent is still executed at most once.
    pub forward_repeat_us: u64,
    /// The maximum size of the forwarded writes that a member may have in flight to the leader, in
    /// bytes. The last write may exceed the limit.
    pub max_forwarded_bytes: usize,
    /// The delay before a write is retried if it was not sent, or its receiver was not the leader
    /// or was transferring leadership.
    pub forward_retry_us: u64,
    /// The maximum number of learners that wait for a manual promotion. As in etcd, the number is
    /// limited because each learner costs the leader as much as a voter.
    pub max_learners: usize,
    /// The part that the member takes in moving leadership away from slow members, and to members
    /// with a higher [election priority](crate::MemberInfo::election_priority).
    pub leader_placement: LeaderPlacement,
    /// Whether the highest member id wins among equal election priorities. Ids are hashes or
    /// random, so this spreads the leaders of many Raft groups over their processes.
    pub spread_leaders: bool,
    /// The maximum number of [read replicas](tenure_raft::Learner::Stays); 0 allows none. The
    /// leader sends every entry to each of them.
    pub max_read_replicas: usize,
    /// The maximum number of pending writes, and separately of pending reads. Further requests are
    /// rejected.
    pub max_requests: usize,
    /// The maximum size of the forwarded writes in one message, in bytes. A single write may be
    /// larger.
    pub max_forward_bytes: usize,
    /// The approximate maximum size of the entries in one write to the log, in bytes.
    pub max_write_bytes: usize,
    /// The number of applied entries after which a checkpoint is taken, unless `checkpoint_bytes`
    /// is reached first.
    pub checkpoint_entries: u64,
    /// The number of applied bytes after which a checkpoint is taken, unless `checkpoint_entries`
    /// is reached first. An entry counts with its size or the growth of the state, whichever is
    /// larger.
    pub checkpoint_bytes: u64,
    /// A checkpoint is taken without delay when it would free this many bytes of the state
    /// machine's memory (unsaved bytes). At three times
    /// this number, apply waits for the checkpoint.
    pub max_unsaved_bytes: u64,
    /// The time between two passes of the scrub, which verifies the checksums of the newest
    /// checkpoint's files; 0 disables the scrub. The first pass begins soon after the start.
    pub scrub_interval_us: u64,
    /// The allowance for obsolete data in a checkpoint, in bytes. If an incremental checkpoint
    /// would be larger than twice the live data plus this allowance, the whole state is written
    /// instead.
    pub max_dead_checkpoint_bytes: u64,
    /// The factor by which `checkpoint_entries` and `checkpoint_bytes` are multiplied while a
    /// checkpoint is being sent to a follower. Without the delay, the transfer and the next
    /// checkpoint would slow each other down. A transfer to a read replica delays no checkpoint.
    pub max_checkpoint_delay: u64,
    /// The extra disk space that is reserved beyond the size of the next checkpoint, in bytes. It
    /// is for writes that are still accepted when the disk is low on space: deletes, and writes
    /// that were already pending.
    pub reserve_bytes: u64,
    /// The interval at which a member that is low on disk space tries again to reserve space for
    /// its next checkpoint, and reports the shortage to its peers.
    pub space_retry_us: u64,
    /// The maximum size of the state in bytes, or `None` for no limit. Must not be 0.
    ///
    /// A member whose state is larger counts as lacking space. Commands that need space are
    /// rejected once the members with space no longer form a quorum.
    pub quota_bytes: Option<u64>,
    /// The interval at which a leader broadcasts the last durable log index of each member, and a
    /// follower matches its log against the leader's again.
    pub acknowledged_us: u64,
    /// Whether the member stores its commit index, and matches its log against each leader's. Both
    /// protect it from peers that were rolled back. Turn this off only to demonstrate plain Raft.
    pub detect_forks: bool,
    /// The number of entries between two comparisons of the members' state hashes; 0 disables the
    /// comparison.
    pub compare_entries: u64,
    /// The cluster time after a command within which the members compare their state hashes too; 0
    /// disables that. It must be the same on all members.
    pub compare_interval_us: u64,
    /// The entries that this member has promised [never to apply](crate::skip).
    pub refused: Vec<EntryName>,
    /// The number of entries that stay in the log although a checkpoint covers them, for followers
    /// that are slightly behind.
    pub catch_up_entries: u64,
    /// The maximum total size of the entries that `catch_up_entries` keeps, in bytes. A lagging
    /// read replica is never kept more than this.
    pub catch_up_bytes: u64,
    /// The maximum size of the log that is kept for a reachable follower that needs more entries
    /// than `catch_up_entries` keeps, in bytes.
    ///
    /// This part of the log is also limited to four times the size of the state, or to
    /// `checkpoint_bytes` if that is more. A follower that is receiving a checkpoint needs the log
    /// after that checkpoint. Without that log, the follower would never catch up if a transfer
    /// takes longer than the time between two checkpoints.
    pub max_held_log_bytes: u64,
    /// The maximum size of the entries that stay in the log because the continuous backup has not
    /// [archived](crate::Replica::on_archived) them yet, in bytes. Use 0 if there is no continuous
    /// backup.
    pub max_backup_lag_bytes: u64,
    /// The wall-clock time of this start, since the Unix epoch; zero if unknown. A cluster that is
    /// restored from a backup, or created by `force_new_cluster`, derives its first term from this
    /// time, so that its terms are above those of all clusters that began earlier.
    pub unix_time: std::time::Duration,
}

impl Options {
    /// The time that a member must have been without a leader before it accepts messages from
    /// servers that are not in its configuration. Elections take less time, so this affects only a
    /// member that is so far behind that all members it knows are gone.
    pub(crate) fn unknown_peer_timeout_us(&self) -> u64 {
        4 * self.raft.election_timeout_us
    }
}

impl Options {
    /// The interval, in bytes of log, at which `LogSize` records the cumulative size of the log.
    pub(crate) fn log_mark_bytes(&self) -> u64 {
        const MIN_BYTES: u64 = 256;
        (self.max_held_log_bytes / 4_096).min(self.catch_up_bytes / 64).max(MIN_BYTES)
    }

    /// Returns the maximum size of the log that is held for a lagging follower, given the size of
    /// the state. Beyond this size, a snapshot is the faster way to catch up.
    ///
    /// Under heavy writes, a snapshot itself leaves the follower about twice the state's size
    /// behind. The limit must be well above that, or one snapshot would follow another.
    pub(crate) fn held_log_bytes(&self, state_bytes: u64) -> u64 {
        state_bytes.saturating_mul(4).max(self.checkpoint_bytes).min(self.max_held_log_bytes)
    }
}

impl Default for Options {
    /// Returns the default options. Requests time out after 7 s, a checkpoint is taken every 10,000
    /// entries, and 5,000 entries are kept after compaction. Up to 1 GiB of log is held for a
    /// lagging follower.
    fn default() -> Options {
        Options {
            raft: tenure_raft::Options::default(),
            feature_level: FeatureLevel::MAX,
            library_level: LibraryLevel::LATEST,
            imitates_next_release: false,
            bootstrap_timeout_us: 0,
            bootstrap_listen_us: 250_000,
            bootstrap_with_majority: false,
            suspect_silent_leader: false,
            early_commit: EarlyCommit::Off,
            request_timeout_us: 7_000_000,
            read_retry_us: 500_000,
            forward_repeat_us: 500_000,
            max_forwarded_bytes: 16 << 20,
            forward_retry_us: 10_000,
            max_learners: 1,
            leader_placement: LeaderPlacement::Off,
            spread_leaders: false,
            max_read_replicas: 8,
            max_requests: 1 << 16,
            max_forward_bytes: 1 << 20,
            max_write_bytes: 8 << 20,
            checkpoint_entries: 10_000,
            checkpoint_bytes: 64 << 20,
            max_unsaved_bytes: 32 << 20,
            scrub_interval_us: 0,
            max_dead_checkpoint_bytes: 1 << 20,
            max_checkpoint_delay: 8,
            reserve_bytes: 16 << 20,
            space_retry_us: 1_000_000,
            quota_bytes: None,
            acknowledged_us: 1_000_000,
            detect_forks: true,
            compare_entries: 1_024,
            compare_interval_us: 30_000_000,
            refused: Vec::new(),
            catch_up_entries: 5_000,
            catch_up_bytes: 64 << 20,
            max_held_log_bytes: 1 << 30,
            max_backup_lag_bytes: 0,
            unix_time: std::time::Duration::ZERO,
        }
    }
}
