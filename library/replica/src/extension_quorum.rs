//! Decides whether the voters' responses confirm an extension of timers. It depends only on Raft,
//! so that the model checker can run it.
//!
//! The responses must come from a quorum. That quorum must include the winner of the latest term in
//! which any responder has voted or has entries, and must be a quorum of the winner's own
//! configuration, as for a read (thesis §6.4).
//!
//! No later leader existed when the request was sent, since the first such leader would have needed
//! a vote from that quorum. So one of two things is certain: the command that the winner has
//! appended will be committed, or a new leader is elected after the request.

use std::collections::BTreeMap;

use tenure_raft::quorum::quorum_value;
use tenure_raft::{Configuration, Envelope, Message, Node, NodeId, Quorum, RoleKind, Term};

use crate::record::encode_configuration;

/// The latest terms in which a member has voted and led.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash, Debug)]
pub struct Votes {
    /// An upper bound on the terms in which this member has granted a vote or won an election. The
    /// current term cannot be used instead, because a campaign raises it even if the disk never
    /// stores it.
    voted_term: Term,
    /// The last term that this member has led since its start, or 0.
    led_term: Term,
}

/// A voter's report on elections, with the fields of an `ExtendTimersReply`.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Testimony {
    pub(crate) voted_term: Term,
    pub(crate) led_term: Term,
    pub(crate) voters_hash: u32,
}

impl Votes {
    /// Records that this member may have voted in `term`, as in the term in which it starts.
    pub fn assume_vote(&mut self, term: Term) {
        self.voted_term = self.voted_term.max(term);
    }

    /// Records a message that this member sends.
    pub fn on_send(&mut self, envelope: &Envelope) {
        if matches!(envelope.message, Message::RequestVoteReply { granted: true }) {
            self.assume_vote(envelope.term);
        }
    }

    /// Records that this member leads `term`.
    pub fn on_elected(&mut self, term: Term) {
        self.assume_vote(term);
        self.led_term = term;
    }

    /// Returns the response of the member that runs `node`.
    pub fn testify(&self, node: &Node) -> Testimony {
        // The leader that wrote the last entry may have been elected under an earlier
        // configuration, without a vote from the current quorum.
        let voted_term = self.voted_term.max(node.log().last().term);
        let voters_hash = voters_hash(node.configuration());
        Testimony { voted_term, led_term: self.led_term, voters_hash }
    }
}

/// Returns the winner of the latest election, if the responses prove that, and the winner has the
/// voters of `configuration`.
pub fn confirmed_winner(
    configuration: &Configuration,
    responses: &BTreeMap<NodeId, Testimony>,
) -> Option<NodeId> {
    let has_quorum = quorum_value(configuration, Quorum::Commit, |id| responses.contains_key(&id));
    let latest_term = responses.values().map(|it| it.voted_term).max()?;
    let own_voters = voters_hash(configuration);
    let is_winner = |it: &Testimony| it.led_term == latest_term && it.voters_hash == own_voters;
    responses.iter().find(|(_, it)| has_quorum && is_winner(it)).map(|(&id, _)| id)
}

/// Whether `node` leads, and has every entry that can be committed before the next term begins.
///
/// Until an entry of its own term is committed, a successor can still commit an entry of an earlier
/// term that this leader has never seen (paper, figure 8). The entry must also be applied, because
/// the first entry of a term changes the timers.
pub fn may_promise(node: &Node) -> bool {
    let applied_term = node.log().term_at(node.log().last_applied());
    node.role() == RoleKind::Leader && applied_term == Some(node.current_term())
}

/// Returns a checksum of a configuration's voters, which is equal for configurations with the same
/// quorums.
fn voters_hash(configuration: &Configuration) -> u32 {
    crc32c::crc32c(&encode_configuration(&only_voters(configuration)))
}

/// Returns the part of a configuration that defines its quorums.
pub(crate) fn only_voters(configuration: &Configuration) -> Configuration {
    let voters = configuration.voters.clone();
    let old_voters = configuration.old_voters.clone();
    Configuration { voters, old_voters, ..Configuration::default() }
}
