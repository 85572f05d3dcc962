//! Taking over a log from another Raft implementation, the *predecessor*, while the cluster runs.
//!
//! Both implementations share one sequence of terms. The terms below [`TERM_FENCE`] belong to the
//! predecessor: in them, a server of this crate follows and votes, but is never a candidate. It
//! campaigns only in terms above the fence. The write that records a vote in such a term therefore
//! also makes every message of the predecessor permanently stale for that server, and a leader
//! above the fence has been elected by a majority of such servers (paper §5.1).
//!
//! The caller translates the predecessor's messages, and decides when to *switch*, that is, to
//! allow an election above the fence.
//!
//! This module is for the Tenure server. Semantic versioning does not cover it.

use crate::{Configuration, Envelope, Message, Node, Term, Time};

/// The term that separates two Raft implementations in an [inherited log](inherit_log): leaders of
/// the previous implementation use the terms below it, and leaders of this crate those above. It is
/// a power of ten, so that the previous implementation's last term is still recognizable in the
/// digits of later terms.
pub const TERM_FENCE: Term = Term(1_000_000_000);

/// Declares that the cluster was created by another Raft implementation, which leads the terms
/// below [`TERM_FENCE`]. Call it on all servers of such a cluster, right after [`Node::new`].
pub fn inherit_log(node: &mut Node) {
    node.has_inherited_log = true;
}

/// Whether the server has [inherited its log](inherit_log) from another Raft implementation.
pub fn has_inherited_log(node: &Node) -> bool {
    node.has_inherited_log
}

/// Whether the server has [inherited its log](inherit_log) from another Raft implementation, and is
/// still in a term reserved for that implementation's leaders (below [`TERM_FENCE`]).
pub fn follows_predecessor(node: &Node) -> bool {
    node.has_inherited_log && node.current_term() < TERM_FENCE
}

/// Sets whether the server may take over from the other Raft implementation that created the
/// cluster, by campaigning or granting pre-votes for a term above [`TERM_FENCE`]. The default is
/// `false`.
///
/// The setting only protects availability: the takeover is safe at any time.
pub fn allow_switch(node: &mut Node, now: Time, is_allowed: bool) {
    node.observe(now);
    let was_allowed = std::mem::replace(&mut node.is_switch_allowed, is_allowed);
    if is_allowed && !was_allowed && follows_predecessor(node) && !node.leader_is_alive() {
        node.on_leader_unreachable();
    }
}

impl Node {
    /// Whether this server must still leave leadership to the other Raft implementation that
    /// created the cluster: its term is below `TERM_FENCE`, and `allow_switch` has not allowed it
    /// to take over.
    pub(crate) fn is_switch_held(&self) -> bool {
        follows_predecessor(self) && !self.is_switch_allowed
    }

    /// Whether a message must be ignored because it would start an election that takes the cluster
    /// over from another Raft implementation, before `allow_switch` has allowed that.
    pub(crate) fn holds_back(&self, envelope: &Envelope) -> bool {
        self.is_switch_held()
            && match envelope.message {
                Message::PreVote { proposed_term, .. } => proposed_term >= TERM_FENCE,
                Message::TimeoutNow => true,
                _ => false,
            }
    }

    /// Returns the term of this server's next campaign.
    pub(crate) fn next_term(&self) -> Term {
        let next = self.current_term().next().max(self.options.min_term);
        if follows_predecessor(self) { Term(TERM_FENCE.0 + next.0) } else { next }
    }

    /// If the log was inherited from another Raft implementation in the middle of a membership
    /// change, returns the configuration before that change. A candidate needs a majority of that
    /// configuration's voters too.
    ///
    /// The other implementation changes one voter at a time, and uses the former voters until it
    /// has applied the change. The change before the pending one is committed, but another leader
    /// need not have known that: it may have committed entries with a configuration that is two
    /// changes old. Only a majority of the intermediate configuration is certain to intersect that
    /// leader's quorum.
    pub(crate) fn former_voters(&self) -> Option<&Configuration> {
        if !self.has_inherited_log || self.log.last().term >= TERM_FENCE {
            return None;
        }
        let voters = &self.configuration().voters;
        self.log
            .configurations_since_commit()
            .filter(|it| it.voters != *voters && !it.is_empty())
            .last()
    }
}
