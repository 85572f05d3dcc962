//! The bridge, which lets a replica take part in an etcd cluster. It translates between the two
//! peer protocols, and decides when to switch to Tenure's protocol. It does no I/O.
//!
//! Only the translation matters for safety, because the terms keep the two protocols apart (see
//! `TERM_FENCE`). The rest of this module keeps an etcd member as the leader for as long as one
//! is running, because after the switch the remaining etcd members cannot serve their clients.

mod inbound;
mod outbound;
mod resync;

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use tenure_kv::{KvReplica, Replica};
use tenure_raft::takeover::follows_predecessor;
use tenure_raft::{EntryId, Index, NodeId, Round, Term, Time};
use tenure_replica::takeover;
use tenure_store::Users;

use self::resync::Resync;
use crate::format::raftpb::{self, kind};
use crate::translate::{self, Rules, TokenEvent, Unapplied, UnknownEntry, command_of};

/// Maximum total size of the etcd leader's latest append messages that are kept, so that they can
/// be [resent](Bridge::relay) to an etcd candidate if that leader fails.
const MAX_RELAYED_BYTES: usize = 4 << 20;

/// The kind of server that runs at a member's peer URLs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Presence {
    /// An etcd member.
    Etcd,
    /// A Tenure member.
    Tenure,
    /// No server that this member can reach.
    Down,
}

/// A callback that sends a message to an etcd member, and returns `false` if the message was
/// certainly not sent.
pub type Transport<'a> = &'a mut dyn FnMut(raftpb::Message) -> bool;

/// The settings of a `Bridge`, which lets a Tenure replica take part in an etcd cluster.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// The settings that determine the effect of etcd's entries.
    pub rules: Rules,
    /// Maximum time without a leader, in microseconds, during which the member waits for the
    /// running etcd members to elect one. Afterwards the member may switch from etcd's peer
    /// protocol to Tenure's.
    pub max_leaderless_us: u64,
    /// Whether the operator has accepted that the keys of etcd's v2 API are left out.
    pub skips_v2_keys: bool,
}

/// The reason why a member cannot follow etcd's leader, and must stop. The member has not
/// acknowledged the message.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum FollowError {
    /// An entry cannot be stored.
    #[error(transparent)]
    UnknownEntry(#[from] UnknownEntry),
    /// An entry or a snapshot has keys of the v2 API, and their loss is not accepted.
    #[error(
        "etcd's leader has sent keys of the v2 API, which Tenure cannot store: replace this member \
         with an etcd, or accept their loss with --skip-v2-keys"
    )]
    V2Keys,
}

/// Translates between a replica and the etcd members of its cluster, and decides when the replica
/// may switch to Tenure's protocol. See the [module documentation](self).
#[derive(Clone, Debug)]
pub struct Bridge {
    options: Options,
    /// The kind of server that runs at each peer. A peer that is missing has not been probed yet.
    presence: BTreeMap<NodeId, Presence>,
    /// The `context` fields of the etcd leader's heartbeats, kept until they are echoed in the
    /// responses. The replica identifies a heartbeat by a round number instead, so each context is
    /// stored with that number.
    contexts: VecDeque<(Round, Bytes)>,
    last_round: Round,
    /// The latest append messages of etcd's leader in the current term, each with its size in
    /// bytes. They are kept to be resent to an etcd candidate that lacks them.
    appends: VecDeque<(raftpb::Message, usize)>,
    appends_bytes: usize,
    /// The logins and token revocations in log entries that are not applied yet. The key is the
    /// entry's index, and the value includes the entry's term.
    token_events: BTreeMap<Index, (Term, TokenEvent)>,
    /// The store's users and roles as `on_time` last saw them, to detect changes to permissions.
    users: Users,
    /// The effects that the log's unapplied entries may have on permissions.
    unapplied: Unapplied,
    /// The index of the last received entry that etcd can execute but Tenure cannot. This member
    /// needs a snapshot to get past it.
    unknown_index: Index,
    /// An etcd member whose key-value data is probably wrong, judging by HashKV comparisons.
    suspect: Option<NodeId>,
    /// The progress of making etcd's leader send a snapshot, while this member needs one to replace
    /// its state.
    resync: Option<Resync>,
    /// Whether a snapshot was accepted, so that the member is about to restart with it.
    is_installing: bool,
}

impl Bridge {
    /// Creates the translator between etcd's peer protocol and a replica that has just started.
    pub fn new(options: Options, replica: &Replica) -> Bridge {
        let mut unapplied = Unapplied::default();
        for entry in replica.node().log().unapplied() {
            if let Some(command) = command_of(entry) {
                unapplied.push(entry.id.index, &command);
            }
        }
        Bridge {
            options,
            presence: BTreeMap::new(),
            contexts: VecDeque::new(),
            last_round: Round(0),
            appends: VecDeque::new(),
            appends_bytes: 0,
            token_events: BTreeMap::new(),
            users: replica.store().users().clone(),
            unapplied,
            unknown_index: Index(0),
            suspect: None,
            resync: None,
            is_installing: false,
        }
    }

    /// Records whether a peer runs etcd, runs Tenure or is down, after a probe or after the
    /// connection to the peer was lost.
    pub fn on_presence(
        &mut self,
        now: Time,
        replica: &mut Replica,
        peer: NodeId,
        presence: Presence,
    ) {
        if self.presence.insert(peer, presence) == Some(Presence::Etcd)
            && presence != Presence::Etcd
        {
            replica.on_unreachable(now, peer);
        }
        self.update_switch(now, replica);
    }

    /// Marks an etcd member whose key-value data appears to be wrong, or clears the mark. If that
    /// member leads when a snapshot is needed, it is asked to transfer the leadership to another
    /// etcd member.
    pub fn set_suspect(&mut self, suspect: Option<NodeId>) {
        self.suspect = suspect;
    }

    /// Does the periodic work: decides whether the replica may switch from etcd's peer protocol to
    /// Tenure's, and requests a snapshot if the member needs one. Call this about once per
    /// heartbeat interval.
    pub fn on_time(&mut self, now: Time, replica: &mut Replica, transport: Transport<'_>) {
        self.update_switch(now, replica);
        self.unapplied.forget_applied(replica.store());
        if !follows_predecessor(replica.node()) || self.is_installing {
            return;
        }
        let suspect_leader = self.suspect.filter(|&id| replica.node().leader_id() == Some(id));
        if replica.store().users().changes() != self.users.changes() {
            let before = std::mem::replace(&mut self.users, replica.store().users().clone());
            if suspect_leader.is_none() && resync::may_be_reordered(&before, &self.users) {
                takeover::reject_state(replica);
            }
        }
        if !resync::is_needed(replica) {
            return;
        }
        let successor = suspect_leader.and_then(|leader| self.etcd_besides(replica, leader));
        let resync = self.resync.get_or_insert_with(|| Resync::new(replica));
        match suspect_leader.zip(successor) {
            // The leader's keys are suspect, so the snapshot should come from another etcd member.
            Some((leader, successor)) => drop(transport(transfer(replica, leader, successor))),
            None => resync.on_time(now, replica, transport),
        }
    }

    /// Allows the replica to switch from etcd's peer protocol to Tenure's if no other voter runs
    /// etcd, or if the cluster has been leaderless for too long. Forbids the switch otherwise, and
    /// while the member needs or installs a snapshot from etcd.
    fn update_switch(&self, now: Time, replica: &mut Replica) {
        let may_be_etcd =
            |id| self.presence.get(&id).is_none_or(|&presence| presence == Presence::Etcd);
        let is_hopeless = replica.node().leaderless_us(now) >= self.options.max_leaderless_us;
        let is_due = is_hopeless || !other_voters(replica).any(may_be_etcd);
        let is_allowed = is_due && !self.is_installing && !self.needs_etcd(replica);
        takeover::allow_switch(replica, now, is_allowed);
    }

    /// Whether this member must delay the switch to Tenure's protocol, because it needs a snapshot
    /// that possibly only an etcd member can provide.
    ///
    /// This is false once another Tenure member has campaigned: that member needs no snapshot
    /// itself, so it can provide one.
    fn needs_etcd(&self, replica: &Replica) -> bool {
        let log = replica.node().log();
        let has_unknown_entry =
            log.last_applied() < self.unknown_index && self.unknown_index <= log.last_index();
        (has_unknown_entry || resync::is_needed(replica)) && !takeover::has_seen_candidate(replica)
    }

    /// Returns a voter other than `leader` that runs etcd.
    fn etcd_besides(&self, replica: &Replica, leader: NodeId) -> Option<NodeId> {
        other_voters(replica)
            .find(|id| *id != leader && self.presence.get(id) == Some(&Presence::Etcd))
    }

    /// Proposes the entry that creates an auth token. The proposal is dropped if there is no
    /// leader.
    pub fn log_in(
        &mut self,
        replica: &Replica,
        user: String,
        prefix: String,
        transport: Transport<'_>,
    ) {
        let node = replica.node();
        if let Some(leader) = node.leader_id()
            && follows_predecessor(node)
        {
            let request = translate::login(node.id(), user, prefix);
            transport(outbound::proposal(node.id(), leader, node.current_term(), vec![request]));
        }
    }

    /// Removes and returns the next login or token revocation whose log entry has been applied,
    /// with the index of that entry.
    pub fn next_token_event(&mut self, replica: &Replica) -> Option<(Index, TokenEvent)> {
        let log = replica.node().log();
        loop {
            let (index, (term, event)) = self
                .token_events
                .first_entry()
                .filter(|first| *first.key() <= log.last_applied())?
                .remove_entry();
            if log.term_at(index).is_none_or(|applied| applied == term) {
                return Some((index, event));
            }
        }
    }

    /// Keeps a copy of an append message, which [`Bridge::relay`] may resend to an etcd candidate.
    /// Evicts the oldest copies beyond `MAX_RELAYED_BYTES`.
    fn remember(&mut self, append: &raftpb::Message) {
        if self.appends.front().is_some_and(|(first, _)| first.term != append.term) {
            (self.appends, self.appends_bytes) = (VecDeque::new(), 0);
        }
        let bytes = append
            .entries
            .iter()
            .map(|entry| entry.data.len() + size_of::<raftpb::Message>())
            .sum();
        self.appends.push_back((append.clone(), bytes));
        self.appends_bytes += bytes;
        while self.appends_bytes > MAX_RELAYED_BYTES && self.appends.len() > 1 {
            self.appends_bytes -= self.appends.pop_front().map_or(0, |(_, bytes)| bytes);
        }
    }

    /// Resends the append messages of the previous etcd leader to an etcd candidate whose log lacks
    /// their entries.
    ///
    /// This member must refuse its vote to a candidate with a shorter log, and does not campaign
    /// while it follows etcd, so the cluster could stay without a leader. To the candidate the
    /// appends are delayed messages, which Raft tolerates.
    fn relay(&self, candidate: NodeId, last: EntryId, transport: Transport<'_>) {
        let lacked = self.appends.iter().map(|(append, _)| append).filter(|append| {
            append.from != candidate.as_u64()
                && append
                    .entries
                    .last()
                    .is_some_and(|entry| (entry.term, entry.index) > (last.term.0, last.index.0))
        });
        for append in lacked {
            transport(raftpb::Message { to: candidate.as_u64(), ..append.clone() });
        }
    }

    /// Handles a leadership transfer from etcd's leader to this member, as happens when that leader
    /// is stopped. Returns whether this member should campaign.
    ///
    /// If it should not, this method redirects the transfer to another etcd member, or cancels it.
    fn on_timeout_now(&self, replica: &Replica, leader: NodeId, transport: Transport<'_>) -> bool {
        let successor = self.etcd_besides(replica, leader);
        let tenures = 1 + other_voters(replica)
            .filter(|id| self.presence.get(id) == Some(&Presence::Tenure))
            .count();
        if successor.is_none()
            && 2 * tenures > replica.node().configuration().voters.len()
            && !self.needs_etcd(replica)
        {
            return true;
        }
        // The leader accepts no writes until the transfer has ended. A transfer to the leader
        // itself cancels the pending transfer.
        transport(transfer(replica, leader, successor.unwrap_or(leader)));
        false
    }
}

/// Returns the message that requests etcd's leader to transfer the leadership to `successor`.
fn transfer(replica: &Replica, leader: NodeId, successor: NodeId) -> raftpb::Message {
    let to = leader.as_u64();
    let from = successor.as_u64();
    let term = replica.node().current_term().0;
    raftpb::Message { kind: kind::TRANSFER_LEADER, to, from, term, ..Default::default() }
}

fn other_voters(replica: &Replica) -> impl Iterator<Item = NodeId> + '_ {
    let node = replica.node();
    node.configuration().voters.iter().map(|(id, _)| id).filter(|&id| id != node.id())
}
