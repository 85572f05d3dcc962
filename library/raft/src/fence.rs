//! Taking over a log from another Raft implementation, the *predecessor*, while the cluster runs.
//!
//! Both share one sequence of terms. Those below [`Term::FENCE`] are the predecessor's: there a
//! server follows and votes, but is never a candidate. Its own campaigns are in terms above the
//! fence. So a server that has voted in one has, in the same write, made every message of the
//! predecessor stale for good, and a leader above the fence has a majority of such servers behind
//! it (paper §5.1).
//!
//! The caller translates the predecessor's messages, and decides when it is time to switch.

use crate::role::Role;
use crate::{Configuration, Envelope, Message, Node, Term, Time};

impl Node {
    /// Whether this server has [inherited its log](crate::Options::inherits_log), and has not
    /// passed the fence.
    pub fn follows_predecessor(&self) -> bool {
        self.options.inherits_log && self.current_term() < Term::FENCE
    }

    /// Whether this server may campaign, and grant pre-votes, for a term above the fence. At first
    /// it may not. This is only for availability: the switch is safe at any time.
    pub fn allow_switch(&mut self, now: Time, is_allowed: bool) {
        self.observe(now);
        let was_allowed = std::mem::replace(&mut self.is_switch_allowed, is_allowed);
        if is_allowed && !was_allowed && self.follows_predecessor() && !self.leader_is_alive() {
            self.on_leader_unreachable();
        }
    }

    pub(crate) fn is_switch_held(&self) -> bool {
        self.follows_predecessor() && !self.is_switch_allowed
    }

    /// Whether a message is ignored, because it would begin the switch.
    pub(crate) fn holds_back(&self, envelope: &Envelope) -> bool {
        self.is_switch_held()
            && match envelope.message {
                Message::PreVote { proposed_term, .. } => proposed_term >= Term::FENCE,
                Message::TimeoutNow => true,
                _ => false,
            }
    }

    /// The election timeout of a server that must not campaign: it only forgets its leader.
    pub(crate) fn await_predecessor(&mut self) {
        if self.leader_id().is_some() || !matches!(self.role, Role::Follower(_)) {
            self.become_follower(self.current_term(), None);
        }
        self.reset_election_deadline();
    }

    /// The term of this server's next campaign.
    pub(crate) fn next_term(&self) -> Term {
        let next = self.current_term().next().max(self.options.min_term);
        if self.follows_predecessor() { Term(Term::FENCE.0 + next.0) } else { next }
    }

    /// Other voters of which a candidate needs a majority too: those before a change that the
    /// predecessor may have left pending.
    ///
    /// The predecessor changes one voter at a time, and uses the former voters until it has applied
    /// the change. The change before the pending one is committed, but another leader need not have
    /// known that: it may have committed entries with voters that are two changes old. Only a
    /// majority of the voters in between is certain to overlap with theirs.
    pub(crate) fn former_voters(&self) -> Option<&Configuration> {
        if !self.options.inherits_log || self.log.last().term >= Term::FENCE {
            return None;
        }
        let voters = &self.configuration().voters;
        self.log
            .uncommitted_configurations()
            .filter(|it| it.voters != *voters && !it.is_empty())
            .last()
    }
}
