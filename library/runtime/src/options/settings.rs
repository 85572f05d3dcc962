//! The fields of [`Options`], and the builder method for each.

use std::path::PathBuf;
use std::time::Duration;

use tenure_net::Url;
use tenure_net::tls::{TlsProtocol, TlsSettings};
use tenure_replica::{EarlyCommit, OptionNames};

use crate::host::Host;

/// Declares each setting as a documented method, and as a hidden field for Tenure's own crates.
/// With `as Into`, the method takes an optional value with or without `Some`.
macro_rules! settings {
    (@argument $type:ty) => { $type };
    (@argument $type:ty as Into) => { impl Into<$type> };
    ($($(#[$doc:meta])* $name:ident: $type:ty $(as $into:ident)?,)*) => {
        /// The settings of a member. Start from [`Options::new`].
        ///
        /// ```
        /// # use std::time::Duration;
        /// let cluster = "a=http://10.0.0.1:7000,b=http://10.0.0.2:7000";
        /// let options = tenure_runtime::Options::new("a", "a.data", cluster)
        ///     .election_timeout(Duration::from_secs(2))
        ///     .snapshot_entries(50_000);
        /// assert_eq!(options.check(), Ok(()));
        /// ```
        #[derive(Clone, Debug)]
        #[non_exhaustive]
        pub struct Options {
            $(#[doc(hidden)] pub $name: $type,)*
        }

        impl Options {$(
            $(#[$doc])*
            #[must_use]
            pub fn $name(self, value: settings!(@argument $type $(as $into)?)) -> Options {
                Options { $name: value.into(), ..self }
            }
        )*}
    };
}

settings! {
    /// The member's name, which identifies its entry in `initial_cluster`.
    name: String,
    /// The directory for the member's log and snapshots. It is created if it does not exist.
    data_dir: PathBuf,
    /// A separate directory for the WAL, for example on a dedicated disk. The same directory must
    /// be given at every start.
    log_dir: Option<PathBuf> as Into,
    /// The members of the cluster as `name=URL,name=URL`, with the schemes `http`, `https`, `unix`
    /// or `unixs`. (The protocol is not HTTP; `https` and `unixs` only select TLS.) `None` means a
    /// cluster of this member alone. After the first start, the membership comes from the log.
    initial_cluster: Option<String> as Into,
    /// A token that is hashed into the member and cluster ids, to distinguish clusters that have
    /// the same addresses.
    initial_cluster_token: Option<String> as Into,
    /// The URLs at which other members reach this member; by default its URLs in `initial_cluster`.
    initial_advertise_peer_urls: Option<Vec<Url>> as Into,
    /// The URLs at which this member listens for peers; by default its advertised URLs.
    listen_peer_urls: Option<Vec<Url>> as Into,
    /// The addresses at which the application serves clients. They are published in the member
    /// list.
    client_urls: Vec<String>,
    /// Whether this member joins the existing cluster of the members in `initial_cluster`, instead
    /// of bootstrapping a new cluster with them. The member must have been
    /// [added](crate::Member::add_member) first.
    join_existing: bool,
    /// Whether a member that is alone in `initial_cluster` may create a new, empty cluster. Set it
    /// only for the first start: a member that had lost its data directory would otherwise serve an
    /// empty state. Several founders need no such option, because they check each other.
    bootstrap_alone: bool,
    /// Whether a majority of the members in `initial_cluster` may create a new, empty cluster after
    /// waiting 5 s for the others. By default all of them must start. Set it only for the first
    /// start: a majority that had lost its data would otherwise serve an empty state.
    bootstrap_with_majority: bool,
    /// Whether a member that has lost its data directory and its database, or only its database, is
    /// replaced at its start. Set it on all members.
    ///
    /// The member asks the leader to remove it, and to add a new member at its
    /// URLs, which needs a quorum without it. Only then it moves the rest of its data aside, and
    /// joins. It never votes under its old id. If no other member responds, it begins like a
    /// founder, stops when they recognize it, and is replaced at its next start.
    /// If the leader crashes between the two steps, the start fails until you have added the
    /// member. A separate `log_dir` is renamed too, so it must not be a mount point.
    replace_if_lost: bool,
    /// Whether this member becomes the only member of its cluster, keeping its whole log. This is
    /// for disaster recovery after the permanent loss of a quorum. The option takes effect once,
    /// and again only after a start without it.
    force_new_cluster: bool,
    /// The name of a log entry to skip, as the error of the member's last run gives it. By default
    /// it is the value of the environment variable `TENURE_SKIP_ENTRY`.
    ///
    /// If the state machine has failed or hung at that entry in the last run, the member promises
    /// never to apply it. The entry is skipped once all members have reported the same, or with
    /// [`force_new_cluster`](Self::force_new_cluster()). Otherwise the option has no effect.
    skip_entry: Option<String> as Into,
    /// Whether this member dials the other members at their URLs in `initial_cluster`, instead of
    /// those in the member list. This is for a cluster whose members have moved together, and
    /// cannot elect a leader. Stop the processes at the old addresses first. Once the cluster
    /// serves, [update the member list](crate::Member::update_member), and unset the option.
    members_have_moved: bool,
    /// Certificates for `https` and `unixs`, which need the Cargo feature `tls`. With a trusted CA,
    /// members authenticate each other (mTLS). Without TLS, anybody who can reach the peer port can
    /// read and change the state.
    tls: TlsSettings,
    /// TLS versions and cipher suites.
    tls_protocol: TlsProtocol,
    /// Whether `SO_REUSEPORT` is set on the peer listeners.
    #[doc(hidden)]
    reuse_port: bool,
    /// Whether two members that cannot reach each other communicate through a third; true by
    /// default. All three need this option.
    peer_relay: bool,
    /// The interval between a leader's heartbeats; 100 ms by default.
    heartbeat_interval: Duration,
    /// The maximum time that a follower waits for its leader before it starts an election; 1 s by
    /// default, and at least five heartbeat intervals. Requests time out after two election
    /// timeouts plus `request_timeout`.
    election_timeout: Duration,
    /// The time that proposals and reads may take in addition to two election timeouts, before they
    /// time out; 5 s by default.
    request_timeout: Duration,
    /// Whether a follower starts an election before its election timeout when the leader's regular
    /// heartbeats stop.
    #[doc(hidden)]
    suspect_silent_leader: bool,
    /// Whether a member that has just started campaigns after only one or two heartbeat intervals
    /// without a leader, instead of a full election timeout.
    #[doc(hidden)]
    campaign_at_start: bool,
    /// Whether leadership moves automatically away from a member with a slow network, disk or CPU,
    /// and to one with a higher [priority](crate::Member::set_election_priority); true by default.
    /// If false, this member is neither the source nor the target of such transfers.
    leader_placement: bool,
    /// The conditions under which this member, as the leader, lets its followers serve writes and
    /// reads in one round trip instead of two; [`EarlyCommit::Auto`] by default.
    early_commit: EarlyCommit,
    /// The maximum size of an encoded command, in bytes; 16 MiB by default, and at most 48 MiB.
    max_command_bytes: usize,
    /// The maximum number of learners that wait for a manual promotion; 1 by default.
    max_learners: usize,
    /// The maximum number of [read replicas](crate::Member::add_read_replica); 8 by default.
    max_read_replicas: usize,
    /// The storage quota, in bytes; none by default. Commands that need space are rejected while
    /// `StateMachine::size_bytes` exceeds the quota.
    #[doc(hidden)]
    quota_bytes: Option<u64> as Into,
    /// The number of entries between two snapshots; 10,000 by default. Each member deviates from it
    /// by up to an eighth, so that the members do not take their snapshots at the same time.
    snapshot_entries: u64,
    /// The number of entries that are retained before a snapshot, for lagging followers; 5,000 by
    /// default.
    catch_up_entries: u64,
    /// The maximum size of the log, in bytes, that is retained until a continuous backup (the crate
    /// `tenure-backup`) has uploaded it; 0 by default. Beyond this limit, or on a full disk, the
    /// log is compacted anyway, and the backup has a gap.
    max_backup_lag_bytes: u64,
    /// A snapshot is taken early when it would free this many bytes of
    /// memory by moving data to files; 32 MiB by default.
    #[doc(hidden)]
    max_unsaved_bytes: u64,
    /// The size to which the log's segment files grow, in bytes; 24 MiB by default. Disk space for
    /// two segments is reserved from the start.
    log_segment_bytes: u64,
    /// The disk space that is reserved for the next snapshot, in bytes; 16 MiB by default.
    disk_reserve_bytes: u64,
    /// The time between two scrubs; 6 hours by default, and zero disables scrubbing. A scrub
    /// verifies the files of the newest snapshot at up to 20 MiB/s. The first scrub begins ten
    /// seconds after the start.
    scrub_interval: Duration,
    /// An upper limit on the [`StateMachine::FEATURE_LEVEL`](crate::StateMachine::FEATURE_LEVEL)
    /// that this member announces; no limit by default. While any member is limited to the previous
    /// release's level, the cluster's level does not rise, and every member can be rolled back.
    max_feature_level: u8,
    /// An upper limit on the library level that this member announces; no limit by default. Version
    /// 0.2 of this library has level 1, and version 0.3 has level 2.
    ///
    /// The cluster's library level rises once all members run the same release, and none is limited
    /// by this option or to an older feature level. No member can go back to an older library then.
    max_library_level: u8,
    /// Whether the member announces one more peer protocol version and feature level than it has,
    /// so that tests can upgrade to a release that does not exist yet.
    #[doc(hidden)]
    imitates_next_release: bool,
    /// Whether a leader steps down when its disk or its links stall. Only the control of a fault
    /// map does not.
    #[doc(hidden)]
    steps_down_at_stall: bool,
    /// The maximum number of events, of all types, by which a
    /// [subscriber](crate::Member::subscribe) may fall behind; 4,096 by default. The value is
    /// rounded up to a power of two.
    max_queued_events: usize,
    /// The number of the latest events that the member keeps in memory, so that a
    /// [feed](crate::Member::feed) can resume before them; 16,384 by default.
    max_retained_events: usize,
    /// The maximum number of inbound connections, per listener, from servers that are not known to
    /// be members; 32 by default.
    #[doc(hidden)]
    max_unknown_peers: usize,
    /// The maximum number of concurrent handshakes per peer listener; 64 by default.
    #[doc(hidden)]
    max_handshakes: usize,
    /// The names by which errors and log lines refer to these options; [`OptionNames::DEFAULT`] by
    /// default. The names of the TLS settings are in `tls_protocol`.
    option_names: &'static OptionNames,
    /// The environment in which the member runs: the operating system by default, or a
    /// [simulation](crate::simulation).
    host: Host,
}
