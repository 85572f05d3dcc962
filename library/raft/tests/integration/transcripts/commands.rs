//! The commands that a transcript can use.

/// A command of a transcript. Servers are given by their numbers, and times are in milliseconds.
/// The *wire* is the list of messages that were sent but not yet delivered.
#[derive(goldenscript::Command)]
pub(crate) enum Command {
    /// Creates a new cluster: `cluster nodes=3`, or
    /// `cluster configuration="{n1 n2 & n3}" max_append_bytes=1`. `also="4 5"` adds servers that
    /// are not members yet.
    Cluster(#[arg(key, many, optional)] Vec<(String, String)>),
    /// Restarts a server with the given content on its disk:
    /// `server 2 terms="1 1 4" term=7 voted=3`, or `server 2 entries="1@1 2@1=x"`.
    Server(u64, #[arg(key, many, optional)] Vec<(String, String)>),

    /// Fires a server's election timeout: `campaign 1`.
    Campaign(u64),
    /// Fires a server's election timeout and delivers all messages; the server must win: `elect 1`.
    Elect(u64),
    /// Makes a server win an election, but delivers only the election's messages, so that its first
    /// appends stay undelivered: `win 1`.
    Win(u64),
    /// Advances the clock to a leader's next deadline, usually that of a heartbeat: `heartbeat 1`.
    Heartbeat(u64),
    /// Advances the clock and fires all deadlines on the way, without delivering messages:
    /// `time 250`.
    Time(u64),
    /// Advances the clock by the given milliseconds, fires all deadlines on the way, and delivers
    /// every message immediately: `run 250`.
    Run(u64),
    /// Advances the clock without firing any deadline, as if all servers were paused: `pause 250`.
    Pause(u64),

    /// Proposes commands at a server as one batch: `propose 1 a b=2`.
    Propose(u64, #[arg(optional)] Vec<String>, #[arg(key, many, optional)] Vec<(String, String)>),
    /// Requests a read index at a server: `read 2`.
    Read(u64),
    /// Enables or disables early commit at a server: `early-commit 1 true`.
    #[command(name = "early-commit")]
    EarlyCommit(u64, bool),
    /// Transfers leadership from the first server to the second: `transfer 1 2`.
    Transfer(u64, u64),
    /// Starts a membership change at a leader: `change 1 "{n1 n2 + n3!}"`, or
    /// `change 1 "{n1}" force=true`.
    Change(u64, String, #[arg(key, many, optional)] Vec<(String, String)>),
    /// Reports to the first server that its connection to the second broke: `unreachable 2 1`.
    Unreachable(u64, u64),

    /// Prints the undelivered messages: `wire`.
    Wire,
    /// Delivers the selected messages among those sent so far, in order: `deliver` (all),
    /// `deliver 1 2` (from 1 to 2), or `deliver to=2 kind=Heartbeat first=1`.
    Deliver(#[arg(optional)] Vec<u64>, #[arg(key, many, optional)] Vec<(String, String)>),
    /// Drops undelivered messages. The arguments select them as in the `deliver` command.
    Drop(#[arg(optional)] Vec<u64>, #[arg(key, many, optional)] Vec<(String, String)>),
    /// Adds copies of undelivered messages to the end of the delivery queue. The arguments select
    /// them as in the `deliver` command.
    Duplicate(#[arg(optional)] Vec<u64>, #[arg(key, many, optional)] Vec<(String, String)>),
    /// Moves undelivered messages to the end of the delivery queue, in reverse order. The arguments
    /// select them as in the `deliver` command.
    Reorder(#[arg(optional)] Vec<u64>, #[arg(key, many, optional)] Vec<(String, String)>),
    /// Delivers a handwritten message: `receive "n1@1 → n2 AppendEntries 0@0 [1@1] commit 0"`.
    Receive(String),
    /// Delivers messages, including the resulting ones, until none is left: `stabilize`.
    Stabilize,
    /// Cuts all links between the given servers and the others: `partition 1 2`.
    Partition(Vec<u64>),
    /// Drops all future messages from the first server to the second: `cut 1 2`.
    Cut(u64, u64),
    /// Restores all links: `heal`.
    Heal,

    /// Crashes a server as in a power failure: `crash 1`.
    Crash(u64),
    /// Starts a crashed server from its disk: `restart 1`.
    Restart(u64),
    /// Suspends a server's disk: `hold-disk 1`. Its writes then wait for the `persist` command, and
    /// the reads of its log for `release-disk`.
    #[command(name = "hold-disk")]
    HoldDisk(u64),
    /// Sets the latency of a server's writes, which then complete during `time` and `run`:
    /// `slow-disk 1 300`.
    #[command(name = "slow-disk")]
    SlowDisk(u64, u64),
    /// Makes the oldest write that waits on a server's suspended disk (see `hold-disk`) durable,
    /// and sends its messages: `flush 1`. Only the `persist` command reports the write to the node.
    Flush(u64),
    /// Completes the oldest write that waits on a server's suspended disk (see `hold-disk`), or a
    /// given number of writes, and reports the last one to the node: `persist 1`, or `persist 1 2`.
    Persist(u64, Option<usize>),
    /// Merges the writes that wait on a server's suspended disk (see `hold-disk`) into one:
    /// `merge-writes 1`.
    #[command(name = "merge-writes")]
    MergeWrites(u64),
    /// Resumes a disk that `hold-disk` suspended, and completes its waiting writes one by one, then
    /// its waiting reads: `release-disk 1`.
    #[command(name = "release-disk")]
    ReleaseDisk(u64),
    /// Takes a snapshot of a server's applied state: `snapshot 1`.
    Snapshot(u64),
    /// Compacts a server's log up to its snapshot, or up to a given index: `compact 1`, or
    /// `compact 1 5`.
    Compact(u64, Option<u64>),
    /// Makes each of a leader's reads of snapshot chunks wait for a `load` command:
    /// `hold-chunks 1`.
    #[command(name = "hold-chunks")]
    HoldChunks(u64),
    /// Completes a leader's oldest read of a snapshot chunk that `hold-chunks` has delayed, so that
    /// the chunk is sent: `load 1`.
    Load(u64),
    /// Makes a server wait for a `store` command before it stores each received snapshot chunk, and
    /// before it installs the snapshot: `hold-snapshots 3`.
    #[command(name = "hold-snapshots")]
    HoldSnapshots(u64),
    /// Performs a server's next step that `hold-snapshots` has delayed, which stores a snapshot
    /// chunk or installs the snapshot: `store 3`.
    Store(u64),
    /// Fails a server's next step that `hold-snapshots` has delayed: the chunk cannot be stored, or
    /// the complete snapshot is corrupt: `damage 3`.
    Damage(u64),

    /// Prints the role, term and indexes of all servers, or of one: `status`, or `status 1`.
    Status(Option<u64>),
    /// Prints the log entries of all servers, or of one: `log`, or `log 1`.
    Log(Option<u64>),
    /// Prints the cluster time and the entries' timestamps, in seconds, of all servers or of one:
    /// `times`, or `times 1`.
    Times(Option<u64>),
    /// Prints the terms of every server's entries, as in the paper's figures: `terms`.
    Terms,
    /// Prints the commands that a server's state machine has applied: `state 1`.
    State(u64),
    /// Prints a server's active configuration: `configuration 1`.
    Configuration(u64),
}
