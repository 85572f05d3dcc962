//! Connects the `Bridge`, which translates etcd's peer protocol, to the event loop and to the
//! message streams of etcd members.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use tenure_kv::Replica;
use tenure_net::Url;
use tenure_raft::takeover::follows_predecessor;
use tenure_raft::{NodeId, Time};
use tenure_replica::takeover::{self, Settlement};
use tenure_replica::{MemberInfo, PeerMessage};
use tenure_runtime::Options;
use tenure_runtime::unstable::{Predecessor, PredecessorError, RecoveredMember};
use tokio::sync::mpsc;
use tokio::task::{AbortHandle, JoinSet};

use super::settlement_log::SettlementLog;
use super::{Event, MAX_EVENTS, Settings, Shared, View, lock, streams};
use crate::bridge::{self, Bridge, FollowError, Presence};
use crate::format::members::hex;
use crate::format::raftpb;
use crate::translate::Rules;

/// The number of election timeouts for which the etcd members may fail to elect a leader before
/// this member may switch to Tenure's protocol. One election takes up to two timeouts.
const MAX_LEADERLESS_TIMEOUTS: u32 = 10;
/// The time, in microseconds, that two Tenure members get to connect before a warning is logged.
const CONNECT_WAIT_US: u64 = 5_000_000;
/// The interval, in microseconds, at which that warning is repeated.
const WARNING_INTERVAL_US: u64 = 60_000_000;

/// Runs the `Bridge`, which translates between etcd's peer protocol and the replica, in the
/// member's event loop. Owns the tasks that connect to the peers.
pub(super) struct Driver {
    shared: Arc<Shared>,
    bridge: Bridge,
    log: SettlementLog,
    queue: mpsc::Receiver<Event>,
    events: Vec<Event>,
    /// The members that the cluster reported when this server joined it.
    contacts: BTreeMap<NodeId, MemberInfo>,
    /// For each peer, its URLs and the task that dials them.
    dialed: BTreeMap<NodeId, (Vec<Url>, AbortHandle)>,
    /// The membership version and the leader at the previous call of `after_batch`, to detect a
    /// change of either.
    seen: Option<(u64, Option<NodeId>)>,
    /// The Tenure peers with which only etcd's protocol works, and the time of the next warning.
    unconnected: BTreeMap<NodeId, Time>,
    tick: Duration,
    tasks: JoinSet<()>,
}

impl Driver {
    pub(super) fn new(
        shared: Arc<Shared>,
        queue: mpsc::Receiver<Event>,
        options: &Options,
        settings: Settings,
        recovered: &RecoveredMember,
    ) -> Driver {
        let max_leaderless_us =
            (MAX_LEADERLESS_TIMEOUTS * options.election_timeout).as_micros() as u64;
        let bridge = Bridge::new(
            bridge::Options {
                rules: Rules::from_options(options),
                max_leaderless_us,
                skips_v2_keys: settings.skips_v2_keys,
            },
            recovered.replica(),
        );
        let (events, dialed, tasks) = Default::default();
        Driver {
            shared,
            bridge,
            log: SettlementLog::new(recovered.replica()),
            queue,
            events,
            contacts: recovered.contacts().clone(),
            dialed,
            seen: None,
            unconnected: BTreeMap::new(),
            tick: options.heartbeat_interval,
            tasks,
        }
    }

    /// Stops following etcd, after the switch to Tenure's protocol. Once the members have compared
    /// the states that they inherited from etcd, lets this member serve clients, or restarts it if
    /// a snapshot has replaced its state.
    fn after_switch(&mut self, replica: &Replica) {
        if self.shared.is_following() {
            tracing::info!(
                term = replica.node().current_term().0,
                "switched to Tenure's protocol; this member never follows etcd again"
            );
            self.shared.view.send_replace(View::default());
            lock(&self.shared.streams).clear();
            self.tasks.abort_all();
        }
        match takeover::settlement(replica) {
            Settlement::Pending | Settlement::Rejected(_) => {}
            Settlement::Replaced => self.shared.restart.notify_one(),
            Settlement::Disputed | Settlement::Settled => {
                self.shared.is_verified.send_replace(true);
            }
        }
    }

    /// Starts and aborts tasks so that exactly the other members are dialed, at their current URLs.
    fn sync_members(&mut self, replica: &Replica) {
        let configuration = replica.node().configuration();
        // The log of a joining member starts with older memberships, so the contacts are dialed too
        // until the log contains this member.
        let mut members = if configuration.is_member(self.shared.member_id) {
            BTreeMap::new()
        } else {
            self.contacts.clone()
        };
        members.extend(
            configuration
                .members()
                .map(|id| (id, MemberInfo::from_configuration(configuration, id))),
        );
        members.remove(&self.shared.member_id);
        let urls = |info: &MemberInfo| -> Vec<Url> {
            info.peer_urls.iter().filter_map(|url| url.parse().ok()).collect()
        };
        for (_, (_, task)) in self
            .dialed
            .extract_if(.., |id, (dialed, _)| members.get(id).map(urls).as_ref() != Some(dialed))
        {
            task.abort();
        }
        while self.tasks.try_join_next().is_some() {}
        for (id, info) in members {
            let dial = || {
                (urls(&info), self.tasks.spawn(streams::dial(self.shared.clone(), id, urls(&info))))
            };
            self.dialed.entry(id).or_insert_with(dial);
        }
    }
}

fn warn_of_unconnected(peer: NodeId) {
    tracing::warn!(
        peer = hex(peer),
        "this peer runs Tenure, but only etcd's protocol works with it. Correct that before you \
         stop the last etcd: a proxy between members must run in TCP mode, and the listed peer \
         URLs must be up to date"
    );
}

impl Shared {
    fn send(&self, message: &raftpb::Message) -> bool {
        let Some(to) = NodeId::new(message.to) else { return false };
        match self.stream_to(to) {
            Some(stream) => stream.try_send(streams::frame(message)).is_ok(),
            None => lock(&self.pipelines).get(&to).is_some_and(|pipeline| pipeline.push(message)),
        }
    }
}

impl Predecessor for Driver {
    fn poll_input(&mut self, context: &mut Context<'_>) -> Poll<()> {
        self.queue.poll_recv_many(context, &mut self.events, MAX_EVENTS).map(drop)
    }

    fn deliver(
        &mut self,
        now: Time,
        replica: &mut Replica,
        is_connected: &dyn Fn(NodeId) -> bool,
    ) -> Result<(), PredecessorError> {
        // The event loop may have been woken by something else, without polling the queue.
        let arrived = std::iter::from_fn(|| self.queue.try_recv().ok()).take(MAX_EVENTS);
        let transport = &mut |message| self.shared.send(&message);
        let failed = |error: FollowError| PredecessorError::Failed(error.to_string());
        for event in self.events.drain(..).chain(arrived) {
            match event {
                Event::Message(message, checks) => {
                    self.bridge
                        .on_message(now, replica, &message, checks, transport)
                        .map_err(failed)?;
                }
                Event::Snapshot(message, reply) => {
                    let is_accepted = self.bridge.on_snapshot(now, replica, &message);
                    let _ = reply.send(is_accepted.map_err(failed)?);
                }
                // The switch cannot be undone, so a response in etcd's protocol is not enough.
                Event::Presence(peer, Presence::Tenure) if !is_connected(peer) => {
                    let warn_at =
                        self.unconnected.entry(peer).or_insert(now.after(CONNECT_WAIT_US));
                    if *warn_at <= now {
                        *warn_at = now.after(WARNING_INTERVAL_US);
                        warn_of_unconnected(peer);
                    }
                    self.bridge.on_presence(now, replica, peer, Presence::Down);
                }
                Event::Presence(peer, presence) => {
                    self.unconnected.remove(&peer);
                    self.bridge.on_presence(now, replica, peer, presence);
                }
                Event::Removed => return Err(PredecessorError::Removed),
                Event::Login { user, prefix } => {
                    self.bridge.log_in(replica, user, prefix, transport);
                }
                Event::Differs => takeover::reject_state(replica),
                Event::Suspect(suspect) => self.bridge.set_suspect(suspect),
                Event::Tick => self.bridge.on_time(now, replica, transport),
            }
        }
        Ok(())
    }

    fn send(
        &mut self,
        now: Time,
        replica: &mut Replica,
        to: NodeId,
        message: PeerMessage,
    ) -> Option<PeerMessage> {
        self.bridge.on_send(now, replica, to, message, &mut |message| self.shared.send(&message))
    }

    fn after_batch(&mut self, replica: &Replica) {
        let node = replica.node();
        self.log.update(replica);
        if !follows_predecessor(node) {
            return self.after_switch(replica);
        }
        while let Some((index, event)) = self.bridge.next_token_event(replica) {
            self.shared.tokens.apply(index, event);
        }
        let now = (replica.membership_version(), node.leader_id());
        let before = self.seen.replace(now);
        if before.is_none() {
            let events = self.shared.events.clone();
            let mut ticks = tokio::time::interval(self.tick);
            ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
            self.tasks.spawn(async move {
                while events.send(Event::Tick).await.is_ok() {
                    ticks.tick().await;
                }
            });
        }
        if before != Some(now) {
            self.sync_members(replica);
            let is_leader = |id: &NodeId| node.leader_id() == Some(*id);
            let urls = |of_leader| {
                self.dialed
                    .iter()
                    .filter(move |(id, _)| is_leader(id) == of_leader)
                    .map(|(_, it)| &it.0)
            };
            self.shared.view.send_replace(View {
                is_following: true,
                leader_id: node.leader_id(),
                leader: urls(true).flatten().cloned().collect(),
                others: urls(false).filter_map(|urls| urls.first().cloned()).collect(),
                origin: takeover::origin(replica),
            });
        }
    }
}
