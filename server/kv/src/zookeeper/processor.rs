//! The connections of a member: their queues of requests and of output.

mod renewal;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use tenure_raft::Time;
use tenure_store::znodes::{
    Access, Batch, Change, Connect, Effect, Identity, Outcome, Readers, Session, Tree, TreeCommand,
    Write, grace_us, read_ahead,
};

pub use self::renewal::Renewal;
use super::reads::Reading;
use super::request::{Output, QUEUED_BYTES, Read, Request, Response};
use super::watches::Watches;

/// So many znodes fit into the processor's first cache.
const READ_AHEAD: usize = 128;
/// How many bytes of requests one entry has; a single request may be larger.
const MAX_BATCH_BYTES: usize = 256 << 10;
/// With this much output that the caller has not taken, a connection's requests wait.
const MAX_OUTPUT_BYTES: usize = 1 << 20;
/// Events cannot wait. When those of all connections cost this much, a connection with more than an
/// equal share of it is closed. That limits their memory to twice as much, and the time of one
/// [`Processor::advance`] to a fraction of a second.
const MAX_EVENT_BYTES: usize = 32 << 20;
/// Checking this many bytes of an ACL costs as much as one byte of an event.
const ACL_DISCOUNT: usize = 8;
/// How many watches are removed at a time: about a millisecond of work.
const RELEASED_WATCHES: usize = 1 << 10;

#[derive(Debug, Clone)]
struct Pending<T> {
    tag: T,
    request: Request,
    /// What the connection had proved when the request arrived.
    identities: Arc<[Identity]>,
    bytes: usize,
}

/// The entry that a connection waits for.
#[derive(Debug, Clone, Copy)]
struct InFlight {
    /// How many of the oldest requests it still covers.
    requests: usize,
    /// When it was proposed: the leader's time for it is later.
    since: Time,
    /// The time of day in it.
    time_ms: i64,
    /// Whether it may change anything but the end of the session.
    has_writes: bool,
}

#[derive(Debug, Clone)]
struct Connection<T> {
    /// None during the handshake.
    session: Option<Session>,
    identities: Arc<[Identity]>,
    queue: VecDeque<Pending<T>>,
    queued_bytes: usize,
    in_flight: Option<InFlight>,
    /// When the last renewal that is certain had been proposed.
    renewed_at: Time,
    output: Vec<Output<T>>,
    output_bytes: usize,
    /// What the output keeps alive at most, and what the output that was taken last does.
    pinned: [Pinned; 2],
    /// The cost of the events since the output was last taken.
    event_bytes: usize,
    is_closed: bool,
}

/// Responses refer to znodes, or to a whole tree, until they are encoded.
#[derive(Debug, Clone, Copy, Default)]
struct Pinned {
    bytes: u64,
    /// [`Tree::replaced_bytes`] before the first of them.
    since: u64,
}

/// The resource usage of a connection.
#[derive(Debug, Clone, Copy, Default)]
pub struct Usage {
    /// The requests without a response.
    pub requests: usize,
    /// Their size.
    pub request_bytes: usize,
    /// The size of its watches, and of the events that were not taken yet.
    pub watch_bytes: usize,
    /// Whether it gets no further output, and has to be closed after what it has.
    pub is_closed: bool,
}

/// Serves the connections of one member. The caller numbers them, never using a number twice, and
/// attaches a `T` to each request.
///
/// After [`Processor::push`] and for each of [`Processor::take_ready`], the caller must
/// [poll](Processor::poll) the connection and [take its output](Processor::take_output), until
/// there is none.
#[derive(Debug, Clone)]
pub struct Processor<T> {
    /// The tree after all outcomes so far.
    tree: Arc<Tree>,
    connections: BTreeMap<u64, Connection<T>>,
    by_session: BTreeMap<i64, u64>,
    watches: Watches,
    ready: BTreeSet<u64>,
    event_bytes: usize,
    are_reads_linearizable: bool,
}

impl<T> Processor<T> {
    /// A processor without connections. If `are_reads_linearizable`, each read is served as if it
    /// followed a sync.
    pub fn new(tree: Tree, are_reads_linearizable: bool) -> Processor<T> {
        let (connections, by_session, watches, ready) = Default::default();
        Processor {
            tree: Arc::new(tree),
            connections,
            by_session,
            watches,
            ready,
            event_bytes: 0,
            are_reads_linearizable,
        }
    }

    /// The tree that reads see.
    pub fn tree(&self) -> &Arc<Tree> {
        &self.tree
    }

    /// How many watches there are.
    pub fn watch_count(&self) -> usize {
        self.watches.len()
    }

    /// How many connections have watches, and on how many paths.
    pub fn watch_spread(&self) -> (usize, usize) {
        self.watches.spread()
    }

    /// How many syncs wait for their entry.
    pub fn pending_syncs(&self) -> usize {
        let requests = self.connections.values().flat_map(|connection| &connection.queue);
        requests.filter(|pending| matches!(pending.request, Request::Read(Read::Sync))).count()
    }

    /// The session of a connection, after its handshake.
    pub fn session(&self, id: u64) -> Option<Session> {
        self.connections.get(&id)?.session
    }

    /// The resource usage of a connection.
    pub fn usage(&self, id: u64) -> Usage {
        self.connections.get(&id).map_or(
            Usage { is_closed: true, ..Usage::default() },
            |connection| Usage {
                requests: connection.queue.len(),
                request_bytes: connection.queued_bytes,
                watch_bytes: connection.event_bytes + self.watches.bytes_of(id),
                is_closed: connection.is_closed,
            },
        )
    }

    /// At most how much memory only the unsent responses of a connection keep alive, counting those
    /// that were taken last.
    pub fn pinned_bytes(&self, id: u64) -> u64 {
        let pinned = self.connections.get(&id).into_iter().flat_map(|connection| connection.pinned);
        pinned.map(|it| it.bytes.min(self.tree.replaced_bytes().saturating_sub(it.since))).sum()
    }

    // ---- From clients ---------------------------------------------------------------------------

    /// Adds a connection, and returns the command to propose for its handshake. That goes through
    /// the log also for an existing session: it fences the old connection, and afterwards this
    /// member has everything that the client has seen.
    pub fn connect(
        &mut self,
        now: Time,
        connect: Connect,
        identities: Arc<[Identity]>,
    ) -> TreeCommand {
        let connection = Connection {
            session: None,
            identities,
            queue: VecDeque::new(),
            queued_bytes: 0,
            in_flight: Some(InFlight { requests: 0, since: now, time_ms: 0, has_writes: true }),
            renewed_at: now,
            output: Vec::new(),
            output_bytes: 0,
            pinned: Default::default(),
            event_bytes: 0,
            is_closed: false,
        };
        self.connections.insert(connect.connection, connection);
        TreeCommand::Connect(connect)
    }

    /// Replaces what a connection has proved, for its later requests and events. Here and in the
    /// handshake, identities are sorted.
    pub fn set_identities(&mut self, id: u64, identities: Arc<[Identity]>) {
        if let Some(connection) = self.connections.get_mut(&id) {
            connection.identities = identities;
        }
    }

    /// Queues a request that took `bytes` on the wire.
    pub fn push(&mut self, id: u64, tag: T, request: Request, bytes: usize) {
        let Some(connection) = self.connections.get_mut(&id).filter(|it| !it.is_closed) else {
            return;
        };
        let identities = connection.identities.clone();
        let bytes = QUEUED_BYTES + bytes;
        connection.queued_bytes += bytes;
        connection.queue.push_back(Pending { tag, request, identities, bytes });
    }

    /// Serves the reads that need not wait. Returns the next command to propose, with its size; if
    /// that fails, the caller must [report that](Processor::on_failure). `time_ms` is the time of
    /// day.
    pub fn poll(&mut self, id: u64, now: Time, time_ms: i64) -> Option<(TreeCommand, usize)> {
        let connection = self.connections.get_mut(&id).filter(|it| !it.is_closed)?;
        let session = connection.session?;
        let age_us = now.since_us(connection.renewed_at);
        let grace_us = grace_us(session.timeout_ms);
        let is_local = |pending: &Pending<T>| {
            age_us < grace_us && pending.request.is_local(self.are_reads_linearizable)
        };
        let mut has_served = false;
        // The oldest reads precede the entry in flight, so they need not wait for it, even if it
        // has a barrier for them.
        while connection.output_bytes < MAX_OUTPUT_BYTES
            && connection.queue.front().is_some_and(is_local)
        {
            let identities = connection.queue[0].identities.clone();
            connection.serve_read(id, &self.tree, &mut self.watches, &mut Access::new(&identities));
            has_served = true;
        }
        // A busy reader is renewed in the background, so that it never has to wait.
        let needs_renewal = has_served && age_us >= grace_us / 2;
        let has_work = !connection.queue.is_empty() && connection.output_bytes < MAX_OUTPUT_BYTES;
        if connection.in_flight.is_some() || !has_work && !needs_renewal {
            return None;
        }
        let (writes, requests, bytes) =
            connection.next_batch(if has_work { MAX_BATCH_BYTES } else { 0 });
        let has_writes = writes.iter().any(|write| !matches!(write, Write::Barrier));
        connection.in_flight = Some(InFlight { requests, since: now, time_ms, has_writes });
        let first = connection.queue.front().filter(|_| has_writes);
        let identities = first.map(|first| first.identities.to_vec()).unwrap_or_default();
        let bytes = bytes + identities.iter().map(|identity| identity.id.len()).sum::<usize>();
        let Session { id: session, generation, .. } = session;
        let batch = Batch { connection: id, session, generation, time_ms, identities, writes };
        Some((TreeCommand::Batch(batch), bytes))
    }

    /// Takes what is to be sent.
    pub fn take_output(&mut self, id: u64) -> Vec<Output<T>> {
        let Some(connection) = self.connections.get_mut(&id) else { return Vec::new() };
        self.event_bytes -= std::mem::take(&mut connection.event_bytes);
        connection.output_bytes = 0;
        connection.pinned =
            [Pinned { bytes: 0, since: self.tree.replaced_bytes() }, connection.pinned[0]];
        std::mem::take(&mut connection.output)
    }

    /// Ends a connection after the output that it has. Its session goes on.
    pub fn close(&mut self, id: u64) {
        let Some(connection) = self.connections.get_mut(&id).filter(|it| !it.is_closed) else {
            return;
        };
        (connection.is_closed, connection.queue, connection.queued_bytes) =
            (true, VecDeque::new(), 0);
        if let Some(session) = connection.session {
            self.by_session.remove(&session.id);
        }
        self.release_watches(id);
        self.ready.insert(id);
    }

    /// Removes some watches of a closed connection, and returns whether that was all. Removing a
    /// million at once would hold up the other connections for half a second.
    pub fn release_watches(&mut self, id: u64) -> bool {
        self.watches.remove_some(id, RELEASED_WATCHES)
    }

    /// Forgets a connection.
    pub fn remove(&mut self, id: u64) {
        self.close(id);
        self.watches.remove_some(id, usize::MAX);
        self.take_output(id);
        self.connections.remove(&id);
        self.ready.remove(&id);
    }

    // ---- From the log ---------------------------------------------------------------------------

    /// Processes the outcomes of the entries that the member has applied since the last call.
    /// `tree` is the result of them.
    pub fn advance<'a>(&mut self, outcomes: impl IntoIterator<Item = &'a Outcome>, tree: Tree) {
        let mut zxid = self.tree.zxid();
        for outcome in outcomes {
            self.check_continuity(zxid, outcome.zxids.0);
            self.on_outcome(outcome);
            zxid = outcome.zxids.1;
        }
        self.check_continuity(zxid, tree.zxid());
        self.tree = Arc::new(tree);
    }

    /// The connections for which something has happened since the last call.
    pub fn take_ready(&mut self) -> BTreeSet<u64> {
        std::mem::take(&mut self.ready)
    }

    /// After a snapshot from the leader, events are missing and sessions may have moved. Clients
    /// repair both by reconnecting.
    fn check_continuity(&mut self, reached: i64, next: i64) {
        if reached != next {
            for id in self.by_session.values().copied().collect::<Vec<_>>() {
                self.close(id);
            }
        }
    }

    fn on_outcome(&mut self, outcome: &Outcome) {
        // An entry may be applied just after it has timed out, when the connection has proposed its
        // next one.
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
            // The znodes of a large transaction are scattered in memory.
            if at % READ_AHEAD == READ_AHEAD - 1 {
                let next = outcome.effects[at..].iter().take(READ_AHEAD);
                read_ahead(next.filter_map(|it| {
                    if let Effect::Changed(change) = it { Some(&change.node) } else { None }
                }));
            }
            match effect {
                Effect::Changed(change) => self.trigger(change),
                Effect::Attached(Session { id, .. }) | Effect::Ended(id) => {
                    if let Some(&connection) = self.by_session.get(id) {
                        self.close(connection);
                    }
                }
                Effect::Refused(_) | Effect::Done { .. } | Effect::Barrier(_) => {}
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
        match effect {
            Effect::Attached(session) => {
                connection.session = Some(*session);
                connection.send(Output::Connected(Ok(*session)));
                self.by_session.insert(session.id, id);
            }
            Effect::Refused(refusal) => {
                if connection.session.is_none() {
                    connection.send(Output::Connected(Err(*refusal)));
                }
                self.close(id);
            }
            Effect::Done { zxid, result } => {
                let tag = connection.pop().tag;
                connection.send(Output::Response {
                    tag,
                    zxid: *zxid,
                    result: Response::of_write(result),
                });
            }
            Effect::Barrier(tree) => {
                while connection.in_flight.is_some_and(|it| it.requests > 0)
                    && matches!(connection.queue[0].request, Request::Read(_))
                {
                    connection.serve_read(id, tree, &mut self.watches, access);
                }
            }
            Effect::Changed(_) | Effect::Ended(_) => {}
        }
    }

    fn trigger(&mut self, Change { zxid, event, node }: &Change) {
        let mut path = None;
        let mut readers = None;
        let share_bytes = MAX_EVENT_BYTES / self.connections.len().max(1);
        for watches in self.watches.trigger(node.path(), *event).chunk_by(u64::eq) {
            let id = watches[0];
            let connection = self.connections.get_mut(&id).expect("a watch has a connection");
            if connection.is_closed {
                self.release_watches(id);
                continue;
            }
            if self.event_bytes > MAX_EVENT_BYTES && connection.event_bytes > share_bytes {
                self.take_output(id);
                self.close(id);
                continue;
            }
            let path = path.get_or_insert_with(|| Bytes::copy_from_slice(node.path())).clone();
            let output = Output::Event { zxid: *zxid, event: *event, path };
            // Each watch takes time, and so does the ACL, also if it denies the event.
            let bytes = output.cost_bytes()
                + (watches.len() - 1) * QUEUED_BYTES
                + node.acl_bytes() / ACL_DISCOUNT;
            // As in ZooKeeper, a one-shot watch is used up even so.
            if readers.get_or_insert_with(|| Readers::of(node)).include(&connection.identities) {
                connection.send(output);
            }
            connection.event_bytes += bytes;
            self.event_bytes += bytes;
            self.ready.insert(id);
        }
    }
}

impl<T> Connection<T> {
    fn send(&mut self, output: Output<T>) {
        self.output_bytes += output.cost_bytes();
        self.pinned[0].bytes += output.pinned_bytes();
        self.output.push(output);
    }

    fn pop(&mut self) -> Pending<T> {
        if let Some(in_flight) = &mut self.in_flight {
            in_flight.requests = in_flight.requests.saturating_sub(1);
        }
        let pending = self.queue.pop_front().expect("a response has a request");
        self.queued_bytes -= pending.bytes;
        pending
    }

    /// Serves the oldest request.
    fn serve_read(
        &mut self,
        id: u64,
        tree: &Arc<Tree>,
        watches: &mut Watches,
        access: &mut Access<'_>,
    ) {
        let Pending { tag, request: Request::Read(read), bytes, .. } = self.pop() else {
            unreachable!("the oldest request is a read")
        };
        // The tag may hold the body of the response.
        self.output_bytes += bytes;
        let session = self.session.map_or(0, |session| session.id);
        let checked_bytes = access.checked_bytes();
        let mut reading =
            Reading { tree, watches, connection: id, session, access, missed: Vec::new() };
        let result = reading.serve(read);
        self.output_bytes += reading.access.checked_bytes() - checked_bytes;
        for (event, path) in reading.missed {
            self.send(Output::Event { zxid: -1, event, path });
        }
        self.send(Output::Response { tag, zxid: tree.zxid(), result });
    }

    /// Moves the writes of the oldest requests into a batch. Also returns how many requests it
    /// covers, and their size.
    fn next_batch(&mut self, max_bytes: usize) -> (Vec<Write>, usize, usize) {
        let mut writes = Vec::new();
        let mut requests = 0;
        let mut bytes = 0;
        let Some(identities) = self.queue.front().map(|first| first.identities.clone()) else {
            return (writes, 0, 0);
        };
        for pending in self
            .queue
            .iter_mut()
            .take_while(|pending| Arc::ptr_eq(&pending.identities, &identities))
        {
            if bytes >= max_bytes {
                break;
            }
            (requests, bytes) = (requests + 1, bytes + pending.bytes);
            match &mut pending.request {
                Request::Write(write) => writes.push(std::mem::replace(write, Write::Barrier)),
                Request::Read(_) if matches!(writes.last(), Some(Write::Barrier)) => {}
                Request::Read(_) => writes.push(Write::Barrier),
            }
        }
        (writes, requests, bytes)
    }
}
