//! A model of an etcd member, at the level of its peer messages. It reproduces the ways in which
//! etcd's Raft differs from Tenure's: a membership change takes effect when it is applied, the
//! commit index on disk lags, and proposals are forwarded.

use std::collections::{BTreeMap, BTreeSet};

use prost::Message as _;
use tenure_migrate::format::raftpb::{
    CAMPAIGN_TRANSFER, CONF_CHANGE_ENTRY, ConfChange, Entry, Message, Snapshot, SnapshotMetadata,
    change, kind,
};
use tenure_sim_cluster::Random;

/// The minimum election timeout, in ticks.
const ELECTION_TIMEOUT: u64 = 30;
const HEARTBEAT_INTERVAL: u64 = 5;
/// The number of applied entries at which a simulated etcd leader treats its first entry as
/// compacted, and sends a snapshot instead.
const SNAPSHOT_COUNT: u64 = 1_000;

#[derive(Clone, PartialEq, Debug)]
pub(crate) enum Role {
    Follower,
    /// A candidate, with the kind of its requests (pre-vote or vote) and the members that have
    /// granted them.
    Candidate(i32, BTreeSet<u64>),
    Leader,
}

/// The ways in which an etcd member's database differs from the result of executing its log.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct Divergence {
    /// Whether the database has a wrong value for the first put.
    pub(crate) has_wrong_value: bool,
    /// The seconds by which this member's flags raise the minimum lease TTL above the default.
    pub(crate) extra_ttl_s: i64,
}

#[derive(Clone, Debug)]
pub(crate) struct Etcd {
    pub(crate) id: u64,
    pub(crate) term: u64,
    pub(crate) vote: u64,
    /// The whole log, starting at index 1.
    pub(crate) log: Vec<Entry>,
    /// The commit index on disk. It is written only together with entries, so it may lag.
    pub(crate) stored_commit: u64,
    founders: BTreeSet<u64>,
    pub(crate) commit: u64,
    pub(crate) applied: u64,
    pub(crate) role: Role,
    leader: u64,
    elapsed: u64,
    timeout: u64,
    matched: BTreeMap<u64, u64>,
    next: BTreeMap<u64, u64>,
    heard: BTreeSet<u64>,
    /// The index that must be applied before another membership change may be proposed.
    pending_change: u64,
    transferee: Option<u64>,
    pub(crate) divergence: Divergence,
    pub(crate) outbox: Vec<Message>,
}

impl Etcd {
    pub(crate) fn new(id: u64, founders: BTreeSet<u64>) -> Etcd {
        Etcd {
            id,
            term: 1,
            vote: 0,
            log: vec![Entry { index: 1, term: 1, ..Entry::default() }],
            stored_commit: 1,
            founders,
            commit: 1,
            applied: 1,
            role: Role::Follower,
            leader: 0,
            elapsed: 0,
            timeout: ELECTION_TIMEOUT + id,
            matched: BTreeMap::new(),
            next: BTreeMap::new(),
            heard: BTreeSet::new(),
            pending_change: 0,
            transferee: None,
            divergence: Divergence::default(),
            outbox: Vec::new(),
        }
    }

    pub(crate) fn restart(&mut self) {
        (self.commit, self.applied) = (self.stored_commit, self.stored_commit);
        self.follow(self.term, 0);
    }

    pub(crate) fn voters(&self) -> BTreeSet<u64> {
        let mut voters = self.founders.clone();
        for entry in
            self.log[..self.applied as usize].iter().filter(|entry| entry.kind == CONF_CHANGE_ENTRY)
        {
            let ConfChange { kind, node_id, .. } =
                ConfChange::decode(entry.data.clone()).expect("a change");
            if kind == change::ADD {
                voters.insert(node_id)
            } else {
                voters.remove(&node_id)
            };
        }
        voters
    }

    pub(crate) fn is_quorum(&self, counts: impl Fn(u64) -> bool) -> bool {
        let voters = self.voters();
        2 * voters.iter().filter(|&&id| counts(id)).count() > voters.len()
    }

    pub(crate) fn last_index(&self) -> u64 {
        self.log.len() as u64
    }

    fn term_at(&self, index: u64) -> Option<u64> {
        index.checked_sub(1).map_or(Some(0), |at| self.log.get(at as usize).map(|entry| entry.term))
    }

    fn send(&mut self, to: u64, kind: i32, message: Message) {
        let term = if message.term == 0 { self.term } else { message.term };
        self.outbox.push(Message { kind, to, from: self.id, term, ..message });
    }

    fn others(&self) -> Vec<u64> {
        self.voters().into_iter().filter(|&id| id != self.id).collect()
    }

    fn follow(&mut self, term: u64, leader: u64) {
        self.vote = if term == self.term { self.vote } else { 0 };
        (self.term, self.leader, self.role, self.elapsed, self.transferee) =
            (term, leader, Role::Follower, 0, None);
    }

    pub(crate) fn tick(&mut self, random: &mut Random) {
        self.elapsed += 1;
        if random.chance(300_000) {
            self.applied = self.commit;
        }
        if self.role != Role::Leader {
            if self.elapsed >= self.timeout {
                self.timeout = random.between(ELECTION_TIMEOUT, 2 * ELECTION_TIMEOUT);
                self.campaign(kind::PRE_VOTE, false);
            }
            return;
        }
        if self.elapsed.is_multiple_of(HEARTBEAT_INTERVAL) {
            for to in self.others() {
                let commit = self.commit.min(self.matched.get(&to).copied().unwrap_or(0));
                self.send(to, kind::HEARTBEAT, Message { commit, ..Message::default() });
            }
        }
        if self.elapsed >= ELECTION_TIMEOUT {
            let heard = std::mem::take(&mut self.heard);
            (self.elapsed, self.transferee) = (0, None);
            if !self.is_quorum(|id| id == self.id || heard.contains(&id))
                || !self.voters().contains(&self.id)
            {
                self.follow(self.term, 0);
            }
        }
    }

    pub(crate) fn campaign(&mut self, kind: i32, is_transfer: bool) {
        self.elapsed = 0;
        let unapplied = &self.log[self.applied as usize..self.commit as usize];
        if !self.voters().contains(&self.id)
            || unapplied.iter().any(|entry| entry.kind == CONF_CHANGE_ENTRY)
        {
            return;
        }
        let term = self.term + 1;
        if kind == kind::VOTE {
            (self.term, self.vote) = (term, self.id);
        }
        (self.role, self.leader) = (Role::Candidate(kind, BTreeSet::new()), 0);
        let index = self.last_index();
        let context = if is_transfer { CAMPAIGN_TRANSFER } else { b"" };
        let request = Message {
            term,
            index,
            log_term: self.log[index as usize - 1].term,
            context: context.into(),
            ..Message::default()
        };
        for to in self.others() {
            self.send(to, kind, request.clone());
        }
        self.count(kind, self.id);
    }

    fn count(&mut self, kind: i32, voter: u64) {
        let Role::Candidate(asked, granted) = &mut self.role else { return };
        granted.extend((*asked == kind).then_some(voter));
        let asked = *asked;
        let granted = granted.clone();
        if !self.is_quorum(|id| granted.contains(&id)) {
            return;
        }
        if asked == kind::PRE_VOTE {
            return self.campaign(kind::VOTE, false);
        }
        (self.role, self.leader, self.elapsed, self.pending_change) =
            (Role::Leader, self.id, 0, self.last_index());
        (self.matched, self.next) = Default::default();
        self.propose(Entry::default());
    }

    /// Proposes an entry, and returns whether it was appended.
    pub(crate) fn propose(&mut self, entry: Entry) -> bool {
        self.propose_all(vec![entry])
    }

    fn propose_all(&mut self, entries: Vec<Entry>) -> bool {
        let is_change = entries.iter().any(|entry| entry.kind == CONF_CHANGE_ENTRY);
        if self.role != Role::Leader
            || self.transferee.is_some()
            || is_change && self.pending_change > self.applied
        {
            return false;
        }
        for entry in entries {
            self.log.push(Entry { index: self.last_index() + 1, term: self.term, ..entry });
        }
        self.stored_commit = self.commit;
        self.pending_change = if is_change { self.last_index() } else { self.pending_change };
        self.advance_commit();
        self.others().into_iter().for_each(|to| self.replicate(to));
        true
    }

    fn replicate(&mut self, to: u64) {
        let last_index = self.last_index();
        let index = *self.next.entry(to).or_insert(last_index) - 1;
        if index == 0 && self.applied >= SNAPSHOT_COUNT {
            let index = self.applied;
            let term = self.log[self.applied as usize - 1].term;
            let metadata = Some(SnapshotMetadata { conf_state: None, index, term });
            self.next.insert(to, index + 1);
            let snapshot = Some(Snapshot { metadata, ..Snapshot::default() });
            return self.send(to, kind::SNAPSHOT, Message { snapshot, ..Message::default() });
        }
        let lacked = &self.log[index as usize..];
        let entries: Vec<Entry> = lacked.iter().take(8.max(lacked.len() / 4)).cloned().collect();
        self.next.insert(to, index + entries.len() as u64 + 1);
        let log_term = self.term_at(index).expect("it is in the log");
        self.send(
            to,
            kind::APPEND,
            Message { index, log_term, entries, commit: self.commit, ..Message::default() },
        );
    }

    fn advance_commit(&mut self) {
        let has = |id, index| {
            id == self.id || self.matched.get(&id).is_some_and(|&matched| matched >= index)
        };
        let voters = self.voters();
        let is_committed = |&index: &u64| {
            self.term_at(index) == Some(self.term)
                && 2 * voters.iter().filter(|&&id| has(id, index)).count() > voters.len()
        };
        self.commit =
            (self.commit..=self.last_index()).rev().find(is_committed).unwrap_or(self.commit);
    }

    pub(crate) fn transfer(&mut self, to: u64) {
        if self.role == Role::Leader && self.voters().contains(&to) {
            (self.transferee, self.elapsed) = (Some(to).filter(|&to| to != self.id), 0);
            self.transferee.into_iter().for_each(|to| self.replicate(to));
        }
    }

    pub(crate) fn step(&mut self, message: Message) {
        let Message { kind, from, term, .. } = message;
        let is_request = matches!(kind, kind::VOTE | kind::PRE_VOTE);
        let is_leased = self.leader != 0
            && self.elapsed < ELECTION_TIMEOUT
            && message.context != CAMPAIGN_TRANSFER;
        if term > self.term {
            if is_request && is_leased {
                return;
            }
            if kind != kind::PRE_VOTE && (kind != kind::PRE_VOTE_RESPONSE || message.reject) {
                self.follow(term, 0);
            }
        } else if term < self.term {
            match kind {
                kind::APPEND | kind::HEARTBEAT => {
                    self.send(from, kind::APPEND_RESPONSE, Message::default());
                }
                kind::PRE_VOTE => {
                    self.send(from, kind + 1, Message { reject: true, ..Message::default() });
                }
                _ => {}
            }
            return;
        }
        match kind {
            kind::VOTE | kind::PRE_VOTE => self.on_vote_request(&message),
            kind::VOTE_RESPONSE if !message.reject => self.count(kind - 1, from),
            kind::PRE_VOTE_RESPONSE if !message.reject && term == self.term + 1 => {
                self.count(kind - 1, from);
            }
            kind::APPEND => self.on_append(message),
            kind::HEARTBEAT => {
                self.follow(term, from);
                assert!(
                    message.commit <= self.last_index(),
                    "a member has what it has acknowledged"
                );
                self.commit = self.commit.max(message.commit);
                self.send(from, kind::HEARTBEAT_RESPONSE, Message::default());
            }
            kind::TIMEOUT_NOW if self.role == Role::Follower => self.campaign(kind::VOTE, true),
            kind::PROPOSE | kind::TRANSFER_LEADER | kind::READ_INDEX
                if self.role != Role::Leader =>
            {
                assert_eq!(
                    self.leader, 0,
                    "etcd must not be made to forward a message that has a term"
                );
            }
            kind::PROPOSE => drop(self.propose_all(message.entries)),
            kind::TRANSFER_LEADER => self.transfer(from),
            kind::APPEND_RESPONSE | kind::HEARTBEAT_RESPONSE if self.role == Role::Leader => {
                self.on_response(&message);
            }
            _ => {}
        }
    }

    fn on_vote_request(&mut self, request: &Message) {
        let is_free = self.vote == request.from || self.vote == 0 && self.leader == 0;
        let own = (self.log[self.log.len() - 1].term, self.last_index());
        let is_granted = (is_free || request.kind == kind::PRE_VOTE && request.term > self.term)
            && (request.log_term, request.index) >= own;
        if is_granted && request.kind == kind::VOTE {
            (self.vote, self.elapsed) = (request.from, 0);
        }
        let term = if is_granted { request.term } else { self.term };
        self.send(
            request.from,
            request.kind + 1,
            Message { term, reject: !is_granted, ..Message::default() },
        );
    }

    fn on_append(&mut self, Message { from, term, index, log_term, entries, commit, .. }: Message) {
        assert!(self.role != Role::Leader && from != self.id, "a term has one leader");
        self.follow(term, from);
        let response = if index < self.commit {
            Message { index: self.commit, ..Message::default() }
        } else if self.term_at(index) == Some(log_term) {
            let last = index + entries.len() as u64;
            self.commit = self.commit.max(commit.min(last));
            for entry in entries {
                if self.term_at(entry.index) != Some(entry.term) {
                    self.log.truncate(entry.index as usize - 1);
                    self.log.push(entry);
                    self.stored_commit = self.commit;
                }
            }
            Message { index: last, ..Message::default() }
        } else {
            Message { index, reject: true, reject_hint: self.last_index(), ..Message::default() }
        };
        self.send(from, kind::APPEND_RESPONSE, response);
    }

    fn on_response(&mut self, response: &Message) {
        let from = response.from;
        let matched = self.matched.get(&response.from).copied().unwrap_or(0);
        self.heard.insert(from);
        if response.reject {
            self.next.insert(from, response.index.min(response.reject_hint + 1).max(matched + 1));
        } else if response.kind == kind::APPEND_RESPONSE {
            self.matched.insert(from, matched.max(response.index));
            self.next.entry(from).and_modify(|next| *next = (*next).max(response.index + 1));
            self.advance_commit();
        }
        let is_complete = self.matched.get(&from) == Some(&self.last_index());
        let has_unsent = self.next.get(&from).is_none_or(|&next| next <= self.last_index());
        if is_complete && self.transferee == Some(from) {
            self.send(from, kind::TIMEOUT_NOW, Message::default());
        } else if !is_complete && (has_unsent || response.kind == kind::HEARTBEAT_RESPONSE) {
            self.replicate(from);
        }
    }
}
