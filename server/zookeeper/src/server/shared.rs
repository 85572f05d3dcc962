//! The state that all ZooKeeper connections of a member share.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::AtomicU16;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use tenure_kv::zookeeper::{Output, Processor, Response};
use tenure_kv::{Owner, Proposal};
use tenure_net::ReasonThrottle;
use tenure_net::socket::RemoteAddr;
use tenure_raft::Time;
use tenure_service::activity::{Address, Load, LoadTable, Origin, Protocol, time_between};
use tenure_service::{Service, TreeUpdate};
use tenure_store::Command;
use tenure_store::znodes::{Effect, HAND_OVER_LEVEL, Migration, Outcome, Rehearsal, Tree};
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use super::listeners::Bind;
use super::records::Context;
use super::statistics::{Statistics, Summary};
use crate::auth::Purpose;
use crate::import_port::{FREE, OUTDATED, PORTS_WORD, REHEARSING, SERVING, STATE_WORD, WAITING};
use crate::options::Options;
use crate::wire::opcode;

/// The number of effects (znode changes, results and so on) of one applied log entry above which
/// their memory is freed on another thread. Freeing this many takes about a millisecond.
const MANY_EFFECTS: usize = 4096;
/// Maximum number of the runtime's passes that are left to other tasks after a long batch of
/// updates. Without a limit, each batch could be longer than the last.
const MAX_SKIPPED_PASSES: u128 = 16;
/// The time that requests in flight are given to finish when the member stops.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(200);
/// The interval between checks for reads that wait for a stalled disk.
const STALL_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Interval at which a draining member checks whether it reaches a quorum.
const DRAIN_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The time without a leader after which read-only mode begins, as in ZooKeeper.
const READ_ONLY_DELAY_US: u64 = 2_000_000;

pub(super) struct Server {
    pub(super) service: Service,
    pub(super) options: Arc<Options>,
    /// The first port for clients; 0 until it is open.
    pub(super) port: AtomicU16,
    /// The function that opens the ports for clients, if they wait for an import.
    pub(super) bind: OnceLock<Bind>,
    /// Whether the tree has been handed back to ZooKeeper, so that the ports must close.
    pub(super) is_handed_back: watch::Sender<bool>,
    pub(super) started: Instant,
    /// The signal that a connection has proposed an entry.
    pub(super) proposed: Notify,
    state: Mutex<State>,
}

/// The mutable state that the connections share. Its lock is held only for lookups and queue
/// operations: responses are encoded without it.
pub(super) struct State {
    /// The processor of all connections' requests.
    pub(super) processor: Processor<Context>,
    pub(super) peers: BTreeMap<u64, Peer>,
    pub(super) last_id: u64,
    /// The number of connections from each address, if that is limited.
    pub(super) connections_by_ip: BTreeMap<IpAddr, usize>,
    pub(super) statistics: Statistics,
    pub(super) refusals: ReasonThrottle,
    excesses: ReasonThrottle,
    slow_watchers: ReasonThrottle,
}

/// The part of a connection's state that other tasks use: its wake-up signal and its statistics.
#[derive(Clone)]
pub(super) struct Peer {
    pub(super) remote: RemoteAddr,
    pub(super) purpose: Purpose,
    pub(super) ready: Arc<Notify>,
    /// The time of the connection's handshake, in milliseconds since the Unix epoch.
    pub(super) established_ms: i64,
    pub(super) received: u64,
    pub(super) sent: u64,
    pub(super) latency_us: Summary,
    pub(super) last: LastResponse,
}

/// Details of a connection's last response, for the four-letter word `cons`.
#[derive(Clone, Copy, Default)]
pub(super) struct LastResponse {
    pub(super) opcode: i32,
    /// The last xid that the client has assigned. Negative xids, such as that of a ping, are
    /// skipped.
    pub(super) xid: i32,
    pub(super) zxid: i64,
    pub(super) time_ms: i64,
    pub(super) latency_us: u64,
}

impl State {
    /// Updates the statistics of connection `id` with the requests that have arrived and the output
    /// that is about to be sent.
    pub(super) fn count(
        &mut self,
        id: u64,
        received: usize,
        sent: &[Output<Context>],
        now: Instant,
        time_ms: i64,
    ) {
        let Some(peer) = self.peers.get_mut(&id) else { return };
        peer.received += received as u64;
        peer.sent += sent.len() as u64;
        self.statistics.received += received as u64;
        self.statistics.sent += sent.len() as u64;
        for output in sent {
            if let Output::Response { tag: Context { tag, arrived, recording, .. }, zxid, result } =
                output
            {
                let xid = if tag.xid < 0 { peer.last.xid } else { tag.xid };
                let latency_us = time_between(*arrived, now).as_micros() as u64;
                let statistics = &mut self.statistics;
                peer.last =
                    LastResponse { opcode: tag.opcode, xid, zxid: *zxid, time_ms, latency_us };
                // Pings are delayed on purpose.
                if tag.opcode == opcode::PING {
                    continue;
                }
                statistics.latency_us.record(latency_us);
                match tag.opcode {
                    opcode::AUTH | opcode::SASL => {
                        statistics.failed_logins += u64::from(result.is_err());
                    }
                    code if opcode::is_update(code) => {
                        statistics.update_latency_us.record(latency_us);
                        if let Some(record) = recording
                            && !matches!(result, Err(_) | Ok(Response::Aborted(..)))
                        {
                            statistics.on_write(&record.key, record.request_bytes);
                        }
                    }
                    _ => statistics.read_latency_us.record(latency_us),
                }
                peer.latency_us.record(latency_us);
            }
        }
    }

    /// Counts and logs the writes of this member's clients that have run into a limit of a quota.
    fn on_outcome(&mut self, outcome: &Outcome) {
        let Some(connection) = outcome.connection else { return };
        for effect in &outcome.effects {
            let Effect::OverQuota(excess) = effect else { continue };
            let rejected = excess.limit.is_hard;
            if rejected {
                self.statistics.on_over_quota(&excess.path);
            }
            let reason = format_args!("{:.256} {rejected}", String::from_utf8_lossy(&excess.path));
            if let Some(address) = self.peers.get(&connection).map(|peer| peer.remote)
                && let Some(times) = self.excesses.record_from(address, reason)
            {
                tracing::warn!(%address, %excess, rejected, times, "ZooKeeper quota exceeded");
            }
        }
    }

    /// Logs and counts the connections that were closed because of their unsent watch events.
    fn report_slow_watchers(&mut self, service: &Service) {
        for id in self.processor.take_slow_watchers() {
            service.metrics().zookeeper.slow_watchers.inc();
            if let Some(peer) = self.peers.get(&id)
                && let Some(times) = self.slow_watchers.record_from(peer.remote, "slow")
            {
                let address = peer.remote;
                let session = self.processor.session(id).map(|it| format!("{:#x}", it.id));
                tracing::warn!(
                    %address,
                    session,
                    times,
                    "closed a ZooKeeper watcher that is far behind"
                );
            }
        }
    }

    /// Closes the connections at the ports that do not serve the current tree.
    fn close_unserved(&mut self) {
        let rehearsal = self.processor.tree().migration().rehearsal();
        for (&id, _) in self.peers.iter().filter(|(_, peer)| !peer.purpose.serves(rehearsal)) {
            self.processor.close(id);
        }
    }

    /// Wakes the task of each connection for which the request processor has new work or output.
    fn wake(&mut self) {
        for id in self.processor.take_ready() {
            self.peers.get(&id).inspect(|peer| peer.ready.notify_one());
        }
    }
}

impl Server {
    pub(super) fn new(service: Service, options: Options) -> Server {
        let mut processor = Processor::new(Tree::default(), options.linearizable_reads);
        processor.enforce_quotas(options.enforce_quota);
        if options.read_only_mode {
            processor.enable_read_only_mode(READ_ONLY_DELAY_US);
        }
        let (peers, last_id, statistics, refusals, excesses, slow_watchers) = Default::default();
        let state = Mutex::new(State {
            processor,
            peers,
            last_id,
            connections_by_ip: BTreeMap::new(),
            statistics,
            refusals,
            excesses,
            slow_watchers,
        });
        Server {
            service,
            options: Arc::new(options),
            port: AtomicU16::new(0),
            bind: OnceLock::new(),
            is_handed_back: watch::Sender::new(false),
            started: Instant::now(),
            proposed: Notify::new(),
            state,
        }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn now(&self) -> Time {
        self.time_at(Instant::now())
    }

    pub(super) fn time_at(&self, instant: Instant) -> Time {
        Time((instant - self.started).as_micros() as u64)
    }

    /// Calls `visit` with the session and the watched paths of each connection. The lock is held
    /// only while the paths of one connection are copied.
    pub(super) fn for_each_watcher(&self, mut visit: impl FnMut(i64, Vec<Arc<[u8]>>)) {
        let ids: Vec<u64> = self.lock().peers.keys().copied().collect();
        for id in ids {
            let state = self.lock();
            let session = state.processor.session(id);
            let paths = state.processor.watched_paths(id);
            drop(state);
            if let Some(session) = session.filter(|_| !paths.is_empty()) {
                visit(session.id, paths);
            }
        }
    }

    /// Adds the watched paths of all connections to `table`.
    pub(super) fn count_watches(&self, table: &mut LoadTable) {
        self.for_each_watcher(|session, paths| {
            let unknown = Origin::new(Address::Unknown, Protocol::ZooKeeper);
            let origin = self.service.holder(Owner::Session(session)).map_or(unknown, |it| it.0);
            for path in paths {
                table.add(&origin, &path, &Load { watches: 1, ..Load::default() });
            }
        });
    }

    /// Whether an import has completed, so that this member serves or is about to.
    pub(super) fn has_taken_over(&self) -> bool {
        let tree = self.lock().processor.tree().clone();
        self.port.load(std::sync::atomic::Ordering::Relaxed) != 0 || tree.is_populated()
    }

    /// Returns the rehearsal that is in progress.
    pub(super) fn rehearsal(&self) -> Option<Rehearsal> {
        self.lock().processor.tree().migration().rehearsal()
    }

    /// Stops serving if `tree` has been handed back to ZooKeeper.
    pub(super) fn note_hand_back(&self, tree: &Tree) {
        if tree.migration() == Migration::HandedBack && !self.is_handed_back.send_replace(true) {
            tracing::warn!(
                "the znodes have been handed back to ZooKeeper, so its ports are closed (remove \
                 --listen-zookeeper-urls)"
            );
            self.close_connections(true);
        }
    }

    /// Responds to a four-letter word at the import port.
    pub(super) async fn respond_to_importer(&self, word: [u8; 4]) -> Option<String> {
        Some(match word {
            STATE_WORD | PORTS_WORD if self.has_taken_over() => SERVING.to_owned(),
            STATE_WORD if self.service.member().feature_level() < HAND_OVER_LEVEL => {
                OUTDATED.to_owned()
            }
            STATE_WORD if self.rehearsal().is_some() => REHEARSING.to_owned(),
            STATE_WORD => WAITING.to_owned(),
            PORTS_WORD => {
                self.bind.get()?(None).await.map_or_else(|error| error, |_| FREE.to_owned())
            }
            _ => return None,
        })
    }

    /// Whether the member serves clients, at least with reads.
    pub(super) fn is_serving(&self) -> bool {
        self.is_read_only() || self.service.leadership().borrow().is_available()
    }

    /// Whether the member is in read-only mode.
    pub(super) fn is_read_only(&self) -> bool {
        self.lock().processor.is_in_read_only_mode(self.now())
    }

    /// Tells the request processor whether there is a leader, and records how long each election
    /// takes. Runs until the member stops.
    pub(super) async fn follow_elections(self: Arc<Self>) {
        let mut leadership = self.service.leadership().clone();
        loop {
            let began = Instant::now();
            self.lock().processor.set_has_leader(self.now(), false);
            let elected =
                leadership.wait_for(|now| now.leader_id.is_some()).await.map(|now| now.term);
            let Ok(term) = elected else { return };
            {
                let mut state = self.lock();
                state.statistics.on_elected(began);
                state.processor.set_has_leader(self.now(), true);
                state.wake();
            }
            let ended = leadership.wait_for(|now| now.leader_id.is_none() || now.term != term);
            if ended.await.is_err() {
                return;
            }
        }
    }

    /// Periodically renews the sessions whose normal renewal through the Raft log is overdue, in a
    /// way that does not wait for a disk. Local reads need a recently renewed session, so this
    /// keeps them working while the disks stall. Runs until it is dropped.
    pub(super) async fn renew_overdue(self: Arc<Self>) {
        loop {
            while !self.lock().processor.has_entries_in_flight() {
                self.proposed.notified().await;
            }
            tokio::time::sleep(STALL_CHECK_INTERVAL).await;
            let overdue = self.lock().processor.overdue_renewal(self.now());
            if let Some((renewal, command)) = overdue
                && self
                    .service
                    .member()
                    .extend_timers(
                        Proposal(Command::Znodes(command)),
                        tenure_kv::zookeeper::Renewal::TIMEOUT_US,
                    )
                    .await
                    .is_ok()
            {
                let mut state = self.lock();
                state.processor.on_renewed(self.now(), renewal);
                state.wake();
            }
        }
    }

    /// Passes each applied update of the znode tree to the request processor until the member
    /// stops. Then closes all connections, so that their clients move to other members.
    pub(super) async fn follow(self: Arc<Self>, mut updates: UnboundedReceiver<TreeUpdate>) {
        let mut stopping = self.service.stopping().clone();
        let drained = async {
            let _ = stopping.wait_for(|stop| *stop).await;
            if !self.lock().peers.is_empty() {
                tokio::time::sleep(DRAIN_TIMEOUT).await;
            }
        };
        let follow = async {
            let mut batch = Vec::new();
            // All pending updates are taken at once. If the watchers cause more work than this task
            // can do, they exceed their limit and are closed, and the task catches up.
            while updates.recv_many(&mut batch, usize::MAX).await > 0 {
                let started = Instant::now();
                let before = {
                    let mut state = self.lock();
                    let tree = batch.last().expect("there is one").tree.clone();
                    let before = state.processor.tree().clone();
                    state.processor.advance(batch.iter().flat_map(TreeUpdate::outcomes), tree);
                    batch.iter().flat_map(TreeUpdate::outcomes).for_each(|it| state.on_outcome(it));
                    if state.processor.tree().migration() != before.migration() {
                        state.close_unserved();
                    }
                    state.report_slow_watchers(&self.service);
                    state.wake();
                    before
                };
                self.note_hand_back(&batch.last().expect("there is one").tree);
                // The old tree and the updates are freed outside the lock, and on another thread if
                // freeing them would delay the responses.
                if batch
                    .iter()
                    .flat_map(TreeUpdate::outcomes)
                    .any(|it| it.effects.len() > MANY_EFFECTS)
                {
                    self.service.pool().discard((before, std::mem::take(&mut batch)));
                } else {
                    drop(before);
                    batch.clear();
                }
                // Like a tenant, this task gets a millisecond in each pass of the runtime. A
                // request takes several passes, and would otherwise wait for a long batch in each.
                for _ in 0..=started.elapsed().as_millis().min(MAX_SKIPPED_PASSES) {
                    tokio::task::yield_now().await;
                }
            }
        };
        tokio::select! {
            () = drained => {}
            () = follow => {}
        }
        self.close_connections(true);
    }

    /// Closes the connections while the member drains, so that their clients move to other members.
    /// They stay open if a quorum responds but commits nothing, as when the disks stall
    /// (`docs/internals/design/zookeeper.md`). Read-only connections always stay open.
    pub(super) async fn drain(self: Arc<Self>) {
        loop {
            self.service.fitness().becomes_unfit().await;
            let is_lagging = self.service.leadership().borrow().is_lagging;
            if is_lagging || self.service.reaches_quorum().await == Ok(false) {
                self.close_connections(false);
            }
            tokio::time::sleep(DRAIN_CHECK_INTERVAL).await;
        }
    }

    fn close_connections(&self, includes_read_only: bool) {
        let state = &mut *self.lock();
        for &id in state.peers.keys() {
            if includes_read_only || !state.processor.is_read_only(id) {
                state.processor.close(id);
            }
        }
        state.wake();
    }
}

/// Returns the wall-clock time, in milliseconds since the Unix epoch.
pub(super) fn time_ms(service: &Service) -> i64 {
    service.host().unix_time().as_millis() as i64
}
