//! Makes etcd's leader send a snapshot, for a member that has
//! [rejected](Settlement::Rejected) its state.
//!
//! etcd's peer protocol has no request for a snapshot, and its client API may require credentials
//! that a member does not have. A leader sends a snapshot only to a follower that needs an entry
//! which the leader has discarded. So the member claims to need the first entry:
//!
//! 1. The leader ignores this claim from a follower that has acknowledged entries in the current
//!    term. So the member makes the leader campaign again, which takes one round trip, as in a
//!    leadership transfer (thesis §3.10).
//! 2. In the new term the member rejects every append. This is safe, because the member keeps its
//!    log and still uses it to decide its votes.
//! 3. The leader of a young cluster still has the first entry, and sends that instead of a
//!    snapshot. The member then proposes no-op entries until the leader has compacted its log, and
//!    starts again at step 1.

use tenure_kv::Replica;
use tenure_raft::takeover::TERM_FENCE;
use tenure_raft::{Index, Term, Time};
use tenure_replica::takeover::{self, Settlement};
use tenure_store::{Permission, Users};

use super::{Transport, outbound};
use crate::format::raftpb::{self, kind};
use crate::translate;

/// The target lengths, tried in ascending order, to which this member pads the etcd leader's log
/// with no-op entries. The padding makes the leader compact its log, which it must do before it
/// will send a snapshot.
///
/// Since 3.6, etcd first compacts its log after 100 entries. Older versions do so after
/// `--snapshot-count` entries, which is 100,000 by default.
const FILLED_LENGTHS: [u64; 4] = [1_100, 11_000, 110_000, 1_100_000];
/// Maximum number of no-op entries in one proposal, when this member pads the etcd leader's log to
/// trigger its compaction.
const FILL_ENTRIES: u64 = 4_000;
/// The time in microseconds that etcd's leader is given to compact its log or to campaign, before
/// this member takes the next step to obtain a snapshot from it.
const PAUSE_US: u64 = 1_000_000;
/// Maximum number of permissions in a role for which etcd's order is predictable: Go's sort is
/// stable only for slices up to this length.
const MAX_STABLE_PERMISSIONS: usize = 12;

/// The progress of making etcd's leader send a snapshot.
#[derive(Clone, Debug)]
pub(super) struct Resync {
    /// The last term in which this member may have acknowledged entries to etcd's leader. Rejecting
    /// appends makes the leader send a snapshot only in a later term, when the leader has forgotten
    /// this member's match index.
    acknowledged_in: Term,
    /// The index up to which this member pads the etcd leader's log with no-op entries, so that the
    /// leader compacts the log and can be made to send a snapshot. The next attempt to obtain the
    /// snapshot waits until this index is committed.
    fill_to: Index,
    /// The earliest time at which this member may again force etcd's leader to campaign. A new term
    /// resets the leader's match index for this member, which can then obtain a snapshot by
    /// rejecting appends.
    not_before: Time,
    /// The expected last index of the latest batch of no-op entries proposed to etcd's leader, and
    /// that batch's deadline. The next batch is proposed once the index is committed or the
    /// deadline has passed.
    filling: (Index, Time),
}

/// Whether this member has found its own state to be wrong, and so needs a snapshot even if its log
/// is complete.
pub(super) fn is_needed(replica: &Replica) -> bool {
    matches!(takeover::settlement(replica), Settlement::Rejected(_))
}

/// Whether a grant between `before` and `after` may have left a role's permissions in a different
/// order in etcd than in this member, because etcd's sort is unstable. The effect of later grants
/// depends on the order.
pub(super) fn may_be_reordered(before: &Users, after: &Users) -> bool {
    let is_ambiguous = |permissions: &[Permission]| {
        permissions.len() > MAX_STABLE_PERMISSIONS
            && permissions.windows(2).any(|pair| pair[0].key == pair[1].key)
    };
    // etcd sorts the permissions only when a grant adds one.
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

    /// Takes the next step toward a snapshot from etcd's leader, if one is due: proposes no-op
    /// entries so that the leader compacts its log, or makes the leader campaign for a new term.
    pub(super) fn on_time(&mut self, now: Time, replica: &Replica, transport: Transport<'_>) {
        let node = replica.node();
        let log = replica.node().log();
        let own = node.id();
        let term = node.current_term();
        let Some(leader) = node.leader_id() else { return };
        if term != self.acknowledged_in {
            return;
        }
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
            && term.0 + 2 < TERM_FENCE.0
        {
            self.not_before = now.after(PAUSE_US);
            // The higher term makes the leader step down. Only a follower acts on this message.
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

    /// Handles a snapshot from etcd's leader that is too old to install, because it lacks committed
    /// entries. For the rest of `term`, this member stops rejecting appends (its way of requesting
    /// a snapshot): a restarted leader may need its acknowledgements to commit those entries again.
    pub(super) fn on_stale_snapshot(&mut self, now: Time, term: Term) {
        (self.acknowledged_in, self.not_before) =
            (self.acknowledged_in.max(term), now.after(PAUSE_US));
    }

    /// Rejects an append from etcd's leader by claiming to need the log's first entry, if that
    /// claim can make the leader send a snapshot. Returns whether the append was rejected.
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
            // Beyond the last of these lengths, only the writes of clients fill the log.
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
