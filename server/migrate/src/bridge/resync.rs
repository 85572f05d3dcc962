//! Makes etcd's leader send a snapshot, for a member that has
//! [rejected](tenure_replica::Settlement::Rejected) its state.
//!
//! etcd's peer protocol has no such request, and its client API may need credentials that a member
//! does not have. A leader sends a snapshot only to a follower that needs an entry which the leader
//! has discarded. So the member claims to need the first entry:
//!
//! 1. The leader does not believe that of a follower that has acknowledged entries in its term. So
//!    it is told to campaign again, which takes a round trip, as in a leadership transfer (thesis
//!    §3.10).
//! 2. In the new term the member rejects every append. That is safe: it keeps its log, and votes by
//!    it.
//! 3. The leader of a young cluster still has the first entry, and sends it. Then the member
//!    proposes entries without an effect until the leader has compacted its log, and begins again.

use tenure_kv::Replica;
use tenure_raft::{Index, Term, Time};
use tenure_replica::Settlement;
use tenure_store::{Permission, Users};

use super::{Transport, outbound};
use crate::format::raftpb::{self, kind};
use crate::translate;

/// The lengths to which the log is filled, one after the other. etcd compacts it first after 100
/// entries since 3.6, and before that after `--snapshot-count`, which is 100,000 by default.
const FILLED_LENGTHS: [u64; 4] = [1_100, 11_000, 110_000, 1_100_000];
/// How many of those entries are proposed at a time.
const FILL_ENTRIES: u64 = 4_000;
/// The time that the leader is given to compact its log, and to campaign.
const PAUSE_US: u64 = 1_000_000;
/// Go's sort keeps the order of equal elements only in a slice up to this length.
const MAX_STABLE_PERMISSIONS: usize = 12;

/// The progress of the request.
#[derive(Clone, Debug)]
pub(super) struct Resync {
    /// The last term in which the member may have acknowledged entries.
    acknowledged_in: Term,
    /// The next campaign is not asked for before this index is committed,
    fill_to: Index,
    /// nor before this time.
    not_before: Time,
    /// The next entries are proposed when this index is committed, or at this time if the last ones
    /// were lost.
    filling: (Index, Time),
}

/// Whether the member needs a snapshot although it may have the entries.
pub(super) fn is_needed(replica: &Replica) -> bool {
    matches!(replica.settlement(), Settlement::Rejected(_))
}

/// Whether etcd may have put the permissions of a role into another order than this member. The
/// effect of later grants depends on it.
pub(super) fn may_be_reordered(before: &Users, after: &Users) -> bool {
    let is_ambiguous = |permissions: &[Permission]| {
        permissions.len() > MAX_STABLE_PERMISSIONS
            && permissions.windows(2).any(|pair| pair[0].key == pair[1].key)
    };
    // Only a grant that adds a permission sorts them.
    let has_grown = |name: &str, now: &[Permission]| {
        let earlier = before.role(name).unwrap_or_default();
        now.len() > earlier.len()
            || now.iter().any(|it| earlier.iter().all(|other| other.key != it.key))
    };
    after
        .roles()
        .any(|(name, permissions)| is_ambiguous(permissions) && has_grown(name, permissions))
}

impl Resync {
    pub(super) fn new(replica: &Replica) -> Resync {
        Resync {
            acknowledged_in: replica.node().current_term(),
            fill_to: Index(0),
            not_before: Time(0),
            filling: (Index(0), Time(0)),
        }
    }

    /// Fills the leader's log, or has the leader campaign.
    pub(super) fn on_time(&mut self, now: Time, replica: &Replica, transport: Transport<'_>) {
        let node = replica.node();
        let log = replica.node().log();
        let own = node.id();
        let term = node.current_term();
        let Some(leader) = node.leader_id().filter(|_| term == self.acknowledged_in) else {
            return;
        };
        if log.commit_index() < self.fill_to {
            self.not_before = now.after(PAUSE_US);
            let count = self.fill_to.0.saturating_sub(log.last_index().0).min(FILL_ENTRIES);
            let is_due = self.filling.0 <= log.commit_index() || self.filling.1 <= now;
            if is_due && count > 0 && FILLED_LENGTHS.contains(&self.fill_to.0) {
                self.filling = (Index(log.last_index().0 + count), self.not_before);
                transport(outbound::proposal(
                    own,
                    leader,
                    term,
                    vec![translate::no_op(own); count as usize],
                ));
            }
        } else if self.not_before <= now
            && log.term_at(log.commit_index()) == Some(term)
            && term.0 + 2 < Term::FENCE.0
        {
            self.not_before = now.after(PAUSE_US);
            // The higher term makes it a follower, which may then take the message.
            let to = leader.as_u64();
            let from = own.as_u64();
            let term = term.0 + 1;
            transport(raftpb::Message {
                kind: kind::TIMEOUT_NOW,
                to,
                from,
                term,
                ..Default::default()
            });
        }
    }

    /// The leader's snapshot lacks committed entries. After a restart it may need this member to
    /// commit them again.
    pub(super) fn on_stale_snapshot(&mut self, now: Time, term: Term) {
        (self.acknowledged_in, self.not_before) =
            (self.acknowledged_in.max(term), now.after(PAUSE_US));
    }

    /// Rejects an append, if that can lead to a snapshot. Returns whether it has.
    pub(super) fn rejects(
        &mut self,
        replica: &Replica,
        append: &raftpb::Message,
        transport: Transport<'_>,
    ) -> bool {
        if append.term <= self.acknowledged_in.0 || append.term < replica.node().current_term().0 {
            return false;
        }
        if append.index == 0 {
            let length = replica.node().log().last_index().0.max(append.commit);
            // Beyond these lengths only the clients fill it.
            let fill_to = FILLED_LENGTHS
                .into_iter()
                .find(|&it| it > length)
                .unwrap_or(length.saturating_mul(2));
            (self.acknowledged_in, self.fill_to) = (Term(append.term), Index(fill_to));
            return false;
        }
        let raftpb::Message { from: to, to: from, term, index, .. } = *append;
        transport(raftpb::Message {
            kind: kind::APPEND_RESPONSE,
            to,
            from,
            term,
            index,
            reject: true,
            ..Default::default()
        });
        true
    }
}
