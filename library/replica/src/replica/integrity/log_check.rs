//! Checks that a follower's leader has all entries that the follower knows to be committed.
//!
//! Raft guarantees that (Leader Completeness, paper §5.4), unless members forget their votes or
//! entries. Members that were rolled back can form a quorum before they meet a peer that would
//! detect the rollback. There are then two logs, whose entries may even have the same indexes and
//! terms. Writes are lost either way, but the two sides must not continue as one cluster.
//!
//! A follower asks each new leader to look for its committed entries. Until the leader has found
//! them, the follower accepts no entries and no snapshot, and serves no linearizable read. If the
//! leader does not find them, the follower stops, with its log unchanged. It also stops if a term
//! of its uncommitted entries had another leader in the leader's log, because AppendEntries would
//! take those entries for the leader's own (paper §5.3).
//!
//! A voter already asks when it grants its vote, so the check does not prolong a failover.

use tenure_raft::{Envelope, Index, Node, NodeId, RoleKind, Term, Time};

use crate::apply::digest_after;
use crate::identity::{Containment, IdentityFault, LogDigest};
use crate::membership::cluster_state::ClusterState;
use crate::message::{LogMatch, PeerMessage};
use crate::replica::shared::Shared;

/// The progress of matching this member's log against that of its latest leader.
#[derive(Clone, Debug)]
pub(super) struct LogCheck {
    /// The latest leader, or the candidate that this member has voted for, with its term.
    leader: Option<(Term, NodeId)>,
    /// Whether `leader` has yet to confirm that it has this member's committed entries.
    is_pending: bool,
    /// The time of the next request. Requests are repeated, because any message may be lost.
    due_at: Time,
    /// The latest message with entries or a snapshot that waits for the response.
    held: Option<Envelope>,
}

impl LogCheck {
    pub(super) fn new() -> LogCheck {
        LogCheck { leader: None, is_pending: false, due_at: Time::NEVER, held: None }
    }

    /// Whether the latest leader's log may lack entries that this member has committed.
    pub(super) fn is_pending(&self) -> bool {
        self.is_pending
    }

    /// Whether `leader` has confirmed in `term` that it has this member's committed entries.
    pub(super) fn has_matched(&self, term: Term, leader: NodeId) -> bool {
        self.leader == Some((term, leader)) && !self.is_pending
    }

    /// Keeps a message until its sender's log is matched. A leader sends one at a time until its
    /// follower responds, and repeats any that is lost.
    pub(super) fn hold(&mut self, envelope: Envelope) {
        if self.leader == Some((envelope.term, envelope.from)) {
            self.held = Some(envelope);
        }
    }

    pub(super) fn release(&mut self) -> Option<Envelope> {
        let held = self.held.as_ref()?;
        if self.has_matched(held.term, held.from) { self.held.take() } else { None }
    }

    /// Forgets the match with `peer`, which has restarted. After a rollback, it can lead the same
    /// term again with another log.
    pub(super) fn on_restarted(&mut self, peer: NodeId) {
        self.leader.take_if(|(_, leader)| *leader == peer);
    }

    pub(super) fn next_deadline(&self, node: &Node) -> Time {
        if node.leader_id().is_some() { self.due_at } else { Time::NEVER }
    }

    /// Notices a new leader, and sends it a request when one is due.
    pub(super) fn request_if_due(&mut self, shared: &mut Shared, cluster: &ClusterState) {
        let candidate = || shared.node.voted_for().filter(|&id| id != shared.node.id());
        let Some(leader) = shared.node.leader_id().or_else(candidate) else { return };
        let term = shared.node.current_term();
        if self.leader.replace((term, leader)) != Some((term, leader)) {
            self.held = None;
            self.is_pending = shared.options.detect_forks && leader != shared.node.id();
            self.due_at = if self.is_pending { shared.now } else { Time::NEVER };
        }
        if self.due_at > shared.now {
            return;
        }
        match request(&shared.node, cluster) {
            Some(request) => shared.send(leader, PeerMessage::LogMatch(request)),
            // No entry of a history is committed here yet.
            None => self.is_pending = false,
        }
        self.schedule(shared);
    }

    fn schedule(&mut self, shared: &Shared) {
        let options = &shared.options;
        let delay_us = if self.is_pending {
            options.raft.heartbeat_interval_us
        } else {
            options.acknowledged_us
        };
        self.due_at = shared.now.after(delay_us);
    }

    /// Handles a request as the leader, or a response as a follower. After an error the member must
    /// stop permanently.
    pub(super) fn on_message(
        &mut self,
        shared: &mut Shared,
        cluster: &ClusterState,
        from: NodeId,
        message: LogMatch,
    ) -> Result<(), IdentityFault> {
        match message {
            LogMatch::Request { term, committed, uncommitted }
                if term == shared.node.current_term() =>
            {
                // A new leader may not know yet how many of its entries are committed.
                let own = log_digest_through(&shared.node, cluster, shared.node.log().last_index());
                let result = own.map_or(Containment::Missing, |own| match own.find(committed) {
                    Containment::Contained if own.collides_with(&uncommitted, term) => {
                        Containment::Missing
                    }
                    result => result,
                });
                // A candidate leads with the log that it has now. If it lacks entries, it loses.
                let role = shared.node.role();
                if role == RoleKind::Leader
                    || role == RoleKind::Candidate && result == Containment::Contained
                {
                    shared.send(from, PeerMessage::LogMatch(LogMatch::Response { term, result }));
                }
            }
            // A new member receives even those entries for which the leader has no sample left.
            LogMatch::Response { result: Containment::Unknown, .. } if !self.is_pending => {}
            LogMatch::Response { term, result } if self.leader == Some((term, from)) => {
                self.is_pending = result != Containment::Contained;
                match result {
                    Containment::Contained => self.schedule(shared),
                    Containment::Missing => return Err(IdentityFault::OtherLog(from)),
                    Containment::Unknown => return Err(IdentityFault::Outdated(from)),
                }
            }
            LogMatch::Request { .. } | LogMatch::Response { .. } => {}
        }
        Ok(())
    }
}

fn request(node: &Node, cluster: &ClusterState) -> Option<LogMatch> {
    let log = node.log();
    let committed = log_digest_through(node, cluster, log.commit_index())?.mark();
    let whole = log_digest_through(node, cluster, log.last_index())?;
    let uncommitted = whole.samples_after(log.commit_index()).into();
    Some(LogMatch::Request { term: node.current_term(), committed, uncommitted })
}

/// Returns the digest of the log up to the index `last`, which must not precede the applied index.
fn log_digest_through(node: &Node, cluster: &ClusterState, last: Index) -> Option<LogDigest> {
    digest_after(cluster, node.log().unapplied().take_while(|entry| entry.id.index <= last))
}
