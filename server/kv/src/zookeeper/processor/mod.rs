//! A member's ZooKeeper connections, each with a queue of requests and a queue of output.

mod events;
mod pings;
mod queue;
mod read_only;
mod renewal;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use tenure_raft::Time;
use tenure_store::QuotaLimits;
use tenure_store::znodes::{
    Access, Batch, Connect, Effect, Identity, MAX_CHECKED_ACL_BYTES, Outcome, QuotaMode, Session,
    Tree, TreeCommand, Write, grace_us, perms, read_ahead,
};

use self::queue::NextBatch;
use self::read_only::ReadOnlyMode;
pub use self::renewal::Renewal;
use super::event_log::{Backlog, EventLog};
use super::request::{Output, QUEUED_BYTES, Read, Request, Response};
use super::watches::Watches;

/// Number of znodes that are prefetched at a time. This many fit into the CPU's L1 cache.
const READ_AHEAD: usize = 128;
/// The total size at which no more of a connection's requests are added to one log entry. The last
/// request may take the total beyond this size.
const MAX_BATCH_BYTES: usize = 256 << 10;
/// The maximum number of responses for which a connection's output has room in advance.
const MAX_RESERVED_RESPONSES: usize = 1024;
/// The size of the watch events after which `Processor::take_output` leaves the rest for later.
const MAX_TAKEN_EVENT_BYTES: usize = 64 << 10;
/// The size that an event counts as there if an ACL denies it.
const DENIED_EVENT_BYTES: usize = 4;
/// Number of watched paths of a closed connection that are removed in one step, which takes about a
/// millisecond.
const RELEASED_WATCHES: usize = 1 << 10;

#[derive(Debug, Clone)]
struct Pending<T> {
    tag: T,
    request: Request,
    /// The identities that the connection had authenticated as when the request arrived.
    identities: Arc<[Identity]>,
    bytes: usize,
}

/// A log entry that a connection has proposed, and that has not been applied yet.
#[derive(Debug, Clone, Copy)]
struct InFlight {
    /// The number of requests that this log entry covers and that have no response yet. They are at
    /// the front of the connection's queue.
    requests: usize,
    /// The number of reads at the end of the entry that take too long to be served while the entry
    /// is processed. The connection's own task serves them afterwards.
    deferred_reads: usize,
    /// The local time at which the entry was proposed. The leader assigns the entry's timestamp
    /// later, so this is a lower bound on when the entry renews the session.
    since: Time,
    /// The wall-clock time that was written into the log entry. The result of applying the entry
    /// repeats this time, which lets the connection recognize that result.
    time_ms: i64,
    /// Whether the entry may change anything other than the session's expiry time.
    has_writes: bool,
}

#[derive(Debug, Clone)]
struct Connection<T> {
    /// The connection's session; `None` during the handshake.
    session: Option<Session>,
    is_read_only: bool,
    identities: Arc<[Identity]>,
    queue: VecDeque<Pending<T>>,
    queued_bytes: usize,
    max_batch_bytes: usize,
    in_flight: Option<InFlight>,
    /// The number of reads at the front of the queue whose entry has been applied. They need no
    /// further entry, whenever they are served.
    synced_reads: usize,
    /// The time at which the latest confirmed renewal of the session was proposed.
    renewed_at: Time,
    /// The time until which the only queued request, a ping, waits for those of other sessions.
    ping_due: Option<Time>,
    /// The time at which the oldest request was left unfinished, to be continued by the next poll.
    interrupted_at: Option<Time>,
    /// The responses, each with the position in the event log before which all events precede it.
    output: VecDeque<(u64, Output<T>)>,
    output_bytes: usize,
    /// Upper bounds on the memory of the znodes that this connection's responses refer to. Element
    /// 0 covers the responses that wait in `output`, and element 1 those that `take_output`
    /// returned last.
    pinned: [Pinned; 2],
    backlog: Backlog,
    /// The work for this connection's watch events since the last `take_output`.
    event_steps: usize,
    /// Whether the last `take_output` has stopped early without output, because of denied events.
    has_skipped_events: bool,
    is_closed: bool,
}

/// An upper bound on the memory that a group of responses keeps alive. A response refers to znodes,
/// or to a whole tree, until it is encoded.
#[derive(Debug, Clone, Copy, Default)]
struct Pinned {
    bytes: u64,
    /// The tree's running total of replaced znode bytes ([`Tree::replaced_bytes`]) before the first
    /// response of this group was created. The growth of that total since then bounds the size of
    /// the old znode versions that the responses keep in memory.
    since: u64,
}

/// The resource usage of a connection.
#[derive(Debug, Clone, Copy, Default)]
pub struct Usage {
    /// The number of requests that have no response yet.
    pub requests: usize,
    /// The total size of the requests that have no response yet, in bytes.
    pub request_bytes: usize,
    /// The size of the connection's watches, in bytes.
    pub watch_bytes: usize,
    /// The time at which the caller must [poll](Processor::poll) the connection again.
    pub poll_at: Option<Time>,
    /// Whether the connection produces no further output. The caller must close the socket after
    /// sending the remaining output.
    pub is_closed: bool,
}

/// Serves the ZooKeeper connections of one member. The caller gives each connection an id that is
/// never reused, and attaches a tag of type `T` to each request.
///
/// After [`Processor::push`], and for each connection that [`Processor::take_ready`] returns, the
/// caller must [poll](Processor::poll) the connection and [take its
/// output](Processor::take_output), repeating both until there is no more output.
#[derive(Debug, Clone)]
pub struct Processor<T> {
    /// The znode tree as of the last call to `advance`, or the initial tree before that call.
    tree: Arc<Tree>,
    connections: BTreeMap<u64, Connection<T>>,
    by_session: BTreeMap<i64, u64>,
    watches: Watches,
    ready: BTreeSet<u64>,
    events: EventLog,
    /// The sum of the connections' `event_steps`.
    event_steps: usize,
    /// Whether some events are in no backlog yet.
    has_unassigned_events: bool,
    slow_watchers: Vec<u64>,
    linearizable_reads: bool,
    quota_mode: QuotaMode,
    read_only: ReadOnlyMode,
}

impl<T> Processor<T> {
    /// Creates a processor without connections. If `linearizable_reads`, each read is served as
    /// if it followed a sync.
    pub fn new(tree: Tree, linearizable_reads: bool) -> Processor<T> {
        Processor {
            tree: Arc::new(tree),
            connections: BTreeMap::new(),
            by_session: BTreeMap::new(),
            watches: Watches::default(),
            ready: BTreeSet::new(),
            events: EventLog::default(),
            event_steps: 0,
            has_unassigned_events: false,
            slow_watchers: Vec::new(),
            linearizable_reads,
            quota_mode: QuotaMode::Counted,
            read_only: ReadOnlyMode::default(),
        }
    }

    /// Sets whether the following writes are checked against quotas. By default they are not.
    pub fn enforce_quotas(&mut self, enforce: bool) {
        self.quota_mode = if enforce { QuotaMode::Enforced } else { QuotaMode::Counted };
    }

    /// The tree from which local reads are served.
    pub fn tree(&self) -> &Arc<Tree> {
        &self.tree
    }

    /// The number of watches of all connections.
    pub fn watch_count(&self) -> usize {
        self.watches.len()
    }

    /// Returns the number of connections that have watches, and the number of watched paths.
    pub fn watch_spread(&self) -> (usize, usize) {
        self.watches.spread()
    }

    /// Returns the paths on which connection `id` has watches of any kind, ascending.
    pub fn watched_paths(&self, id: u64) -> Vec<Arc<[u8]>> {
        self.watches.paths_of(id)
    }

    /// Counts the sync requests that have no response yet.
    pub fn pending_syncs(&self) -> usize {
        let requests = self.connections.values().flat_map(|connection| &connection.queue);
        requests.filter(|pending| matches!(pending.request, Request::Read(Read::Sync))).count()
    }

    /// The session of connection `id`; `None` if the connection is unknown or has not completed its
    /// handshake.
    pub fn session(&self, id: u64) -> Option<Session> {
        self.connections.get(&id)?.session
    }

    /// The resource usage of connection `id`. An unknown connection is reported as closed.
    pub fn usage(&self, id: u64) -> Usage {
        self.connections.get(&id).map_or(
            Usage { is_closed: true, ..Usage::default() },
            |connection| Usage {
                requests: connection.queue.len(),
                request_bytes: connection.queued_bytes,
                watch_bytes: self.watches.bytes_of(id),
                poll_at: connection.poll_at(),
                is_closed: connection.is_closed,
            },
        )
    }

    /// Returns an upper bound, in bytes, on the old znode versions that stay in memory only because
    /// unsent responses of connection `id` refer to them. The responses from the latest
    /// `take_output` count as unsent.
    pub fn pinned_bytes(&self, id: u64) -> u64 {
        let pinned = self.connections.get(&id).into_iter().flat_map(|connection| connection.pinned);
        pinned.map(|it| it.bytes.min(self.tree.replaced_bytes().saturating_sub(it.since))).sum()
    }

    // ---- From clients ---------------------------------------------------------------------------

    /// Adds a connection, and returns the command to propose for its handshake.
    ///
    /// The handshake goes through the log even when it resumes an existing session. This fences the
    /// session's previous connection, and ensures that this member has applied everything that the
    /// client has seen.
    pub fn connect(
        &mut self,
        now: Time,
        connect: Connect,
        identities: Arc<[Identity]>,
    ) -> TreeCommand {
        let handshake =
            InFlight { requests: 0, deferred_reads: 0, since: now, time_ms: 0, has_writes: true };
        let connection =
            Connection { in_flight: Some(handshake), ..Connection::new(now, identities) };
        self.connections.insert(connect.connection, connection);
        TreeCommand::Connect(connect)
    }

    /// Replaces the authenticated identities of connection `id`, which apply to its later requests
    /// and to its unsent events.
    ///
    /// The identities must be sorted, both here and in [`Processor::connect`].
    pub fn set_identities(&mut self, id: u64, identities: Arc<[Identity]>) {
        if let Some(connection) = self.connections.get_mut(&id) {
            connection.identities = identities;
        }
    }

    /// Limits the batches of connection `id` to a tenth of a second at the write rate of its user.
    /// After a larger batch, the next one might wait until the session has expired.
    pub fn set_write_rate(&mut self, id: u64, rate: QuotaLimits) {
        let of_writes = rate.count.map(|count| count.saturating_mul(QUEUED_BYTES as u64));
        let bytes = of_writes.into_iter().chain(rate.bytes).min().unwrap_or(u64::MAX) / 10;
        if let Some(connection) = self.connections.get_mut(&id) {
            connection.max_batch_bytes = bytes.clamp(1, MAX_BATCH_BYTES as u64) as usize;
        }
    }

    /// Queues a request on connection `id`. `bytes` is the request's size on the wire. Does nothing
    /// if the connection is closed.
    pub fn push(&mut self, id: u64, tag: T, request: Request, bytes: usize) {
        let Some(connection) = self.connections.get_mut(&id).filter(|it| !it.is_closed) else {
            return;
        };
        let identities = connection.identities.clone();
        let bytes = QUEUED_BYTES + bytes;
        connection.queued_bytes += bytes;
        connection.queue.push_back(Pending { tag, request, identities, bytes });
    }

    /// Serves the reads of connection `id` that can be served locally, and returns the next command
    /// to propose, if any, with its size in bytes.
    ///
    /// If the proposal fails, the caller must call [`Processor::on_failure`]. `time_ms` is the
    /// wall-clock time in milliseconds.
    pub fn poll(&mut self, id: u64, now: Time, time_ms: i64) -> Option<(TreeCommand, usize)> {
        let connection = self.connections.get_mut(&id).filter(|it| !it.is_closed)?;
        if connection.is_read_only {
            self.poll_read_only(id, now);
            return None;
        }
        let session = connection.session?;
        let age_us = now.since_us(connection.renewed_at);
        let grace_us = grace_us(session.timeout_ms);
        let is_local = |pending: &Pending<T>| {
            age_us < grace_us && pending.request.is_local(self.linearizable_reads)
        };
        let mut has_served = false;
        connection.interrupted_at = None;
        // Reads at the front of the queue are ordered before the writes in flight, so they need not
        // wait for the entry, even if it has a barrier for them.
        while connection.can_serve()
            && (connection.synced_reads > 0 || is_local(&connection.queue[0]))
        {
            if !has_served {
                // Growing step by step would copy most responses of a pipeline.
                connection.output.reserve(connection.queue.len().min(MAX_RESERVED_RESPONSES));
            }
            let identities = connection.queue[0].identities.clone();
            let is_finished = connection.serve_read(
                id,
                self.events.end(),
                &self.tree,
                &mut self.watches,
                &mut Access::sorted(&identities),
            );
            connection.interrupted_at = (!is_finished).then_some(now);
            has_served = true;
        }
        // Renew the session of an active reader ahead of time, so that its reads never have to
        // wait. A renewal also ends the time in which others can claim a migrated session.
        let needs_renewal = has_served && (age_us >= grace_us / 2 || session.is_claimable);
        let has_work = connection.can_serve();
        let is_deferred = connection.defer_ping(now, session);
        if is_deferred || connection.in_flight.is_some() || !has_work && !needs_renewal {
            return None;
        }
        connection.session = Some(Session { is_claimable: false, ..session });
        let max_bytes = if has_work { connection.max_batch_bytes } else { 0 };
        let NextBatch { writes, requests, deferred_reads, bytes } =
            connection.next_batch(&self.tree, max_bytes);
        let has_writes = writes.iter().any(|write| !matches!(write, Write::Barrier));
        connection.in_flight =
            Some(InFlight { requests, deferred_reads, since: now, time_ms, has_writes });
        let identities = match connection.queue.front() {
            Some(first) if has_writes => first.identities.to_vec(),
            _ => Vec::new(),
        };
        let bytes = bytes + identities.iter().map(|identity| identity.id.len()).sum::<usize>();
        let Session { id: session, generation, .. } = session;
        let batch = Batch {
            connection: id,
            session,
            generation,
            time_ms,
            identities,
            quota_mode: self.quota_mode,
            writes,
        };
        Some((TreeCommand::Batch(batch), bytes))
    }

    /// Removes and returns the next output that is to be sent on connection `id`.
    pub fn take_output(&mut self, id: u64) -> Vec<Output<T>> {
        let Some(connection) = self.connections.get_mut(&id) else { return Vec::new() };
        self.event_steps -= std::mem::take(&mut connection.event_steps);
        let mut taken = Vec::with_capacity(connection.output.len());
        let mut event_bytes = 0;
        let mut access = Access::sorted(&connection.identities);
        let is_done = loop {
            if event_bytes >= MAX_TAKEN_EVENT_BYTES
                || access.checked_bytes() > MAX_CHECKED_ACL_BYTES
            {
                break false;
            }
            let before = connection.output.front().map_or(u64::MAX, |(position, _)| *position);
            if let Some(event) = self.events.pop(&mut connection.backlog, before) {
                // As in ZooKeeper, a one-shot watch is consumed even if the ACL denies the event.
                if event.acl.is_some_and(|acl| !access.permits(&acl, perms::READ)) {
                    event_bytes += DENIED_EVENT_BYTES;
                    continue;
                }
                let event = Output::Event { zxid: event.zxid, event: event.kind, path: event.path };
                event_bytes += event.cost_bytes();
                taken.push(event);
            } else if let Some((_, response)) = connection.output.pop_front() {
                taken.push(response);
            } else {
                break true;
            }
        };
        connection.has_skipped_events = !is_done && taken.is_empty();
        connection.pinned[1] = connection.pinned[0];
        if connection.output.is_empty() {
            connection.output.shrink_to(4);
            connection.output_bytes = 0;
            connection.pinned[0] = Pinned { bytes: 0, since: self.tree.replaced_bytes() };
        }
        taken
    }

    /// The responses of connection `id` that were not taken yet.
    pub fn untaken_output(&mut self, id: u64) -> impl Iterator<Item = &mut Output<T>> {
        self.connections.get_mut(&id).into_iter().flat_map(|it| &mut it.output).map(|(_, it)| it)
    }

    /// The tags of connection `id` whose responses were not taken yet, newest first.
    pub fn newest_tags(&mut self, id: u64) -> impl Iterator<Item = &mut T> {
        self.connections.get_mut(&id).into_iter().flat_map(|connection| {
            let served = connection.output.iter_mut().filter_map(|(_, output)| match output {
                Output::Response { tag, .. } => Some(tag),
                Output::Connected(_) | Output::Event { .. } => None,
            });
            served.chain(connection.queue.iter_mut().map(|pending| &mut pending.tag)).rev()
        })
    }

    /// The tags of the requests in the latest command of connection `id` that have no response yet.
    pub fn tags_in_flight(&mut self, id: u64) -> impl Iterator<Item = &mut T> {
        self.connections.get_mut(&id).into_iter().flat_map(|connection| {
            let count = connection.in_flight.map_or(0, |it| it.requests);
            connection.queue.iter_mut().take(count).map(|pending| &mut pending.tag)
        })
    }

    /// Closes connection `id`, and discards its output.
    fn abort(&mut self, id: u64) {
        self.close(id);
        if let Some(connection) = self.connections.get_mut(&id) {
            connection.output.clear();
            self.event_steps -= std::mem::take(&mut connection.event_steps);
            self.events.discard(std::mem::take(&mut connection.backlog));
        }
    }

    /// Closes connection `id`, dropping its queued requests. Its pending output can still be taken,
    /// and its session stays alive.
    pub fn close(&mut self, id: u64) {
        let Some(connection) = self.connections.get_mut(&id).filter(|it| !it.is_closed) else {
            return;
        };
        connection.is_closed = true;
        connection.ping_due = None;
        connection.interrupted_at = None;
        connection.queue = VecDeque::new();
        connection.queued_bytes = 0;
        if let Some(session) = connection.session.filter(|_| !connection.is_read_only) {
            self.by_session.remove(&session.id);
        }
        self.release_watches(id);
        self.ready.insert(id);
    }

    /// Removes a bounded number of the watches of a closed connection, and returns whether it has
    /// finished.
    ///
    /// Removing a million watches at once would stall the other connections for half a second.
    pub fn release_watches(&mut self, id: u64) -> bool {
        self.watches.remove_some(id, RELEASED_WATCHES)
    }

    /// Removes connection `id` with all its watches and pending output.
    pub fn remove(&mut self, id: u64) {
        self.abort(id);
        self.watches.remove_some(id, usize::MAX);
        self.connections.remove(&id);
        self.ready.remove(&id);
    }

    // ---- From the log ---------------------------------------------------------------------------

    /// Processes the outcomes of the entries that the member has applied since the last call, which
    /// produces responses and watch events. `tree` is the tree after these entries.
    pub fn advance<'a>(&mut self, outcomes: impl IntoIterator<Item = &'a Outcome>, tree: Tree) {
        let mut zxid = self.tree.zxid();
        for outcome in outcomes {
            self.check_continuity(zxid, outcome.zxids.0);
            self.on_outcome(outcome);
            zxid = outcome.zxids.1;
        }
        self.assign_events();
        self.check_continuity(zxid, tree.zxid());
        self.tree = Arc::new(tree);
    }

    /// Returns the ids of the connections that may have new output or be able to make progress
    /// since the last call.
    pub fn take_ready(&mut self) -> BTreeSet<u64> {
        std::mem::take(&mut self.ready)
    }

    /// Closes all connections that have a session if there is a gap in the zxids. `reached` is the
    /// last zxid processed, and `next` is the zxid from which the next update starts; without a gap
    /// they are equal.
    ///
    /// Such a gap follows a snapshot from the leader: events are missing, and sessions may have
    /// moved to other members. Clients recover from both by reconnecting.
    fn check_continuity(&mut self, reached: i64, next: i64) {
        if reached != next {
            self.assign_events();
            let with_session = self.connections.iter().filter(|(_, it)| it.session.is_some());
            let ids: Vec<u64> = with_session.map(|(&id, _)| id).collect();
            for id in ids {
                self.close(id);
            }
        }
    }

    fn on_outcome(&mut self, outcome: &Outcome) {
        // An entry may be applied just after it has timed out, when the connection has already
        // proposed its next entry. The timestamp distinguishes the two entries.
        let is_awaited = |id: &u64| {
            let in_flight = self.connections.get(id).and_then(|connection| connection.in_flight);
            in_flight.is_some_and(|it| it.time_ms == outcome.time_ms)
        };
        let proposer = outcome.connection.filter(is_awaited);
        // All requests of a batch have the same identities.
        let identities = proposer
            .and_then(|id| Some(self.connections.get(&id)?.queue.front()?.identities.clone()));
        let mut access = Access::new(identities.as_deref().unwrap_or_default());
        for (at, effect) in outcome.effects.iter().enumerate() {
            // The znodes of a large transaction are scattered in memory, so prefetch them.
            if at % READ_AHEAD == READ_AHEAD - 1 {
                let next = outcome.effects[at..].iter().take(READ_AHEAD);
                read_ahead(next.filter_map(|it| {
                    if let Effect::Changed(change) = it { Some(&change.node) } else { None }
                }));
            }
            match effect {
                Effect::Changed(change) => self.trigger(change),
                Effect::Attached(Session { id, .. }) | Effect::Ended(id) => {
                    self.assign_events();
                    if let Some(&connection) = self.by_session.get(id) {
                        self.close(connection);
                    }
                }
                Effect::Refused(_) | Effect::Barrier(_) => self.assign_events(),
                Effect::Done { .. } | Effect::OverQuota(_) => {}
            }
            if let Some(id) = proposer {
                self.respond(id, effect, &mut access);
            }
        }
        let Some((id, connection)) =
            proposer.and_then(|id| Some((id, self.connections.get_mut(&id)?)))
        else {
            return;
        };
        if let Some(in_flight) = connection.in_flight.take() {
            connection.renewed_at = connection.renewed_at.max(in_flight.since);
            connection.synced_reads += in_flight.requests.min(in_flight.deferred_reads);
        }
        self.ready.insert(id);
    }

    fn respond(&mut self, id: u64, effect: &Effect, access: &mut Access<'_>) {
        if matches!(effect, Effect::Changed(_) | Effect::Ended(_)) {
            return;
        }
        let Some(connection) = self.connections.get_mut(&id).filter(|it| !it.is_closed) else {
            return;
        };
        let position = self.events.end();
        match effect {
            Effect::Attached(session) => {
                connection.session = Some(*session);
                connection.send(position, Output::Connected(Ok(*session)));
                self.by_session.insert(session.id, id);
            }
            Effect::Refused(refusal) => {
                if connection.session.is_none() {
                    connection.send(position, Output::Connected(Err(*refusal)));
                }
                self.close(id);
            }
            Effect::Done { zxid, result } => {
                // The tag may keep the request's memory alive.
                let Pending { tag, bytes, .. } = connection.pop();
                connection.output_bytes += bytes;
                connection.send(
                    position,
                    Output::Response { tag, zxid: *zxid, result: Response::from_write(result) },
                );
            }
            Effect::Barrier(tree) => {
                while connection.in_flight.is_some_and(|it| it.requests > it.deferred_reads)
                    && matches!(connection.queue[0].request, Request::Read(_))
                {
                    connection.serve_read(id, position, tree, &mut self.watches, access);
                }
            }
            Effect::Changed(_) | Effect::Ended(_) | Effect::OverQuota(_) => {}
        }
    }
}
