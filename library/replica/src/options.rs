//! The settings.

use crate::FeatureLevel;

/// Settings of a [`Replica`](crate::Replica). Durations are in microseconds.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Options {
    /// The settings of Raft.
    pub raft: tenure_raft::Options,
    /// A limit on the feature level of the state machine. Members of a new version with the old
    /// level can still be downgraded.
    pub feature_level: FeatureLevel,
    /// How long a new founder waits for the other founders before it takes part in Raft. It learns
    /// of them by [`Replica::on_hello`](crate::Replica::on_hello). With 0 it does not wait.
    /// Otherwise an empty member also votes for a candidate with entries only if all founders have
    /// accepted it, so added members must begin as learners.
    pub bootstrap_timeout_us: u64,
    /// How long it waits in any case, so that members that were added later have time to connect to
    /// it.
    pub bootstrap_listen_us: u64,
    /// Whether a follower suspects a punctual leader that has fallen silent before the election
    /// timeout. It then acts as after [`Replica::on_unreachable`](crate::Replica::on_unreachable).
    pub suspects_silent_leader: bool,
    /// The request timeout. The outcome of a request that times out may be unknown.
    pub request_timeout_us: u64,
    /// A read index request is repeated if the leader has not answered it after this time.
    pub read_retry_us: u64,
    /// When none of the forwarded writes has finished for this long, the leader is asked which of
    /// them it lacks; the wait is doubled each time. A change of the members is requested again
    /// after the same time. Each is still executed only once.
    pub forward_repeat_us: u64,
    /// How many bytes of forwarded writes may be pending at the leader (one more write is
    /// accepted).
    pub max_forwarded_bytes: usize,
    /// A write that the leader refused is offered again after this time.
    pub forward_retry_us: u64,
    /// How many members may be learners that wait to be promoted by hand. (etcd's bound; each costs
    /// the leader as much as a voter.)
    pub max_learners: usize,
    /// How many requests may wait; more are refused.
    pub max_requests: usize,
    /// The most bytes of forwarded writes in one message (one write may be larger).
    pub max_forward_bytes: usize,
    /// The most bytes of entries in one write to the log (one entry may be larger).
    pub max_write_bytes: usize,
    /// A checkpoint is taken after this many entries…
    pub checkpoint_entries: u64,
    /// …or this many bytes, whichever comes first. An entry counts with its size, or with what it
    /// adds to the state.
    pub checkpoint_bytes: u64,
    /// A checkpoint is also taken, without delay, at this many [unsaved
    /// bytes](crate::capability::Files::unsaved_bytes). At three times as many, apply waits for it.
    pub max_unsaved_bytes: u64,
    /// The time between two passes of the scrub, which verifies the checksums of the newest
    /// checkpoint's files; 0 for never. The first pass begins soon after the start.
    pub scrub_interval_us: u64,
    /// A checkpoint is written completely when the files of the last one hold more than twice the
    /// live data plus this many bytes.
    pub max_dead_checkpoint_bytes: u64,
    /// While a checkpoint is being sent to a follower, the next one waits until the log has grown
    /// by this many times the usual amount: otherwise they would slow each other down.
    pub max_checkpoint_delay: u64,
    /// This much of the space reserved for the next checkpoint is for writes that are accepted
    /// while clients' puts are refused: deletes, and writes that were already pending.
    pub reserve_bytes: u64,
    /// How often a member that is low on space checks its disk again and tells the others.
    pub space_retry_us: u64,
    /// When the state takes more than this, the member counts as one without space: clients' puts
    /// are refused once such members are too many. Not 0; none for no limit.
    pub quota_bytes: Option<u64>,
    /// How often a leader broadcasts the last durable log index of each member.
    pub acknowledged_us: u64,
    /// After every this many entries the members compare their states. 0 for never.
    pub compare_entries: u64,
    /// This many entries before a checkpoint stay in the log, for followers that are a little
    /// behind…
    pub catch_up_entries: u64,
    /// …but no more than this many bytes of them.
    pub catch_up_bytes: u64,
    /// The part of the log that a reachable follower needs also stays; if the follower is being
    /// sent a checkpoint, that is the log after this checkpoint. At most twice the size of the
    /// state and at most this many bytes stay. (Otherwise a follower would never catch up if
    /// sending it a checkpoint takes longer than the time between two checkpoints.)
    pub max_held_log_bytes: u64,
    /// The entries that are not [archived](crate::Replica::on_archived) yet stay too, up to this
    /// many bytes. 0 without an archive.
    pub max_unarchived_bytes: u64,
    /// The wall clock at this start, since 1970; zero if it is not known. The terms of a restored
    /// or forced cluster begin above those of all that began earlier.
    pub unix_time: std::time::Duration,
}

impl Options {
    /// For how long a member must have been without a leader before it listens to servers that are
    /// not members as far as it knows. Elections take less time, so this is for a member that is so
    /// far behind that all members it knows are gone.
    pub(crate) fn unknown_peer_timeout_us(&self) -> u64 {
        4 * self.raft.election_timeout_us
    }
}

impl Options {
    /// The distance between two marks of the log's size.
    pub(crate) fn log_mark_bytes(&self) -> u64 {
        const LEAST_BYTES: u64 = 256;
        (self.max_held_log_bytes / 4_096).min(self.catch_up_bytes / 64).max(LEAST_BYTES)
    }

    /// How much of the log stays for a follower, if the state has this many bytes: sending more log
    /// than this would take longer than sending the state.
    pub(crate) fn held_log_bytes(&self, state_bytes: u64) -> u64 {
        state_bytes.saturating_mul(2).max(self.checkpoint_bytes).min(self.max_held_log_bytes)
    }
}

impl Default for Options {
    /// Requests time out after 7 s. A checkpoint every 10,000
    /// entries, 5,000 entries kept. The log of a follower that needs it may grow to 1 GiB.
    fn default() -> Options {
        Options {
            raft: tenure_raft::Options::default(),
            feature_level: FeatureLevel::MAX,
            bootstrap_timeout_us: 0,
            bootstrap_listen_us: 250_000,
            suspects_silent_leader: false,
            request_timeout_us: 7_000_000,
            read_retry_us: 500_000,
            forward_repeat_us: 500_000,
            max_forwarded_bytes: 16 << 20,
            forward_retry_us: 10_000,
            max_learners: 1,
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
            compare_entries: 1_024,
            catch_up_entries: 5_000,
            catch_up_bytes: 64 << 20,
            max_held_log_bytes: 1 << 30,
            max_unarchived_bytes: 0,
            unix_time: std::time::Duration::ZERO,
        }
    }
}
