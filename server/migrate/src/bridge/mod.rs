//! A replica among etcd's members: translates between the two protocols, and decides when to
//! switch. It does no I/O.
//!
//! Safety does not depend on anything here but the translation: the terms keep the protocols apart
//! (see [`Term::FENCE`]). The rest keeps an etcd in the lead for as long as there is one, because
//! the switch strands the clients of every etcd that is left.

mod inbound;
mod outbound;
mod resync;

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use tenure_kv::{KvReplica, Replica};
use tenure_raft::{EntryId, Index, NodeId, Round, Term, Time};
use tenure_store::Users;

use self::resync::Resync;
use crate::format::raftpb::{self, kind};
use crate::translate::{self, Rules, TokenEvent};

/// How many bytes of the leader's latest appends are kept, to be [relayed](Bridge::relay).
const MAX_RELAYED_BYTES: usize = 4 << 20;

/// What runs at the address of a member.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Presence {
    /// An etcd.
    Etcd,
    /// A Tenure member.
    Tenure,
    /// Nothing that this member can reach.
    Down,
}

/// Sends a message to an etcd. Returns false if it was certainly not sent.
pub type Transport<'a> = &'a mut dyn FnMut(raftpb::Message) -> bool;

/// The settings of a bridge.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// What entries do.
    pub rules: Rules,
    /// How long the etcd members that run may fail to elect a leader, in microseconds. Then they
    /// are not waited for any more.
    pub patience_us: u64,
}

/// See the [module](self).
#[derive(Clone, Debug)]
pub struct Bridge {
    options: Options,
    /// Members that are not listed have not been probed yet.
    presence: BTreeMap<NodeId, Presence>,
    /// The contexts of the heartbeats that are not answered yet, by the round that stands for each.
    contexts: VecDeque<(Round, Bytes)>,
    last_round: Round,
    /// The latest appends of one leader, and their size.
    appends: VecDeque<(raftpb::Message, usize)>,
    appends_bytes: usize,
    /// The entries that concern tokens and are not applied yet, with their terms.
    token_events: BTreeMap<Index, (Term, TokenEvent)>,
    /// The users and roles at the last tick.
    users: Users,
    /// The last entry that only etcd can execute.
    unknown_index: Index,
    /// An etcd whose keys are probably wrong.
    suspect: Option<NodeId>,
    /// While the member asks for a snapshot.
    resync: Option<Resync>,
    /// A snapshot was accepted, and the member is about to restart with it.
    is_installing: bool,
}

impl Bridge {
    /// For a replica that has just started.
    pub fn new(options: Options, replica: &Replica) -> Bridge {
        Bridge {
            options,
            presence: BTreeMap::new(),
            contexts: VecDeque::new(),
            last_round: Round(0),
            appends: VecDeque::new(),
            appends_bytes: 0,
            token_events: BTreeMap::new(),
            users: replica.store().users().clone(),
            unknown_index: Index(0),
            suspect: None,
            resync: None,
            is_installing: false,
        }
    }

    /// A probe of a member has ended, or the connection to it has.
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

    /// Marks an etcd member whose keys appear to be wrong, or clears the mark.
    pub fn set_suspect(&mut self, suspect: Option<NodeId>) {
        self.suspect = suspect;
    }

    /// To be called about once per heartbeat interval.
    pub fn on_time(&mut self, now: Time, replica: &mut Replica, transport: Transport<'_>) {
        self.update_switch(now, replica);
        if !replica.node().follows_predecessor() || self.is_installing {
            return;
        }
        let suspect_leader = self.suspect.filter(|&id| replica.node().leader_id() == Some(id));
        if replica.store().users().changes() != self.users.changes() {
            let before = std::mem::replace(&mut self.users, replica.store().users().clone());
            if suspect_leader.is_none() && resync::may_be_reordered(&before, &self.users) {
                replica.reject_state();
            }
        }
        if !resync::is_needed(replica) {
            return;
        }
        let successor = suspect_leader.and_then(|leader| self.etcd_besides(replica, leader));
        let resync = self.resync.get_or_insert_with(|| Resync::new(replica));
        match suspect_leader.zip(successor) {
            // The snapshot had better be another etcd's.
            Some((leader, successor)) => drop(transport(transfer(replica, leader, successor))),
            None => resync.on_time(now, replica, transport),
        }
    }

    /// Allows the switch if no etcd can be expected to lead.
    fn update_switch(&self, now: Time, replica: &mut Replica) {
        let may_be_etcd =
            |id| self.presence.get(&id).is_none_or(|&presence| presence == Presence::Etcd);
        let is_hopeless = replica.node().leaderless_us(now) >= self.options.patience_us;
        let is_allowed = is_hopeless || !other_voters(replica).any(may_be_etcd);
        replica.allow_switch(now, is_allowed && !self.is_installing && !self.needs_etcd(replica));
    }

    /// Whether the member needs a snapshot that perhaps only an etcd can give, which it could not
    /// after the switch. A member that campaigns needs none.
    fn needs_etcd(&self, replica: &Replica) -> bool {
        let log = replica.node().log();
        let has_unknown_entry =
            log.last_applied() < self.unknown_index && self.unknown_index <= log.last_index();
        (has_unknown_entry || resync::is_needed(replica)) && !replica.has_seen_candidate()
    }

    /// A voter that runs etcd.
    fn etcd_besides(&self, replica: &Replica, leader: NodeId) -> Option<NodeId> {
        other_voters(replica)
            .find(|id| *id != leader && self.presence.get(id) == Some(&Presence::Etcd))
    }

    /// Proposes the entry that makes a token. It is lost if there is no leader.
    pub fn log_in(
        &mut self,
        replica: &Replica,
        user: String,
        prefix: String,
        transport: Transport<'_>,
    ) {
        let node = replica.node();
        if let Some(leader) = node.leader_id().filter(|_| node.follows_predecessor()) {
            let request = translate::login(node.id(), user, prefix);
            transport(outbound::proposal(node.id(), leader, node.current_term(), vec![request]));
        }
    }

    /// The next applied entry that concerns tokens, and its index.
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

    /// An etcd campaigns with a shorter log than ours, and this member, which never campaigns, must
    /// refuse it. So it passes on the appends that the lost leader did not get to send there. To
    /// the candidate they are delayed messages, which Raft tolerates.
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

    /// etcd's leader wants this member to take over, as it does when it is stopped. Returns whether
    /// to campaign.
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
        // The leader takes no writes until the transfer has ended. A transfer to the leader itself
        // cancels it.
        transport(transfer(replica, leader, successor.unwrap_or(leader)));
        false
    }
}

/// Asks etcd's leader to hand over to a member.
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
