//! The rules of figures 2 and 13, in their order. The correct algorithm is what remains when every
//! `is_on` is false. `storage.rs` writes the persistent state before any message leaves.

mod extensions;
mod mistakes;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::json;
use tenure_raft_tester::NodeId;
use tenure_raft_tester::protocol::Role;

use super::io::{Caller, Io};
use super::log::{Entry, Log, Snapshot};
use super::message::{AppendEntries, Message, Rpc};
use super::state_machine::{Command, Sessions, StateMachine};
use super::switch::Switch;
use extensions::Contacts;

/// The maximum number of entries in an AppendEntries. A small number shows a repair step by step.
const MAX_ENTRIES: usize = 2;

/// The persistent state of a server, as it is on disk.
#[derive(PartialEq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Persistent {
    pub(super) current_term: u64,
    pub(super) voted_for: Option<NodeId>,
    pub(super) log: Log,
}

pub(super) struct Server {
    // Persistent state.
    pub(super) current_term: u64,
    pub(super) voted_for: Option<NodeId>,
    pub(super) log: Log,

    // Volatile state.
    pub(super) role: Role,
    pub(super) commit_index: u64,
    pub(super) last_applied: u64,
    pub(super) state_machine: StateMachine,

    // Volatile state of a candidate.
    votes: Vec<NodeId>,

    // Volatile state of a leader.
    pub(super) next_index: BTreeMap<NodeId, u64>,
    pub(super) match_index: BTreeMap<NodeId, u64>,
    /// The clients that await a response, by the index of their entry, with that entry's term.
    waiting: BTreeMap<u64, (u64, Caller)>,

    // State of the extensions.
    sessions: Sessions,
    contacts: Contacts,
    /// The last index on disk, if writes finish in the background.
    pub(super) written_index: Option<u64>,
    /// The log that a snapshot has replaced, which only one mistake keeps.
    replaced_log: Option<Log>,

    pub(super) io: Io,
}

impl Server {
    // ---- State ----------------------------------------------------------------------------------

    pub(super) fn start(stored: Persistent, mut io: Io) -> Server {
        let Persistent { current_term, voted_for, log } = stored;
        io.reset_election_timer();
        Server {
            current_term,
            voted_for,
            role: Role::Follower,
            commit_index: log.snapshot_index(),
            last_applied: log.snapshot_index(),
            state_machine: log.snapshot.data.clone(),
            sessions: log.snapshot.sessions.clone(),
            contacts: Contacts::new(&io),
            written_index: None,
            replaced_log: None,
            log,
            votes: Vec::new(),
            next_index: BTreeMap::new(),
            match_index: BTreeMap::new(),
            waiting: BTreeMap::new(),
            io,
        }
    }

    pub(super) fn persistent(&self) -> Persistent {
        Persistent {
            current_term: if self.is_on(Switch::ForgetTerm) { 0 } else { self.current_term },
            voted_for: if self.is_on(Switch::ForgetVote) { None } else { self.voted_for },
            log: if self.is_on(Switch::ForgetLog) { Log::default() } else { self.log.clone() },
        }
    }

    // ---- AppendEntries RPC ----------------------------------------------------------------------

    fn on_append_entries(&mut self, term: u64, leader: NodeId, request: AppendEntries) -> Rpc {
        let AppendEntries { prev_log_index, prev_log_term, entries, leader_commit } = request;
        let entry_count = entries.len() as u64;
        let reply = |success| Rpc::AppendEntriesReply { success, prev_log_index, entry_count };

        // 1. The sender has been deposed (§5.1).
        if term < self.current_term && !self.is_on(Switch::ObeyStaleLeader) {
            if self.is_on(Switch::ResetOnStaleAppend) && self.role != Role::Leader {
                self.io.reset_election_timer();
            }
            return reply(false);
        }
        self.follow_leader(term, leader);

        // 2. The consistency check (§5.3). Compacted entries are committed, so they match.
        let is_consistent = match self.log.term(prev_log_index) {
            Some(term) => term == prev_log_term || self.is_on(Switch::IgnorePrevLogTerm),
            None => prev_log_index < self.log.snapshot_index(),
        };
        let is_exempt = entries.is_empty() && self.is_on(Switch::TrustHeartbeats);
        if !is_consistent && !is_exempt {
            return reply(false);
        }

        if self.is_on(Switch::AlwaysTruncate) {
            self.log.delete_after(prev_log_index);
        }
        for (index, entry) in (prev_log_index + 1..).zip(entries) {
            // 3. Only a conflict deletes entries, because the request may be an old one (§5.3).
            let is_conflict = self.log.entry(index).is_some_and(|ours| ours.term != entry.term);
            if is_conflict && !self.is_on(Switch::KeepConflicts) {
                self.log.delete_after(index - 1);
                self.fail_truncated_requests(index);
            }
            // 4. The entry is new.
            if index > self.log.last_index() {
                self.log.entries.push(entry);
            }
        }

        // 5. Entries after those of this request may still differ from the leader's.
        let verified_index = if self.is_on(Switch::CommitUnverified) {
            self.log.last_index()
        } else {
            prev_log_index + entry_count
        };
        self.commit_index = self.commit_index.max(leader_commit.min(verified_index));
        reply(true)
    }

    // ---- RequestVote RPC ------------------------------------------------------------------------

    fn on_request_vote(&mut self, term: u64, candidate: NodeId, last_log: (u64, u64)) -> Rpc {
        // One vote in each term (§5.2).
        let may_vote =
            self.voted_for.is_none_or(|id| id == candidate) || self.is_on(Switch::VoteTwice);
        let vote_granted = term == self.current_term && may_vote && self.is_up_to_date(last_log);
        if vote_granted {
            self.voted_for = Some(candidate);
        }
        if vote_granted || self.is_on(Switch::ResetOnRefusal) {
            self.io.reset_election_timer();
        }
        Rpc::RequestVoteReply { vote_granted }
    }

    /// The election restriction: the later last term wins, and then the longer log (§5.4.1).
    fn is_up_to_date(&self, (last_log_term, last_log_index): (u64, u64)) -> bool {
        if self.is_on(Switch::LongestLogWins) {
            return last_log_index >= self.log.last_index();
        }
        if self.is_on(Switch::VoteNeedsLongerLog) {
            return last_log_term >= self.log.last_term()
                && last_log_index >= self.log.last_index();
        }
        if self.is_on(Switch::VoteByCommitIndex) {
            return last_log_term >= self.log.last_term() && last_log_index >= self.commit_index;
        }
        (last_log_term, last_log_index) >= (self.log.last_term(), self.log.last_index())
            || self.is_on(Switch::VoteForAnyLog)
    }

    // ---- Rules for all servers ------------------------------------------------------------------

    pub(super) fn on_message(&mut self, from: NodeId, message: Message) {
        if !self.admit(from, &message) {
            return;
        }
        let Message { term, sent_ms, rpc } = message;
        let ignores_term = match rpc {
            Rpc::RequestVoteReply { .. } => self.is_on(Switch::IgnoreVoteReplyTerm),
            Rpc::AppendEntriesReply { .. } => self.is_on(Switch::IgnoreAppendReplyTerm),
            Rpc::PreVote { .. } | Rpc::PreVoteReply { .. } => self.is_on(Switch::IgnorePreVoteTerm),
            _ => false,
        };
        let is_reply = matches!(rpc, Rpc::RequestVoteReply { .. } | Rpc::AppendEntriesReply { .. });
        // Any message from a newer term ends the current one (§5.1).
        if term > self.current_term && !ignores_term {
            self.current_term = term;
            if !(is_reply && self.is_on(Switch::KeepVoteOnReply)) {
                self.voted_for = None;
            }
            if self.role == Role::Leader && self.is_on(Switch::StepDownWithoutTimer) {
                self.io.timer_ms = None;
            } else if self.role == Role::Leader {
                self.io.reset_election_timer();
            }
            if !(self.role == Role::Leader && self.is_on(Switch::NeverStepDown)) {
                self.role = Role::Follower;
            }
        }
        let reply = match rpc {
            Rpc::RequestVote { last_log_index, last_log_term } => {
                self.on_request_vote(term, from, (last_log_term, last_log_index))
            }
            Rpc::AppendEntries(request) => self.on_append_entries(term, from, request),
            Rpc::InstallSnapshot(snapshot) => self.on_install_snapshot(term, from, snapshot),
            Rpc::RequestVoteReply { vote_granted } => {
                return self.on_vote_reply(term, from, vote_granted);
            }
            Rpc::AppendEntriesReply { success, prev_log_index, entry_count } => {
                return self.on_append_reply(term, from, success, prev_log_index, entry_count);
            }
            Rpc::InstallSnapshotReply { last_included_index } => {
                return self.on_append_reply(term, from, true, 0, last_included_index);
            }
            Rpc::PreVote { last_log_index, last_log_term } => {
                self.on_pre_vote(term, (last_log_term, last_log_index))
            }
            Rpc::PreVoteReply { vote_granted } => {
                return self.on_pre_vote_reply(term, from, vote_granted);
            }
        };
        self.io.send(&from.to_string(), &Message { term: self.current_term, sent_ms, rpc: reply });
    }

    /// Applies the committed entries (§5.3). Runs after each input.
    pub(super) fn apply_committed(&mut self) {
        while self.commit_index > self.last_applied
            && let Some(entry) = self.log.entry(self.last_applied + 1).cloned()
        {
            self.last_applied += 1;
            let mut response = self.apply_once(&entry);
            if response["value"] == 0 && self.is_on(Switch::ZeroIsMissing) {
                response = json!({ "type": "error", "code": 20 });
            }
            // Another leader may have replaced the client's entry.
            if let Some((term, caller)) = self.waiting.remove(&self.last_applied)
                && term == entry.term
            {
                self.io.respond(caller, response);
            }
        }
        self.compact_log();
    }

    pub(super) fn on_timer(&mut self) {
        if self.role == Role::Leader {
            self.send_heartbeats();
            self.check_quorum();
        } else if self.is_on(Switch::PreVote) {
            self.start_pre_vote();
        } else {
            self.start_election();
        }
    }

    // ---- Rules for followers and candidates (§5.2) ----------------------------------------------

    fn follow_leader(&mut self, term: u64, leader: NodeId) {
        if term == self.current_term {
            self.role = Role::Follower;
        }
        if self.is_on(Switch::VoteForLeader) {
            self.voted_for = Some(leader);
        }
        if self.is_on(Switch::ClearVote) {
            self.voted_for = None;
        }
        if self.role != Role::Leader {
            self.io.reset_election_timer();
        }
    }

    fn start_election(&mut self) {
        self.role = Role::Candidate;
        self.current_term += 1;
        self.voted_for = Some(self.io.me);
        self.votes.clear();
        self.io.reset_election_timer();
        let last_log_index = self.log.last_index();
        let last_log_term = self.log.last_term();
        for server in self.io.others() {
            self.send(server, Rpc::RequestVote { last_log_index, last_log_term });
        }
        self.on_vote_reply(self.current_term, self.io.me, true);
    }

    fn on_vote_reply(&mut self, term: u64, voter: NodeId, vote_granted: bool) {
        let is_current = term == self.current_term || self.is_on(Switch::CountStaleVotes);
        let is_new = !self.votes.contains(&voter) || self.is_on(Switch::CountDuplicateVotes);
        if self.role == Role::Candidate && vote_granted && is_current && is_new {
            self.votes.push(voter);
            if self.is_majority(self.votes.len()) {
                self.become_leader();
            }
        }
    }

    // ---- Rules for leaders (§5.3) ---------------------------------------------------------------

    fn become_leader(&mut self) {
        self.role = Role::Leader;
        self.contacts.on_elected(self.io.now_ms);
        self.next_index = self.io.others().map(|id| (id, self.log.last_index() + 1)).collect();
        self.match_index = self.io.others().map(|id| (id, 0)).collect();
        self.send_heartbeats();
    }

    pub(super) fn on_request(&mut self, caller: Caller, command: Command) {
        if self.role != Role::Leader {
            let refusal = json!({ "type": "error", "code": 11, "text": "not the leader" });
            return self.io.respond(caller, refusal);
        }
        match command {
            Command::Read { .. } if self.skips_confirmation() || self.has_lease() => {
                return self.io.respond(caller, self.state_machine.apply(&command));
            }
            Command::Write { .. } if self.is_on(Switch::RespondBeforeCommit) => {
                self.io.respond(caller.clone(), json!({ "type": "write_ok" }));
            }
            Command::Read { .. } | Command::Write { .. } | Command::Cas { .. } => {
                self.waiting.insert(self.log.last_index() + 1, (self.current_term, caller.clone()));
            }
        }
        if matches!(command, Command::Read { .. }) && self.is_on(Switch::ReadCommitsLog) {
            self.commit_index = self.log.last_index();
        }
        let caller = self.is_on(Switch::Sessions).then_some(caller);
        self.log.entries.push(Entry { term: self.current_term, command, caller });
        self.advance_commit_index();
        for follower in self.io.others() {
            self.replicate(follower, MAX_ENTRIES);
        }
    }

    fn send_heartbeats(&mut self) {
        self.io.reset_heartbeat_timer();
        for follower in self.io.others() {
            self.replicate(follower, 0);
        }
    }

    /// Sends the entries from the follower's nextIndex on, or the snapshot if they are compacted.
    fn replicate(&mut self, follower: NodeId, mut max_entries: usize) {
        let mut prev_log_index = (self.next_index[&follower] - 1).min(self.log.last_index());
        if self.is_on(Switch::SendWholeLog) {
            prev_log_index = prev_log_index.min(self.log.snapshot_index());
            max_entries = usize::MAX;
        }
        let log = self.replaced_log_after(prev_log_index).unwrap_or(&self.log);
        let Some(prev_log_term) = log.term(prev_log_index) else {
            return self.send(follower, Rpc::InstallSnapshot(self.log.snapshot.clone()));
        };
        let missing = log.entries_after(prev_log_index);
        let entries = missing.iter().take(max_entries).cloned().collect();
        let leader_commit = self.commit_index;
        let request = AppendEntries { prev_log_index, prev_log_term, entries, leader_commit };
        self.send(follower, Rpc::AppendEntries(request));
    }

    fn on_append_reply(
        &mut self,
        term: u64,
        follower: NodeId,
        success: bool,
        prev_log_index: u64,
        entry_count: u64,
    ) {
        let is_current = term == self.current_term || self.is_on(Switch::CountStaleReplies);
        if self.role != Role::Leader || !is_current {
            return;
        }
        // A delayed or duplicated reply must not move the indexes back.
        let next_index = self.next_index[&follower];
        if success {
            let confirmed = if self.is_on(Switch::MatchOwnLog) {
                self.log.last_index()
            } else {
                prev_log_index + entry_count
            };
            let match_index = confirmed.max(self.match_index[&follower]);
            self.match_index.insert(follower, match_index);
            self.next_index.insert(follower, match_index + 1);
            self.advance_commit_index();
        } else if prev_log_index + 1 == next_index && prev_log_index > self.match_index[&follower] {
            self.next_index.insert(follower, next_index - 1);
        }
        // Continue after progress, and retry after a heartbeat. Duplicates would otherwise
        // multiply.
        let is_due = self.next_index[&follower] != next_index || entry_count == 0;
        if is_due && self.next_index[&follower] <= self.log.last_index() {
            self.replicate(follower, MAX_ENTRIES);
        }
    }

    pub(super) fn advance_commit_index(&mut self) {
        for index in self.commit_index + 1..=self.log.last_index() {
            let is_written = self.written_index.is_none_or(|written| index <= written)
                || self.is_on(Switch::CountUnwrittenEntries);
            let replicas = usize::from(is_written)
                + self.match_index.values().filter(|it| **it >= index).count();
            // An entry of an older term can be replaced although a majority has it (§5.4.2).
            let is_own = self.log.term(index) == Some(self.current_term);
            if self.is_commit_quorum(replicas) && (is_own || self.is_on(Switch::CommitOldTerms)) {
                self.commit_index = index;
            }
        }
    }

    // ---- Log compaction and InstallSnapshot RPC (§7, figure 13) ---------------------------------

    fn compact_log(&mut self) {
        let applied_entries = self.last_applied - self.log.snapshot_index();
        if self.io.snapshot_entries.is_some_and(|threshold| applied_entries >= threshold)
            && let Some(last_included_term) = self.log.term(self.last_applied)
        {
            let last_included_index = self.last_applied;
            let data = self.state_machine.clone();
            let mut sessions = self.sessions.clone();
            if self.is_on(Switch::SnapshotWithoutSessions) {
                sessions.clear();
            }
            self.log.compact(Snapshot { last_included_index, last_included_term, data, sessions });
        }
    }

    fn on_install_snapshot(&mut self, term: u64, leader: NodeId, snapshot: Snapshot) -> Rpc {
        if term < self.current_term {
            return Rpc::InstallSnapshotReply { last_included_index: 0 };
        }
        self.follow_leader(term, leader);
        let index = snapshot.last_included_index;
        // A delayed snapshot would take back entries that this server has acknowledged.
        let is_redundant =
            index <= self.commit_index || self.log.term(index) == Some(snapshot.last_included_term);
        if !is_redundant || self.is_on(Switch::InstallStaleSnapshot) {
            let snapshot = self.mix_log_into(snapshot);
            self.commit_index = index;
            self.last_applied = index;
            if !self.is_on(Switch::SkipSnapshotData) {
                self.state_machine = snapshot.data.clone();
                self.sessions = snapshot.sessions.clone();
            }
            self.log = Log { snapshot, entries: Vec::new() };
        }
        Rpc::InstallSnapshotReply { last_included_index: index }
    }

    // ---- Helpers --------------------------------------------------------------------------------

    fn is_majority(&self, count: usize) -> bool {
        2 * count > self.io.servers
            || (2 * count == self.io.servers && self.is_on(Switch::HalfIsMajority))
    }

    fn is_on(&self, switch: Switch) -> bool {
        self.io.is_on(switch)
    }

    fn send(&mut self, to: NodeId, rpc: Rpc) {
        let sent_ms = self.tracks_contacts().then_some(self.io.now_ms);
        self.io.send(&to.to_string(), &Message { term: self.current_term, sent_ms, rpc });
    }
}
