//! The claim of a member's id by a process that does not run at the member's listed address.
//!
//! Such a process may be the member after a move, or a copy of a member that still runs. It takes
//! part in Raft only after every other voter has recorded it in place of the former process. A
//! majority would not do: a leader outside that majority could still count the former process.

use std::collections::{BTreeMap, BTreeSet};

use tenure_raft::{EntryId, Envelope, Message, Node, NodeId, Term};

/// A member's state at the moment at which it stops listening to a peer's former process.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Witness {
    /// The member's current term.
    pub term: Term,
    /// The last entry of the member's log.
    pub last: EntryId,
    /// The voters of the member's newest configuration, including the old voters of a joint one.
    pub voters: BTreeSet<NodeId>,
}

impl Witness {
    /// Returns the current state of `node`.
    pub fn from_node(node: &Node) -> Witness {
        let configuration = node.configuration();
        Witness {
            term: node.current_term(),
            last: node.log().last(),
            voters: configuration.members().filter(|&id| configuration.is_voter(id)).collect(),
        }
    }
}

/// A claim that all voters have granted, with bounds on the promises of the former process.
///
/// The data directory may have been copied before that process last voted or acknowledged. But
/// every member that has counted such a promise is a witness, and has its term or its entry. So the
/// claimant acts as if it had voted in the highest term, and acknowledged the most up-to-date log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct GrantedClaim {
    pub(crate) term: Term,
    last: EntryId,
}

impl GrantedClaim {
    /// Combines the states of the claimant and of the members that have granted its claim.
    ///
    /// # Errors
    ///
    /// Returns the voters of the most up-to-date witness that are not among `witnesses`, or an
    /// empty list if no witness has a configuration.
    pub fn from_witnesses(
        witnesses: &BTreeMap<NodeId, Witness>,
    ) -> Result<GrantedClaim, Vec<NodeId>> {
        let configured = witnesses.values().filter(|witness| !witness.voters.is_empty());
        let newest = configured.max_by_key(|witness| witness.last).ok_or_else(Vec::new)?;
        let missing: Vec<NodeId> =
            newest.voters.iter().copied().filter(|id| !witnesses.contains_key(id)).collect();
        if !missing.is_empty() {
            return Err(missing);
        }
        Ok(GrantedClaim {
            term: witnesses.values().map(|witness| witness.term).fold(newest.term, Term::max),
            last: witnesses.values().map(|witness| witness.last).fold(newest.last, EntryId::max),
        })
    }

    /// Whether a claimant whose log ends at `own_last` can handle a message without breaking a
    /// promise of the former process.
    pub(crate) fn permits(self, own_last: EntryId, envelope: &Envelope) -> bool {
        match envelope.message {
            // A pre-vote promises nothing, and lets members in older terms advance.
            Message::PreVote { last, .. } => last >= self.last,
            Message::PreVoteReply { granted, .. } => !granted || own_last >= self.last,
            Message::RequestVote { last, .. } => envelope.term > self.term && last >= self.last,
            // A candidate counts its own vote.
            Message::RequestVoteReply { .. } => envelope.term > self.term && own_last >= self.last,
            _ => envelope.term >= self.term,
        }
    }
}

#[cfg(test)]
mod tests {
    use tenure_raft::Index;

    use super::*;

    fn id(number: u64) -> NodeId {
        NodeId::new(number).expect("not zero")
    }

    fn entry(index: u64) -> EntryId {
        EntryId::new(Index(index), Term(1))
    }

    /// Combines members 1, 2 and so on, each given as its term, last index and number of voters.
    fn combine(members: &[(u64, u64, u64)]) -> Result<GrantedClaim, Vec<NodeId>> {
        let witnesses = members.iter().map(|&(term, last, voters)| Witness {
            term: Term(term),
            last: entry(last),
            voters: (1..=voters).map(id).collect(),
        });
        GrantedClaim::from_witnesses(&(1..).map(id).zip(witnesses).collect())
    }

    #[test]
    fn a_claim_needs_every_voter_of_the_most_up_to_date_log() {
        assert_eq!(combine(&[(1, 5, 5); 4]), Err(vec![id(5)]));
        assert_eq!(combine(&[(1, 5, 2), (1, 6, 3)]), Err(vec![id(3)]));
        assert_eq!(combine(&[(1, 5, 0)]), Err(vec![]));
        assert!(combine(&[(1, 5, 3), (1, 6, 2)]).is_ok());
    }

    #[test]
    fn a_claimant_keeps_the_promises_that_the_former_process_may_have_made() {
        let claim = combine(&[(1, 5, 3), (1, 8, 3), (4, 6, 3)]).expect("all voters");
        let vote = |last| Message::RequestVote { last: entry(last), leadership_transfer: false };
        let granted = || Message::RequestVoteReply { granted: true };
        for (own_last, term, message, is_permitted) in [
            (5, 4, vote(8), false),
            (5, 5, vote(7), false),
            (5, 5, vote(8), true),
            (5, 5, granted(), false),
            (8, 4, granted(), false),
            (8, 5, granted(), true),
            (8, 3, Message::TimeoutNow, false),
            (8, 4, Message::TimeoutNow, true),
        ] {
            let envelope = Envelope { from: id(2), to: id(1), term: Term(term), message };
            assert_eq!(claim.permits(entry(own_last), &envelope), is_permitted, "{envelope}");
        }
    }
}
