//! The extensions of the algorithm: PreVote, CheckQuorum, leases, flexible quorums and sessions.
//! None has an effect unless its switch is on.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use tenure_raft_tester::NodeId;
use tenure_raft_tester::protocol::Role;

use super::Server;
use crate::raft::io::{ELECTION_TIMEOUT_MS, Io};
use crate::raft::log::Entry;
use crate::raft::message::{Message, Rpc};
use crate::raft::switch::Switch;

/// The time for which a follower does not vote after it has heard from the leader.
const LEASE_MS: u64 = ELECTION_TIMEOUT_MS / 2;

/// The latest contacts between a leader and its followers.
pub(super) struct Contacts {
    /// The time until which this server takes its leader to be alive.
    loyal_until_ms: u64,
    elected_ms: u64,
    /// The time at which this leader sent the latest request to which each follower has replied.
    confirmations: BTreeMap<NodeId, u64>,
}

impl Contacts {
    pub(super) fn new(io: &Io) -> Contacts {
        let loyal_until_ms = if io.is_on(Switch::ForgetLease) { 0 } else { io.now_ms + LEASE_MS };
        Contacts { loyal_until_ms, elected_ms: 0, confirmations: BTreeMap::new() }
    }

    pub(super) fn on_elected(&mut self, now_ms: u64) {
        self.elected_ms = now_ms;
        self.confirmations.clear();
    }
}

impl Server {
    pub(super) fn tracks_contacts(&self) -> bool {
        self.is_on(Switch::Leases) || self.is_on(Switch::PreVote)
    }

    /// Records a contact. Returns false for a RequestVote that would break a lease (thesis §6.4.1).
    pub(super) fn admit(&mut self, from: NodeId, message: &Message) -> bool {
        let Some(sent_ms) = message.sent_ms else { return true };
        let is_current = message.term >= self.current_term;
        match message.rpc {
            Rpc::RequestVote { .. } => return !self.is_leader_alive(),
            Rpc::AppendEntries(_) | Rpc::InstallSnapshot(_) if is_current => {
                self.contacts.loyal_until_ms = self.io.now_ms + LEASE_MS;
            }
            Rpc::AppendEntriesReply { .. } if is_current && sent_ms >= self.contacts.elected_ms => {
                let latest_ms = self.contacts.confirmations.entry(from).or_default();
                *latest_ms = sent_ms.max(*latest_ms);
            }
            _ => {}
        }
        true
    }

    fn is_leader_alive(&self) -> bool {
        self.role == Role::Leader || self.io.now_ms < self.contacts.loyal_until_ms
    }

    fn is_confirmed_within(&self, duration_ms: u64) -> bool {
        let times = self.contacts.confirmations.values();
        self.is_majority(1 + times.filter(|ms| self.io.now_ms < *ms + duration_ms).count())
    }

    pub(super) fn has_lease(&self) -> bool {
        let lease_ms = if self.is_on(Switch::LongLease) { ELECTION_TIMEOUT_MS } else { LEASE_MS };
        self.is_on(Switch::Leases)
            && self.log.term(self.commit_index) == Some(self.current_term)
            && self.is_confirmed_within(lease_ms)
    }

    /// Steps down if no majority has replied for an election timeout (thesis §6.2).
    pub(super) fn check_quorum(&mut self) {
        if self.is_on(Switch::PreVote)
            && !self.is_on(Switch::SkipCheckQuorum)
            && self.io.now_ms >= self.contacts.elected_ms + ELECTION_TIMEOUT_MS
            && !self.is_confirmed_within(ELECTION_TIMEOUT_MS)
        {
            self.role = Role::Follower;
            self.io.reset_election_timer();
        }
    }

    /// Asks whether this server could win, without raising any term (thesis §9.6).
    pub(super) fn start_pre_vote(&mut self) {
        self.role = Role::Precandidate;
        self.votes.clear();
        self.io.reset_election_timer();
        let last_log_index = self.log.last_index();
        let last_log_term = self.log.last_term();
        for server in self.io.others() {
            self.send(server, Rpc::PreVote { last_log_index, last_log_term });
        }
        self.on_pre_vote_reply(self.current_term, self.io.me, true);
    }

    pub(super) fn on_pre_vote(&self, term: u64, last_log: (u64, u64)) -> Rpc {
        let vote_granted =
            term == self.current_term && !self.is_leader_alive() && self.is_up_to_date(last_log);
        Rpc::PreVoteReply { vote_granted }
    }

    pub(super) fn on_pre_vote_reply(&mut self, term: u64, voter: NodeId, vote_granted: bool) {
        let is_awaited = self.role == Role::Precandidate && term == self.current_term;
        if is_awaited && vote_granted && !self.votes.contains(&voter) {
            self.votes.push(voter);
            if self.is_majority(self.votes.len()) {
                self.start_election();
            }
        }
    }

    pub(super) fn is_commit_quorum(&self, count: usize) -> bool {
        self.is_majority(count)
            || (2 * count == self.io.servers && self.is_on(Switch::FlexibleQuorums))
    }

    /// Executes an entry's command, unless its session shows that it has been executed (§8).
    pub(super) fn apply_once(&mut self, entry: &Entry) -> Value {
        let Some((client, number)) = &entry.caller else {
            return self.state_machine.apply(&entry.command);
        };
        let (latest, response) = self.sessions.entry(client.clone()).or_default();
        if *number < *latest {
            return json!({ "type": "error", "code": 13, "text": "the client has moved on" });
        }
        if *number > *latest {
            *latest = *number;
            *response = self.state_machine.apply(&entry.command);
        }
        response.clone()
    }
}
