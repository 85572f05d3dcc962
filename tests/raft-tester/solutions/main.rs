//! A Raft for the Rust starter, with the thesis's PreVote (§9.6), ReadIndex (§6.4) and pipelining
//! (§10.2.2). The leader sends entries before it stores them (§10.2.1).

#[macro_use]
mod node;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use serde::{Deserialize, Serialize};
use serde_json::json;

use node::{CAS_MISMATCH, KEY_NOT_FOUND, NOT_LEADER};
use node::{Entry, Node, Operation, Request, Response, Role, Server, State};

const ELECTION_TIMEOUT_MS: Range<u64> = 300..500;
const HEARTBEAT_MS: u64 = 100;

/// The term and the index of an entry. The more up-to-date entry is the greater.
type EntryId = (u64, usize);

#[derive(Serialize, Deserialize)]
struct Message {
    term: u64,
    #[serde(flatten)]
    body: Body,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(tag = "type")]
enum Body {
    PreVote { last: EntryId },
    PreVoteGranted,
    RequestVote { last: EntryId },
    VoteGranted,
    AppendEntries { prev: EntryId, entries: Vec<Entry>, commit: usize, round: u64 },
    InstallSnapshot { snapshot: Snapshot },
    Accepted { index: usize, round: u64 },
    Rejected { commit: usize },
    NewerTerm,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Snapshot {
    index: usize,
    term: u64,
    data: BTreeMap<String, i64>,
}

struct Progress {
    next_index: usize,
    match_index: usize,
    /// The latest round of AppendEntries that the follower has accepted.
    round: u64,
}

struct Raft {
    node: Node,
    term: u64,
    voted_for: Option<String>,
    log: Vec<Entry>,
    snapshot: Snapshot,
    role: Role,
    commit_index: usize,
    data: BTreeMap<String, i64>,
    /// The time until which this node refuses pre-votes, because it has heard from a leader.
    loyal_until: u64,
    votes: BTreeSet<String>,
    progress: BTreeMap<String, Progress>,
    round: u64,
    /// The reads that wait for a majority to accept a round.
    reads: Vec<(u64, Request)>,
}

impl Server for Raft {
    type Message = Message;

    fn new(node: Node) -> Raft {
        let snapshot: Snapshot = node.load("snapshot").unwrap_or_default();
        let mut raft = Raft {
            term: node.load("term").unwrap_or(0),
            voted_for: node.load("vote"),
            log: node.load("log").unwrap_or_default(),
            role: Role::Follower,
            commit_index: snapshot.index,
            data: snapshot.data.clone(),
            loyal_until: 0,
            votes: BTreeSet::new(),
            progress: BTreeMap::new(),
            round: 0,
            reads: Vec::new(),
            snapshot,
            node,
        };
        raft.reset_election_timer();
        raft
    }

    fn node(&mut self) -> &mut Node {
        &mut self.node
    }

    fn on_timer(&mut self, name: &str) {
        match name {
            "election" => self.campaign(Role::PreCandidate, Body::PreVote { last: self.last() }),
            _ => self.replicate(),
        }
    }

    fn on_message(&mut self, src: &str, Message { term, body }: Message) {
        if term < self.term {
            return self.send(src, Body::NewerTerm);
        }
        if term > self.term {
            self.store_vote(term, None);
            self.step_down();
        }
        match (body, self.role) {
            (Body::PreVote { last }, _) => self.on_pre_vote(src, last),
            (Body::RequestVote { last }, _) => self.on_request_vote(src, last),
            (Body::PreVoteGranted, Role::PreCandidate) | (Body::VoteGranted, Role::Candidate) => {
                self.on_granted(src);
            }
            (Body::AppendEntries { prev, entries, commit, round }, _) => {
                let reply = self.on_append_entries(prev, entries, commit, round);
                self.send(src, reply);
            }
            (Body::InstallSnapshot { snapshot }, _) => self.on_install_snapshot(src, snapshot),
            (Body::Accepted { index, round }, Role::Leader) => self.on_accepted(src, index, round),
            (Body::Rejected { commit }, Role::Leader) => {
                let progress = self.progress_of(src);
                progress.next_index = progress.match_index.max(commit) + 1;
                self.replicate_to(src);
            }
            _ => {}
        }
    }

    fn on_request(&mut self, request: Request) {
        if self.role != Role::Leader {
            self.node.reply(&request, Response::Error { code: NOT_LEADER });
        } else if request.operation == Operation::Read {
            self.replicate();
            self.reads.push((self.round, request));
        } else {
            self.propose(Some(request));
        }
    }

    fn state(&self) -> State {
        let by_peer = |field: fn(&Progress) -> usize| {
            self.progress.iter().map(|(peer, progress)| (peer.clone(), field(progress))).collect()
        };
        State {
            role: self.role,
            term: self.term,
            voted_for: self.voted_for.clone(),
            log: self.log.clone(),
            commit_index: self.commit_index,
            next_index: by_peer(|progress| progress.next_index),
            match_index: by_peer(|progress| progress.match_index),
            last_applied: self.commit_index,
            state_machine: json!(self.data),
            snapshot_index: self.snapshot.index,
            snapshot_term: self.snapshot.term,
        }
    }
}

impl Raft {
    fn send(&mut self, dest: &str, body: Body) {
        self.node.send(dest, Message { term: self.term, body });
    }

    fn store_vote(&mut self, term: u64, vote: Option<String>) {
        self.node.store(json!({"term": term, "vote": vote}));
        self.term = term;
        self.voted_for = vote;
    }

    fn store_log(&mut self) {
        self.node.store(json!({"log": self.log, "snapshot": self.snapshot}));
    }

    fn last_index(&self) -> usize {
        self.snapshot.index + self.log.len()
    }

    fn last(&self) -> EntryId {
        (self.term_at(self.last_index()), self.last_index())
    }

    fn term_at(&self, index: usize) -> u64 {
        let last = self.log[..index - self.snapshot.index].last();
        last.map_or(self.snapshot.term, |entry| entry.term)
    }

    /// Returns whether the log or the snapshot has an entry of the current leader.
    fn has(&self, (term, index): EntryId) -> bool {
        index <= self.snapshot.index || (index <= self.last_index() && self.term_at(index) == term)
    }

    fn reset_election_timer(&mut self) {
        let timeout_ms = self.node.random(ELECTION_TIMEOUT_MS);
        self.node.set_timer("election", timeout_ms);
    }

    fn step_down(&mut self) {
        if self.role == Role::Leader {
            self.node.cancel_timer("heartbeat");
            self.reset_election_timer();
        }
        self.role = Role::Follower;
        for (_, read) in self.reads.drain(..) {
            self.node.reply(&read, Response::Error { code: NOT_LEADER });
        }
    }

    fn follow(&mut self) {
        self.role = Role::Follower;
        self.loyal_until = self.node.now + ELECTION_TIMEOUT_MS.start;
        self.reset_election_timer();
    }

    fn campaign(&mut self, role: Role, request: Body) {
        self.role = role;
        self.votes.clear();
        self.reset_election_timer();
        for peer in self.node.peers.clone() {
            self.send(&peer, request.clone());
        }
    }

    fn on_pre_vote(&mut self, src: &str, last: EntryId) {
        if self.role != Role::Leader && self.node.now >= self.loyal_until && last >= self.last() {
            self.send(src, Body::PreVoteGranted);
        }
    }

    fn on_request_vote(&mut self, src: &str, last: EntryId) {
        if self.voted_for.is_none() && last >= self.last() {
            self.store_vote(self.term, Some(src.to_owned()));
            self.reset_election_timer();
            self.send(src, Body::VoteGranted);
        }
    }

    /// Returns the number of peers that form a majority together with this node.
    fn peers_needed(&self) -> usize {
        self.node.peers.len().div_ceil(2)
    }

    fn on_granted(&mut self, src: &str) {
        self.votes.insert(src.to_owned());
        if self.votes.len() < self.peers_needed() {
            return;
        }
        if self.role == Role::PreCandidate {
            self.store_vote(self.term + 1, Some(self.node.id.clone()));
            return self.campaign(Role::Candidate, Body::RequestVote { last: self.last() });
        }
        self.role = Role::Leader;
        self.node.cancel_timer("election");
        for peer in self.node.peers.clone() {
            let next_index = self.last_index() + 1;
            self.progress.insert(peer, Progress { next_index, match_index: 0, round: 0 });
        }
        self.propose(None);
    }

    fn propose(&mut self, command: Option<Request>) {
        self.log.push(Entry { term: self.term, command });
        self.replicate();
        self.store_log();
    }

    fn progress_of(&mut self, peer: &str) -> &mut Progress {
        self.progress.get_mut(peer).expect("a leader tracks all peers")
    }

    fn replicate(&mut self) {
        self.round += 1;
        for peer in self.node.peers.clone() {
            self.replicate_to(&peer);
        }
        self.node.set_timer("heartbeat", HEARTBEAT_MS);
    }

    fn replicate_to(&mut self, peer: &str) {
        let prev = self.progress[peer].next_index - 1;
        if prev < self.snapshot.index {
            self.progress_of(peer).next_index = self.snapshot.index + 1;
            return self.send(peer, Body::InstallSnapshot { snapshot: self.snapshot.clone() });
        }
        self.progress_of(peer).next_index = self.last_index() + 1;
        let body = Body::AppendEntries {
            prev: (self.term_at(prev), prev),
            entries: self.log[prev - self.snapshot.index..].to_vec(),
            commit: self.commit_index,
            round: self.round,
        };
        self.send(peer, body);
    }

    fn on_append_entries(
        &mut self,
        prev: EntryId,
        entries: Vec<Entry>,
        commit: usize,
        round: u64,
    ) -> Body {
        self.follow();
        if !self.has(prev) {
            return Body::Rejected { commit: self.commit_index };
        }
        let (_, mut index) = prev;
        for entry in entries {
            index += 1;
            if !self.has((entry.term, index)) {
                self.log.truncate(index - self.snapshot.index - 1);
                self.log.push(entry);
                // One write for each entry lets a crash fall inside a batch.
                self.store_log();
            }
        }
        self.commit(commit.min(index));
        Body::Accepted { index, round }
    }

    fn on_install_snapshot(&mut self, src: &str, snapshot: Snapshot) {
        self.follow();
        let index = snapshot.index;
        if !self.has((snapshot.term, index)) {
            self.log.clear();
            self.commit_index = index;
            self.data = snapshot.data.clone();
            self.snapshot = snapshot;
            self.store_log();
        }
        self.send(src, Body::Accepted { index, round: 0 });
    }

    /// Returns the greatest value of `field` that a majority has reached.
    fn quorum<T: Copy + Ord>(&self, field: fn(&Progress) -> T) -> T {
        let mut values: Vec<T> = self.progress.values().map(field).collect();
        values.sort();
        values[values.len() - self.peers_needed()]
    }

    fn on_accepted(&mut self, src: &str, index: usize, round: u64) {
        let progress = self.progress_of(src);
        progress.match_index = progress.match_index.max(index);
        progress.round = progress.round.max(round);
        let index = self.quorum(|progress| progress.match_index);
        if index > self.commit_index && self.term_at(index) == self.term {
            self.commit(index);
        }
        if self.term_at(self.commit_index) == self.term {
            let confirmed = self.quorum(|progress| progress.round);
            let ready = self.reads.partition_point(|(round, _)| *round <= confirmed);
            for (_, read) in self.reads.drain(..ready) {
                self.node.reply(&read, apply(&mut self.data, &read));
            }
        }
    }

    fn commit(&mut self, index: usize) {
        while self.commit_index < index {
            let entry = &self.log[self.commit_index - self.snapshot.index];
            self.commit_index += 1;
            let Some(request) = &entry.command else { continue };
            let response = apply(&mut self.data, request);
            if self.role == Role::Leader && entry.term == self.term {
                self.node.reply(request, response);
            }
        }
        let applied = self.commit_index - self.snapshot.index;
        if self.node.snapshot_entries.is_some_and(|limit| applied >= limit) {
            let index = self.commit_index;
            self.snapshot = Snapshot { index, term: self.term_at(index), data: self.data.clone() };
            self.log.drain(..applied);
            self.store_log();
        }
    }
}

fn apply(data: &mut BTreeMap<String, i64>, request: &Request) -> Response {
    match (request.operation, data.get_mut(&request.key)) {
        (Operation::Write { value }, _) => {
            data.insert(request.key.clone(), value);
            Response::WriteOk
        }
        (_, None) => Response::Error { code: KEY_NOT_FOUND },
        (Operation::Read, Some(value)) => Response::ReadOk { value: *value },
        (Operation::Cas { from, to }, Some(value)) if *value == from => {
            *value = to;
            Response::CasOk
        }
        (Operation::Cas { .. }, Some(_)) => Response::Error { code: CAS_MISMATCH },
    }
}

fn main() {
    node::run::<Raft>(ELECTION_TIMEOUT_MS.end);
}
