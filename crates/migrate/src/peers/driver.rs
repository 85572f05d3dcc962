//! Connects the bridge to the event loop and to the streams.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use tenure_kv::{Kv, Replica};
use tenure_net::Url;
use tenure_raft::{NodeId, Time};
use tenure_replica::{MemberInfo, PeerMessage};
use tenure_runtime::{Options, Predecessor, PredecessorError};
use tokio::sync::mpsc;
use tokio::task::{AbortHandle, JoinSet};

use super::{Event, MAX_EVENTS, Shared, View, lock, streams};
use crate::bridge::{self, Bridge};
use crate::format::raftpb;

/// For how many election timeouts etcd members may fail to elect a leader. An election takes up to two.
const PATIENCE: u32 = 10;

pub(super) struct Driver {
    shared: Arc<Shared>,
    bridge: Bridge,
    queue: mpsc::Receiver<Event>,
    events: Vec<Event>,
    /// The members that a joining server was told of.
    contacts: BTreeMap<NodeId, MemberInfo>,
    /// The task that dials each member, and its URLs.
    dialed: BTreeMap<NodeId, (Vec<Url>, AbortHandle)>,
    /// The version of the members, and the leader, as last seen.
    seen: Option<(u64, Option<NodeId>)>,
    tick: Duration,
    tasks: JoinSet<()>,
}

impl Driver {
    pub(super) fn new(
        shared: Arc<Shared>,
        queue: mpsc::Receiver<Event>,
        options: &Options,
        contacts: BTreeMap<NodeId, MemberInfo>,
    ) -> Driver {
        let patience_us = (PATIENCE * options.election_timeout).as_micros() as u64;
        let bridge = Bridge::new(bridge::Options { max_learners: options.max_learners, patience_us });
        let (events, dialed, tasks) = Default::default();
        Driver {
            shared,
            bridge,
            queue,
            events,
            contacts,
            dialed,
            seen: None,
            tick: options.heartbeat_interval,
            tasks,
        }
    }

    /// Dials the other members, and no others.
    fn sync_members(&mut self, replica: &Replica) {
        let configuration = replica.node().configuration();
        // The log of a member that joins has earlier members first.
        let mut members = if configuration.is_member(self.shared.member_id) {
            BTreeMap::new()
        } else {
            self.contacts.clone()
        };
        members.extend(configuration.members().map(|id| (id, MemberInfo::of(configuration, id))));
        members.remove(&self.shared.member_id);
        let urls = |info: &MemberInfo| -> Vec<Url> {
            info.peer_urls.iter().filter_map(|url| url.parse().ok()).collect()
        };
        for (_, (_, task)) in
            self.dialed.extract_if(.., |id, (dialed, _)| members.get(id).map(urls).as_ref() != Some(dialed))
        {
            task.abort();
        }
        while self.tasks.try_join_next().is_some() {}
        for (id, info) in members {
            let dial =
                || (urls(&info), self.tasks.spawn(streams::dial(self.shared.clone(), id, urls(&info))));
            self.dialed.entry(id).or_insert_with(dial);
        }
    }
}

impl Shared {
    fn send(&self, message: &raftpb::Message) -> bool {
        let streams = lock(&self.streams);
        let stream = NodeId::new(message.to).and_then(|to| streams.get(&to));
        stream.is_some_and(|stream| stream.try_send(streams::frame(message)).is_ok())
    }
}

impl Predecessor<Kv> for Driver {
    fn poll_input(&mut self, context: &mut Context<'_>) -> Poll<()> {
        self.queue.poll_recv_many(context, &mut self.events, MAX_EVENTS).map(drop)
    }

    fn deliver(&mut self, now: Time, replica: &mut Replica) -> Result<(), PredecessorError> {
        // The event loop may have been woken by something else.
        let arrived = std::iter::from_fn(|| self.queue.try_recv().ok()).take(MAX_EVENTS);
        let transport = &mut |message| self.shared.send(&message);
        for event in self.events.drain(..).chain(arrived) {
            match event {
                Event::Message(message) => {
                    let delivered = self.bridge.on_message(now, replica, &message, transport);
                    delivered.map_err(|error| PredecessorError::Failed(error.to_string()))?;
                }
                Event::Snapshot(message, reply) => {
                    let _ = reply.send(self.bridge.on_snapshot(now, replica, &message));
                }
                Event::Presence(peer, presence) => self.bridge.on_presence(now, replica, peer, presence),
                Event::Removed => return Err(PredecessorError::Removed),
                Event::Login { user, prefix } => self.bridge.log_in(replica, user, prefix, transport),
                Event::Tick => self.bridge.on_time(now, replica),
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
        if !node.follows_predecessor() {
            tracing::info!(
                term = node.current_term().0,
                "switched to Tenure's protocol; this member never follows etcd again"
            );
            self.shared.view.send_replace(View::default());
            return lock(&self.shared.streams).clear();
        }
        while let Some((index, event)) = self.bridge.next_token_event(replica) {
            self.shared.tokens.apply(index, event);
        }
        let now = (replica.membership_version(), node.leader_id());
        let before = self.seen.replace(now);
        if before.is_none() {
            let (events, mut ticks) = (self.shared.events.clone(), tokio::time::interval(self.tick));
            ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
            self.tasks.spawn(async move {
                while events.send(Event::Tick).await.is_ok() {
                    ticks.tick().await;
                }
            });
        }
        if before != Some(now) {
            self.sync_members(replica);
            let leader = node.leader_id().and_then(|id| self.dialed.get(&id)).map(|(urls, _)| urls.clone());
            self.shared.view.send_replace(View { is_following: true, leader: leader.unwrap_or_default() });
        }
    }
}
