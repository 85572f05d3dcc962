//! Elections (paper §5.2, §5.4.1), PreVote, and the protection of a live leader from disruptive
//! servers (thesis §4.2.3, §9.6).

use std::collections::{BTreeMap, BTreeSet};

use crate::quorum::{VoteResult, vote_result};
use crate::read::leader_reads::LeaderReads;
use crate::replication::progress::Progress;
use crate::role::{Campaign, Follower, Leader, LeaderDisk, OwnVote, Role};
use crate::{
    EntryId, Envelope, Event, Index, Message, Node, NodeId, Payload, StepDownReason, Term, Time,
    VoteRefusal,
};

/// The number of consecutive candidacies that a refused vote cuts short. Later ones get their full
/// timeout: see the transcript `a_refused_candidate_waits_for_a_slow_voter`.
const MAX_EARLY_RETRIES: u32 = 3;

impl Node {
    // ---- Timeouts -------------------------------------------------------------------------------

    /// Handles the expiry of a follower's election timeout or of a campaign's deadline. Starts a
    /// pre-vote if this server may campaign.
    pub(crate) fn on_election_timeout(&mut self) {
        let can_write = !self.is_voting() && !self.is_disk_stalled();
        let is_able = !self.is_switch_held() && self.may_campaign() && can_write;
        if is_able && self.campaign_not_before <= self.now {
            self.pre_campaign();
        } else {
            // This server must not campaign, or could not win. With a stalled disk, its vote
            // requests could not be sent until its own vote is durable, and it would only delay
            // other candidates.
            self.await_election();
        }
    }

    /// Abandons any campaign, and waits one more election timeout for other servers to elect a
    /// leader.
    fn await_election(&mut self) {
        // A silent leader is forgotten, so that clients can move to another server. A voter whose
        // disk has stalled keeps its leader: if all disks stall, there is no better server.
        let is_passive = self.is_switch_held() || !self.may_campaign();
        let forgets_leader = is_passive && self.leader_id().is_some();
        if forgets_leader || !matches!(self.role, Role::Follower(_)) {
            self.become_follower(self.current_term(), None);
        }
        self.reset_election_deadline();
    }

    /// Shortens the election timeout to a brief random delay, after the connection to the leader
    /// broke.
    ///
    /// If the leader is dead, waiting for the full timeout gains nothing. If it is alive, the
    /// servers that still receive its messages refuse the PreVote. The random delay keeps the
    /// followers of a dead leader from splitting the vote.
    pub(crate) fn on_leader_unreachable(&mut self) {
        let delay_us = self.random.remainder(self.options.broken_connection_spread_us);
        // A learner would only forget a leader that may be alive.
        let soon = if self.may_campaign() { self.now.after(delay_us) } else { Time::NEVER };
        if let Role::Follower(follower) = &mut self.role {
            follower.heard_at = None;
            follower.election_deadline = follower.election_deadline.min(soon);
        }
    }

    /// Restarts a follower's election timer with a new random timeout (paper §5.2: "randomized
    /// election timeouts").
    pub(crate) fn reset_election_deadline(&mut self) {
        let spread_us = self.random.remainder(self.options.election_spread_us);
        let deadline = self.now.after(self.options.election_timeout_us + spread_us);
        if let Role::Follower(follower) = &mut self.role {
            follower.election_deadline = deadline;
        }
    }

    /// Sets the election deadline of a server that has just started. It is earlier than usual if
    /// `first_election_timeout_us` is set.
    pub(crate) fn set_first_election_deadline(&mut self) {
        self.reset_election_deadline();
        if let (Some(min_us), Role::Follower(follower)) =
            (self.options.first_election_timeout_us, &mut self.role)
        {
            let soon = self.now.after(min_us + self.random.remainder(min_us));
            follower.election_deadline = follower.election_deadline.min(soon);
        }
    }

    /// Draws the timeout of a campaign that follows `failed` failed candidacies, in microseconds.
    ///
    /// An undecided campaign is retried sooner than after an election timeout: a PreVote is
    /// harmless, and after a split vote there is no leader to wait for. Each failed candidacy
    /// doubles the minimum timeout, up to a full election timeout. Otherwise rivals on slow links
    /// would keep splitting the vote.
    fn timeout_us(&mut self, failed: u32) -> u64 {
        const MAX_DOUBLINGS: u32 = 2;
        let min_us = (self.options.election_timeout_us / 4) << failed.min(MAX_DOUBLINGS);
        min_us + self.random.remainder(min_us)
    }

    /// Whether this server may campaign: it must be a voter, and must not be installing a snapshot.
    ///
    /// A server that was removed by an uncommitted change may still campaign, because it can be the
    /// only electable server that has the change in its log (thesis §4.2.2). It does not count its
    /// own vote then. After a restart, several changes can appear uncommitted.
    pub(crate) fn may_campaign(&self) -> bool {
        let has_a_vote =
            self.log.configurations_since_commit().any(|known| known.is_voter(self.id));
        has_a_vote && !self.is_installing()
    }

    /// Whether this server has voted in its term, and the vote is not durable yet.
    ///
    /// Such a server neither starts nor supports another election. So a new election begins only
    /// when a quorum has finished voting in the previous one, however slow the disks are.
    fn is_voting(&self) -> bool {
        self.outbox.hard_state().voted_for.is_some() && !self.outbox.is_hard_state_durable()
    }

    // ---- Campaigns ------------------------------------------------------------------------------

    /// Starts a pre-vote, which checks that an election could be won before the term is raised.
    /// This keeps a server that rejoins after a partition from deposing the leader (thesis §9.6).
    fn pre_campaign(&mut self) {
        self.fail_reads();
        let proposed_term = self.next_term();
        let own_vote = self.own_vote();
        let (failed, late_votes) = match &mut self.role {
            Role::Candidate(it) => (it.failed + 1, std::mem::take(&mut it.votes)),
            Role::PreCandidate(it) => (it.failed, std::mem::take(&mut it.late_votes)),
            Role::Follower(_) | Role::Leader(_) => (0, BTreeMap::new()),
        };
        let timeout_us = self.timeout_us(0);
        self.role = Role::PreCandidate(Campaign {
            votes: BTreeMap::from([(self.id, true)]),
            late_votes,
            began: self.now,
            timeout_us,
            deadline: self.now.after(timeout_us),
            own_vote,
            failed,
        });
        self.event(Event::BecamePreCandidate { proposed_term });
        let last = self.log.last();
        self.ask_voters(&Message::PreVote { proposed_term, last });
        self.count_votes();
    }

    /// Starts an election: raises the term, votes for this server and requests the other votes
    /// (paper §5.2).
    pub(crate) fn campaign(&mut self, leadership_transfer: bool) {
        self.fail_reads();
        let term = self.next_term();
        self.outbox.begin_term(term, Some(self.id));
        let failed = match &self.role {
            Role::PreCandidate(campaign) => campaign.failed,
            Role::Follower(_) | Role::Candidate(_) | Role::Leader(_) => 0,
        };
        let timeout_us = self.timeout_us(failed);
        // The candidate's own vote counts only once it is durable, like every other vote. The vote
        // requests are sent at that point too, so there is no deadline until then.
        self.role = Role::Candidate(Campaign {
            votes: BTreeMap::new(),
            late_votes: BTreeMap::new(),
            began: self.now,
            timeout_us,
            deadline: Time::NEVER,
            own_vote: OwnVote::default(),
            failed,
        });
        self.event(Event::BecameCandidate { term });
        let last = self.log.last();
        self.ask_voters(&Message::RequestVote { last, leadership_transfer });
    }

    fn own_vote(&self) -> OwnVote {
        match &self.role {
            Role::PreCandidate(campaign) | Role::Candidate(campaign) => campaign.own_vote,
            Role::Follower(_) | Role::Leader(_) => OwnVote::default(),
        }
    }

    /// Sends `request` to every other voter. If the log was inherited from another Raft
    /// implementation in the middle of a membership change, the voters from before that change are
    /// included.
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

    /// Counts a candidate's own vote once it is durable, and starts the timeout for the other
    /// votes. Called after every completed write.
    ///
    /// If the timeout started earlier, a slow disk alone could end a campaign before any request
    /// was sent, and raise the term needlessly. See the transcript
    /// `a_candidate_waits_for_its_own_disk`.
    pub(crate) fn count_own_vote(&mut self) {
        if let Role::Candidate(campaign) = &mut self.role
            && self.outbox.is_hard_state_durable()
            && campaign.votes.insert(self.id, true).is_none()
        {
            let write_us = self.now.since_us(campaign.began);
            campaign.own_vote = OwnVote { write_us, durable_at: self.now };
            // The other votes take up to two such writes. The limit keeps one long stall from
            // prolonging the wait as much, and grows so that it yields to disks that stay slow.
            let growth = 2_u64.saturating_pow(campaign.failed.saturating_add(1));
            let limit_us = self.options.disk_stall_timeout_us.saturating_mul(growth);
            let disks_us = write_us.saturating_mul(2).min(limit_us);
            let is_refused = campaign.votes.values().any(|&granted| !granted);
            if !is_refused || campaign.failed >= MAX_EARLY_RETRIES {
                campaign.deadline = self.now.after(campaign.timeout_us).after(disks_us);
            }
            self.count_votes();
        }
    }

    /// Checks for a quorum of votes. With one, a pre-candidate becomes a candidate, and a candidate
    /// becomes the leader.
    fn count_votes(&mut self) {
        let campaign = match &self.role {
            Role::PreCandidate(campaign) => campaign,
            // The caller sends the vote requests as soon as the candidate's own vote is durable, so
            // replies can arrive before `on_persisted`. They are recorded, and counted together
            // with that vote.
            Role::Candidate(campaign) if self.outbox.is_hard_state_durable() => campaign,
            Role::Candidate(_) | Role::Follower(_) | Role::Leader(_) => return,
        };
        // A lost campaign still waits for a leader or for its deadline, like an undecided one.
        if self.wins(&campaign.votes) {
            if let Role::PreCandidate(_) = self.role {
                self.campaign(false);
            } else {
                self.become_leader();
            }
        }
    }

    fn wins(&self, votes: &BTreeMap<NodeId, bool>) -> bool {
        let wins = |configuration| vote_result(configuration, votes) == VoteResult::Won;
        wins(self.configuration()) && self.former_voters().is_none_or(wins)
    }

    fn become_leader(&mut self) {
        assert_eq!(
            self.outbox.hard_state().voted_for,
            Some(self.id),
            "a leader has voted for itself"
        );
        assert!(self.outbox.is_hard_state_durable(), "a leader's own vote is durable");
        // A leader has all committed entries (paper §5.4.3), so it does not need a snapshot that it
        // was receiving.
        self.abandoned_chunks += self.incoming.take().map_or(0, |it| it.storing_chunks());
        let last = self.log.last();
        let next_index = last.index.next();
        let others = self.configuration().members().filter(|&id| id != self.id);
        let progress = others.map(|id| (id, Progress::new(self.now, next_index))).collect();
        let uncommitted_bytes = self.log.bytes_between(self.log.commit_index.next(), last.index);
        // On links whose round trip exceeds the election timeout, every new leader would otherwise
        // step down before its first heartbeat is answered.
        let OwnVote { write_us, durable_at } = self.own_vote();
        let round_trip_us = self.now.since_us(durable_at).min(self.options.election_timeout_us);
        self.role = Role::Leader(Leader {
            first_responses_at: self.now.after(round_trip_us),
            progress,
            heartbeat_deadline: self.now.after(self.options.heartbeat_interval_us),
            quorum_until: self.now,
            first_index_of_term: next_index,
            announced_index: Index(0),
            finished_change: None,
            uncommitted_bytes,
            reads: LeaderReads::default(),
            transfer: None,
            disk: LeaderDisk::new(write_us),
        });
        self.clock.start(self.now, self.current_term(), last.term, self.log.last_time());
        self.event(Event::BecameLeader { term: self.current_term(), last });
        // The no-op entry commits the entries of earlier terms (paper §5.4.2) and allows reads
        // (§8). It is sent immediately, so it also announces the new leader.
        if let Some(mut leading) = self.leading() {
            leading.append(Payload::Empty);
        }
    }

    // ---- Votes ----------------------------------------------------------------------------------

    /// Whether this server is the leader, or has received a message from the leader within the
    /// minimum election timeout. Call `check_leadership` first, so that a leader without a quorum
    /// has stepped down.
    pub(crate) fn leader_is_alive(&self) -> bool {
        match &self.role {
            Role::Leader(_) => true,
            Role::Follower(Follower { leader_id: Some(_), heard_at: Some(heard_at), .. }) => {
                self.now.since_us(*heard_at) < self.options.election_timeout_us
            }
            Role::Follower(_) | Role::PreCandidate(_) | Role::Candidate(_) => false,
        }
    }

    /// Refuses a PreVote or RequestVote that would disrupt a live leader. Returns whether the
    /// message was refused.
    ///
    /// A RequestVote for a leadership transfer is exempt if it comes from a member: the leader
    /// itself requested that election. So are the requests of the leader, which has stepped down.
    pub(crate) fn refuse_disruptive_vote(&mut self, envelope: &Envelope) -> bool {
        let candidate = envelope.from;
        let reply = match envelope.message {
            _ if self.leader_id() == Some(candidate) => return false,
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

    /// Handles a PreVote request. Granting it changes neither the vote nor the election timer,
    /// since the sender may never campaign.
    pub(crate) fn on_pre_vote(&mut self, from: NodeId, proposed_term: Term, last: EntryId) {
        // A reply would wait for the disk, and so arrive just when the election is decided.
        if self.is_voting() {
            return;
        }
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

    /// Handles a RequestVote of the current term.
    ///
    /// The decision ignores this server's configuration, which may be older than the candidate's
    /// (thesis §4.2.2). The candidate counts only the voters of its own configuration.
    pub(crate) fn on_request_vote(&mut self, from: NodeId, last: EntryId) {
        let voted_for = self.outbox.hard_state().voted_for;
        let refusal = if voted_for.is_some_and(|candidate| candidate != from) {
            Some(VoteRefusal::AlreadyVoted)
        } else if voted_for.is_none() && self.leader_id().is_some() {
            // The term already has a leader, so no other candidate can win it.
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
        // Give the candidate time to win, instead of competing with it.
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

    /// Records a reply to RequestVote. The reply has the current term, so it belongs to the current
    /// campaign: a server campaigns only once per term.
    pub(crate) fn on_request_vote_reply(&mut self, from: NodeId, granted: bool) {
        let Role::Candidate(campaign) = &mut self.role else {
            return self.count_late_vote(from, granted);
        };
        let is_first_refusal = !granted && campaign.votes.values().all(|&granted| granted);
        *campaign.votes.entry(from).or_default() |= granted;
        if is_first_refusal && campaign.failed < MAX_EARLY_RETRIES {
            // This server won the pre-vote, so the voter has probably just voted for a rival. If
            // the rival wins, its messages arrive promptly. After a split vote, waiting for the
            // full timeout gains nothing. So retry within ten times the latency of this reply. The
            // latency includes our own disk write, because the rival's voters write too. With that
            // spread, a second split vote is rare.
            let spread_us = 10 * self.now.since_us(campaign.began);
            let spread_us = spread_us.max(self.options.broken_connection_spread_us);
            let soon = self.now.after(1 + self.random.remainder(spread_us));
            campaign.deadline = campaign.deadline.min(soon);
        }
        self.count_votes();
    }

    /// Counts a vote that arrives after the candidacy has timed out, while the pre-vote for the
    /// next one is undecided. The vote is for the current term, and so is as good as a prompt one.
    /// Otherwise a voter with a slow disk would never be in time.
    fn count_late_vote(&mut self, from: NodeId, granted: bool) {
        let Role::PreCandidate(campaign) = &mut self.role else { return };
        if !campaign.late_votes.contains_key(&self.id) {
            return;
        }
        *campaign.late_votes.entry(from).or_default() |= granted;
        let votes = campaign.late_votes.clone();
        if self.wins(&votes) {
            self.become_leader();
        }
    }

    // ---- Stepping down --------------------------------------------------------------------------

    /// Becomes a follower in `term`. The vote is cleared only if the term is new: clearing it
    /// within a term would allow a second vote.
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

    /// Turns the leader into a follower in the same term.
    pub(crate) fn step_down(&mut self, reason: StepDownReason) {
        self.stop_leading(reason);
        self.become_follower(self.current_term(), None);
    }

    /// Discards the leader's state and fails its pending reads. Proposals stay pending, because
    /// another leader may still commit their entries.
    fn stop_leading(&mut self, reason: StepDownReason) {
        let term = self.current_term();
        self.event(Event::SteppedDown { term, reason });
        self.fail_reads();
        self.leader_seen_at = self.now;
        self.clock.stop(self.now);
        self.role = Role::Follower(Follower::new(self.now, None));
    }

    /// Makes a leader step down if it has lost its quorum or its disk has stalled. Does nothing in
    /// other roles.
    ///
    /// The quorum is lost if it has not responded for an election timeout. Stepping down frees the
    /// voters to elect another leader (thesis §6.2). The check runs on timers, and also before the
    /// leader acts on a proposal, a read or a peer's request.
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

    /// Returns the earliest of a leader's deadlines: the next heartbeat, the quorum check, the disk
    /// stall timeout, the end of a leadership transfer, and the next heartbeat round for waiting
    /// reads.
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

    /// Returns the time at which the leader loses its quorum unless more responses arrive: one
    /// election timeout, and the grace period, after a quorum last responded.
    fn quorum_deadline(&self, leader: &Leader) -> Time {
        let heard_at =
            leader.reached_by_quorum(self.configuration(), self.id, self.now, |follower| {
                follower.last_heard
            });
        let since = heard_at.max(leader.first_responses_at);
        since.after(self.options.election_timeout_us).after(self.options.quorum_grace_us)
    }
}
