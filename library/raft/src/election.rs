//! Elections (paper §5.2, §5.4.1), PreVote and the protection of a live leader (thesis §4.2.3,
//! §9.6).

use std::collections::{BTreeMap, BTreeSet};

use crate::quorum::{VoteResult, vote_result};
use crate::read::leader_reads::LeaderReads;
use crate::replication::progress::Progress;
use crate::role::{Campaign, Follower, Leader, Role};
use crate::{
    EntryId, Envelope, Event, Message, Node, NodeId, Payload, StepDownReason, Term, Time,
    VoteRefusal,
};

impl Node {
    // ---- Timeouts -------------------------------------------------------------------------------

    /// No message from a leader arrived in time, or a campaign failed.
    pub(crate) fn on_election_timeout(&mut self) {
        if self.is_switch_held() {
            self.await_predecessor();
        } else if self.may_campaign() && !self.is_disk_stalled() {
            self.pre_campaign();
        } else {
            // It could not win: its requests must not be sent before its own vote is durable, and
            // until then it would only delay the others.
            self.await_election();
        }
    }

    /// Waits for the others to elect a leader, for an election timeout.
    fn await_election(&mut self) {
        if let Role::PreCandidate(_) | Role::Candidate(_) = self.role {
            self.become_follower(self.current_term(), None);
        }
        self.reset_election_deadline();
    }

    /// The connection to the leader broke. If the leader is dead, there is no use in waiting for
    /// the whole timeout. If it is alive, the servers that still receive from it will refuse the
    /// PreVote that follows. The random delay keeps the followers of a dead leader from splitting
    /// the vote.
    pub(crate) fn on_leader_unreachable(&mut self) {
        let delay_us = self.random.below(self.options.broken_connection_spread_us);
        let soon = self.now.after(delay_us);
        if let Role::Follower(follower) = &mut self.role {
            follower.heard_at = None;
            follower.election_deadline = follower.election_deadline.min(soon);
        }
    }

    /// Draws a new election timeout (paper §5.2: "randomized election timeouts").
    pub(crate) fn reset_election_deadline(&mut self) {
        let spread_us = self.random.below(self.options.election_spread_us);
        let deadline = self.now.after(self.options.election_timeout_us + spread_us);
        if let Role::Follower(follower) = &mut self.role {
            follower.election_deadline = deadline;
        }
    }

    /// Draws the election timeout of a server that has just started.
    pub(crate) fn set_first_election_deadline(&mut self) {
        self.reset_election_deadline();
        if let (Some(least_us), Role::Follower(follower)) =
            (self.options.first_election_timeout_us, &mut self.role)
        {
            let soon = self.now.after(least_us + self.random.below(least_us));
            follower.election_deadline = follower.election_deadline.min(soon);
        }
    }

    /// An undecided campaign is repeated sooner than after an election timeout: a PreVote is
    /// harmless, and after a split vote there is no leader to wait for. But every failed candidacy
    /// doubles the time for the next, up to a whole election timeout. Otherwise, with slow messages
    /// or disks, each election would begin before the last one has ended, forever. The transcript
    /// `candidates_with_slow_disks_back_off` shows it.
    fn timeout_us(&mut self, failed: u32) -> u64 {
        const MOST_DOUBLINGS: u32 = 2;
        let least_us = (self.options.election_timeout_us / 4) << failed.min(MOST_DOUBLINGS);
        least_us + self.random.below(least_us)
    }

    /// Only voters campaign, and only while no snapshot is replacing their log. A server that was
    /// removed by an uncommitted change may still campaign: it can be the only one that has the
    /// change in its log and can be elected (thesis §4.2.2). It counts only the votes of others.
    /// After a restart, several changes can be uncommitted.
    pub(crate) fn may_campaign(&self) -> bool {
        let has_a_vote = self.log.uncommitted_configurations().any(|known| known.is_voter(self.id));
        has_a_vote && !self.is_installing()
    }

    /// Whether a write has taken so long that this server's own vote is not expected to become
    /// durable.
    pub(crate) fn is_disk_stalled(&self) -> bool {
        let stalled_at = |since: Time| since.after(self.options.disk_stall_timeout_us);
        self.outbox.oldest_write_since().is_some_and(|since| stalled_at(since) <= self.now)
    }

    // ---- Campaigns ------------------------------------------------------------------------------

    /// Asks whether an election could be won before it raises the term, so that a server that was
    /// partitioned does not depose a leader when it comes back (thesis §9.6).
    fn pre_campaign(&mut self) {
        self.fail_reads();
        let proposed_term = self.next_term();
        let failed = match &self.role {
            Role::Candidate(campaign) => campaign.failed + 1,
            Role::PreCandidate(campaign) => campaign.failed,
            Role::Follower(_) | Role::Leader(_) => 0,
        };
        let timeout_us = self.timeout_us(0);
        let deadline = self.now.after(timeout_us);
        let votes = BTreeMap::from([(self.id, true)]);
        self.role =
            Role::PreCandidate(Campaign { votes, began: self.now, timeout_us, deadline, failed });
        self.event(Event::BecamePreCandidate { proposed_term });
        let last = self.log.last();
        self.ask_voters(&Message::PreVote { proposed_term, last });
        self.count_votes();
    }

    /// Raises the term, votes for itself and asks the others (paper §5.2).
    pub(crate) fn campaign(&mut self, leadership_transfer: bool) {
        self.fail_reads();
        let term = self.next_term();
        self.outbox.begin_term(term, Some(self.id));
        let failed = match &self.role {
            Role::PreCandidate(campaign) => campaign.failed,
            Role::Follower(_) | Role::Candidate(_) | Role::Leader(_) => 0,
        };
        let timeout_us = self.timeout_us(failed);
        // Its own vote is counted once it is durable, like every other vote. Its requests are sent
        // at the same time. Until then it waits for its own disk, unless that counts as stalled.
        let deadline = self.now.after(self.options.disk_stall_timeout_us);
        let votes = BTreeMap::new();
        self.role =
            Role::Candidate(Campaign { votes, began: self.now, timeout_us, deadline, failed });
        self.event(Event::BecameCandidate { term });
        let last = self.log.last();
        self.ask_voters(&Message::RequestVote { last, leadership_transfer });
    }

    fn ask_voters(&mut self, request: &Message) {
        let electorate = || std::iter::once(self.configuration()).chain(self.former_voters());
        let voters: BTreeSet<NodeId> = electorate()
            .flat_map(|known| known.members().filter(|&id| known.is_voter(id)))
            .collect();
        for id in voters {
            if id != self.id {
                self.send(id, request.clone());
            }
        }
    }

    /// Called when a write is durable. If it contained the candidate's own vote, that vote counts
    /// now, and the time for the other votes begins. If the time began earlier, a slow disk alone
    /// could end a campaign before any request was sent, and raise the term for nothing. The
    /// transcript `a_candidate_waits_for_its_own_disk` shows it.
    pub(crate) fn count_own_vote(&mut self) {
        if let Role::Candidate(campaign) = &mut self.role
            && self.outbox.is_hard_state_durable()
            && campaign.votes.insert(self.id, true).is_none()
        {
            if campaign.votes.values().all(|&granted| granted) {
                campaign.deadline = self.now.after(campaign.timeout_us);
            }
            self.count_votes();
        }
    }

    fn count_votes(&mut self) {
        let campaign = match &self.role {
            Role::PreCandidate(campaign) => campaign,
            // Its requests are sent as soon as its own vote is durable. So replies can arrive
            // before the report that the write is done. They are kept, and counted with its own
            // vote.
            Role::Candidate(campaign) if self.outbox.is_hard_state_durable() => campaign,
            Role::Candidate(_) | Role::Follower(_) | Role::Leader(_) => return,
        };
        let wins = |configuration| vote_result(configuration, &campaign.votes) == VoteResult::Won;
        // A lost campaign still waits for a leader or for its deadline, like an undecided one.
        if wins(self.configuration()) && self.former_voters().is_none_or(wins) {
            if let Role::PreCandidate(_) = self.role {
                self.campaign(false)
            } else {
                self.become_leader()
            }
        }
    }

    fn become_leader(&mut self) {
        assert_eq!(
            self.outbox.hard_state().voted_for,
            Some(self.id),
            "a leader has voted for itself"
        );
        assert!(self.outbox.is_hard_state_durable(), "a leader's own vote is durable");
        // A leader has all committed entries (paper §5.4.3): it does not need the snapshot that was
        // arriving.
        self.incoming = None;
        let last = self.log.last();
        let next_index = last.index.next();
        let others = self.configuration().members().filter(|&id| id != self.id);
        let progress = others.map(|id| (id, Progress::new(self.now, next_index))).collect();
        let uncommitted_bytes = self.log.bytes_between(self.log.commit_index.next(), last.index);
        self.role = Role::Leader(Leader {
            progress,
            heartbeat_deadline: self.now.after(self.options.heartbeat_interval_us),
            quorum_until: self.now,
            first_index_of_term: next_index,
            finished_change: None,
            uncommitted_bytes,
            reads: LeaderReads::default(),
            transfer: None,
        });
        self.clock.start(self.now, self.current_term(), last.term, self.log.last_time());
        self.event(Event::BecameLeader { term: self.current_term(), last });
        // The no-op entry commits the entries of earlier terms (paper §5.4.2) and allows reads
        // (§8). Sent at once, it also makes the leader known.
        if let Some(mut leading) = self.leading() {
            leading.append(Payload::Empty);
        }
    }

    // ---- Votes ----------------------------------------------------------------------------------

    /// Whether this server leads with a quorum behind it, or has received from a leader within the
    /// minimum election timeout.
    pub(crate) fn leader_is_alive(&self) -> bool {
        match &self.role {
            Role::Leader(_) => true,
            Role::Follower(Follower { leader_id: Some(_), heard_at: Some(heard_at), .. }) => {
                self.now.since_us(*heard_at) < self.options.election_timeout_us
            }
            Role::Follower(_) | Role::PreCandidate(_) | Role::Candidate(_) => false,
        }
    }

    /// Refuses a vote while a leader is alive. An election that the leader itself requested is
    /// allowed; the leader requests one only from members. Returns whether the message was refused.
    pub(crate) fn refuse_disturbance(&mut self, envelope: &Envelope) -> bool {
        let candidate = envelope.from;
        let reply = match envelope.message {
            Message::PreVote { proposed_term, .. } => {
                Message::PreVoteReply { proposed_term, granted: false }
            }
            Message::RequestVote { leadership_transfer, .. }
                if !leadership_transfer || !self.knows(candidate) =>
            {
                Message::RequestVoteReply { granted: false }
            }
            _ => return false,
        };
        self.event(Event::VoteRefused { candidate, why: VoteRefusal::LeaderAlive });
        self.send(candidate, reply);
        true
    }

    /// Granting a pre-vote changes neither the vote nor the timer, since the sender may never
    /// campaign.
    pub(crate) fn on_pre_vote(&mut self, from: NodeId, proposed_term: Term, last: EntryId) {
        let refusal = if proposed_term <= self.current_term() {
            Some(VoteRefusal::TermBehind)
        } else if last < self.log.last() {
            Some(VoteRefusal::LogBehind)
        } else {
            None
        };
        if let Some(why) = refusal {
            self.event(Event::VoteRefused { candidate: from, why });
        }
        self.send(from, Message::PreVoteReply { proposed_term, granted: refusal.is_none() });
    }

    /// A vote is granted regardless of our own configuration: it may be older than the candidate's
    /// (thesis §4.2.2). The candidate counts only the voters of its own configuration.
    pub(crate) fn on_request_vote(&mut self, from: NodeId, last: EntryId) {
        let voted_for = self.outbox.hard_state().voted_for;
        let refusal = if voted_for.is_some_and(|candidate| candidate != from) {
            Some(VoteRefusal::AlreadyVoted)
        } else if voted_for.is_none() && self.leader_id().is_some() {
            // The term has its leader already: no vote can be needed.
            Some(VoteRefusal::AlreadyVoted)
        } else if last < self.log.last() {
            // Up to date: the log with the later last term, then the longer log (paper §5.4.1).
            Some(VoteRefusal::LogBehind)
        } else {
            None
        };
        match refusal {
            Some(why) => self.event(Event::VoteRefused { candidate: from, why }),
            None => self.grant_vote(from),
        }
        self.send(from, Message::RequestVoteReply { granted: refusal.is_none() });
    }

    fn grant_vote(&mut self, candidate: NodeId) {
        let term = self.current_term();
        if self.outbox.hard_state().voted_for.is_none() {
            self.outbox.vote_for(candidate);
            self.event(Event::VoteGranted { term, candidate });
        }
        // A voter gives the candidate time, and does not compete with it.
        if let Role::PreCandidate(_) = self.role {
            self.become_follower(term, None);
        }
        self.reset_election_deadline();
    }

    pub(crate) fn on_pre_vote_reply(&mut self, from: NodeId, proposed_term: Term, granted: bool) {
        let expected = self.next_term();
        if let Role::PreCandidate(campaign) = &mut self.role
            && proposed_term == expected
        {
            campaign.votes.entry(from).or_insert(granted);
            self.count_votes();
        }
    }

    /// The reply has our term, so it belongs to our only campaign in that term.
    pub(crate) fn on_request_vote_reply(&mut self, from: NodeId, granted: bool) {
        let Role::Candidate(campaign) = &mut self.role else { return };
        let is_first_refusal = !granted && campaign.votes.values().all(|&granted| granted);
        *campaign.votes.entry(from).or_default() |= granted;
        if is_first_refusal {
            // Its PreVote was granted, so the voter has just voted for a rival. If the rival wins,
            // its messages will arrive at once. After a split vote, waiting for a full timeout
            // gains nothing. The next attempt comes within ten times the time that this reply took.
            // That includes our own disk write, because the rival's voters write too. With that
            // spread a second split vote is rare.
            let spread_us = 10 * self.now.since_us(campaign.began);
            let spread_us = spread_us.max(self.options.broken_connection_spread_us);
            let soon = self.now.after(1 + self.random.below(spread_us));
            campaign.deadline = campaign.deadline.min(soon);
        }
        self.count_votes();
    }

    // ---- The end of a role ----------------------------------------------------------------------

    /// Becomes a follower of `term`. A newer term has a new vote. Within a term the vote stays:
    /// forgetting it would allow a second one.
    pub(crate) fn become_follower(&mut self, term: Term, leader_id: Option<NodeId>) {
        assert!(term >= self.current_term(), "terms only grow (paper §5.1)");
        if let Role::Leader(_) = self.role {
            self.stop_leading(StepDownReason::HigherTerm);
        }
        self.fail_reads();
        if term > self.current_term() {
            self.outbox.begin_term(term, None);
        }
        self.role = Role::Follower(Follower::new(self.now, leader_id));
        self.reset_election_deadline();
        self.event(Event::BecameFollower { term, leader_id });
    }

    /// A leader steps down within its term.
    pub(crate) fn step_down(&mut self, reason: StepDownReason) {
        self.stop_leading(reason);
        self.become_follower(self.current_term(), None);
    }

    /// Clears the leader's state. Proposals stay pending: another leader may still commit their
    /// entries.
    fn stop_leading(&mut self, reason: StepDownReason) {
        let term = self.current_term();
        self.event(Event::SteppedDown { term, reason });
        self.fail_reads();
        self.leader_seen_at = self.now;
        self.clock.stop(self.now);
        self.role = Role::Follower(Follower::new(self.now, None));
    }

    /// If this server leads, checks that it still may. If a quorum has not responded for an
    /// election timeout, the leader steps down at the next input of any kind, so that voters are
    /// free to elect another one (thesis §6.2). It also steps down if its disk has stalled.
    pub(crate) fn check_leadership(&mut self) {
        let Role::Leader(leader) = &self.role else { return };
        let quorum_until = if self.now < leader.quorum_until {
            leader.quorum_until
        } else {
            self.quorum_deadline(leader)
        };
        let is_disk_stalled = self.disk_deadline(leader) <= self.now;
        if let Role::Leader(leader) = &mut self.role {
            leader.quorum_until = quorum_until;
        }
        if quorum_until <= self.now {
            self.step_down(StepDownReason::LostQuorum);
        } else if is_disk_stalled {
            if let Some(mut leading) = self.leading() {
                leading.name_successor();
            }
            self.step_down(StepDownReason::DiskStalled);
        }
    }

    /// The next deadline of a leader.
    pub(crate) fn leader_deadline(&self, leader: &Leader) -> Time {
        let transfer_deadline =
            leader.transfer.as_ref().map_or(Time::NEVER, |transfer| transfer.deadline);
        let deadlines = [
            self.quorum_deadline(leader),
            self.disk_deadline(leader),
            transfer_deadline,
            leader.reads.overlap_deadline(),
        ];
        deadlines.into_iter().fold(leader.heartbeat_deadline, Time::min)
    }

    /// When a leader will have had no quorum for an election timeout, if it receives nothing more.
    fn quorum_deadline(&self, leader: &Leader) -> Time {
        let heard_at =
            leader.reached_by_quorum(self.configuration(), self.id, self.now, |follower| {
                follower.last_heard
            });
        heard_at.after(self.options.election_timeout_us)
    }

    /// When a leader's oldest unfinished write, or its oldest read of the log, counts as stalled. A
    /// leader that cannot read the log cannot bring its followers up to date, so they cannot
    /// commit, even if the leader has nothing to write.
    fn disk_deadline(&self, leader: &Leader) -> Time {
        let reading = leader.progress.values().filter_map(Progress::loading_since).min();
        let since = self.outbox.oldest_write_since().into_iter().chain(reading).min();
        since.map_or(Time::NEVER, |since| since.after(self.options.disk_stall_timeout_us))
    }
}
