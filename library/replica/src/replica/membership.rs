//! Membership changes: a member forwards its clients' requests to the leader, and carries out the
//! changes when it is the leader.
//!
//! Both roles keep their requests in [`ChangeRequests`]. The module
//! [`changes`](crate::membership::changes) computes the next configuration.

use tenure_raft::takeover::follows_predecessor;
use tenure_raft::{ChangeError, Configuration, Index, Node, NodeId, RoleKind, Time};

use super::shared::Shared;
use crate::membership::changes::{ChangeRefusal, ChangeResponse, LeaderView, MemberChange};
use crate::membership::cluster_state::ClusterState;
use crate::membership::requests::{ChangeRequests, ChangeTask, Requester};
use crate::message::{ChangeMembers, MembersChanged, PeerMessage};
use crate::request::{ChangeApplied, ChangeFailure, Reply, RequestId};
use crate::state::Slot;
use crate::{Identity, MemberInfo, Options};

/// The pending membership changes, including the one that publishes this member's attributes.
#[derive(Clone, Debug, Default)]
pub(super) struct Membership {
    change_requests: ChangeRequests,
    /// The index that this leader must have applied before it authorizes a change. With early
    /// commit, the requester may have seen a change of permissions that the leader has not.
    authorize_after: Index,
    publication: Publication,
    /// A counter that increases whenever the configuration or the cluster's metadata may have
    /// changed.
    version: u64,
}

/// The attributes that this member publishes about itself, and the progress of publishing them.
#[derive(Clone, Debug, Default)]
struct Publication {
    info: Option<MemberInfo>,
    /// The pending membership change that writes this member's attributes into the configuration,
    /// if any.
    request: Option<RequestId>,
    /// The time at which this member last requested that its attributes be written into the
    /// configuration.
    began_at: Option<Time>,
    /// The value of `Membership::version` when the configuration was last found to contain this
    /// member's current attributes.
    done_in: Option<u64>,
}

impl Membership {
    pub(super) fn check_invariants(&self) {
        self.change_requests.check_invariants();
    }

    pub(super) fn version(&self) -> u64 {
        self.version
    }

    /// Records that the configuration or the cluster's metadata may have changed.
    pub(super) fn advance_version(&mut self) {
        self.version += 1;
    }

    // ---- This member's attributes ---------------------------------------------------------------

    /// Sets the attributes that this member publishes about itself.
    pub(super) fn publish(&mut self, info: MemberInfo) {
        self.publication.info = Some(info);
    }

    pub(super) fn own_info(&self) -> Option<&MemberInfo> {
        self.publication.info.as_ref()
    }

    /// Returns the change that publishes this member's attributes, if the configuration does not
    /// have them yet and a request is due.
    pub(super) fn due_publication(&mut self, shared: &Shared) -> Option<MemberChange> {
        let id = shared.identity.member_id;
        let configuration = shared.node.configuration();
        let Publication { request, began_at, done_in, .. } = self.publication;
        // A request that was refused or lost is repeated later.
        let began_recently =
            began_at.is_some_and(|at| at.after(shared.options.forward_repeat_us) > shared.now);
        if self.publication.info.is_none()
            || done_in == Some(self.version)
            || request.is_some()
            || began_recently
            || shared.node.leader_id().is_none()
            || !configuration.is_member(id)
        {
            return None;
        }
        let Some(info) = self.unpublished_info(shared) else {
            self.publication.done_in = Some(self.version);
            return None;
        };
        Some(MemberChange::Publish { id, info })
    }

    /// Whether the configuration has this member's attributes, and no request for that is pending.
    pub(super) fn has_published(&self, shared: &Shared) -> bool {
        self.publication.request.is_none() && self.unpublished_info(shared).is_none()
    }

    /// Returns this member's attributes, unless the configuration has them.
    fn unpublished_info(&self, shared: &Shared) -> Option<MemberInfo> {
        let mut info = self.publication.info.clone()?;
        if follows_predecessor(&shared.node) {
            // The predecessor's log cannot store these attributes.
            (info.directory_id, info.feature_level, info.schema_hash) = (None, None, None);
        }
        let known =
            MemberInfo::from_configuration(shared.node.configuration(), shared.identity.member_id);
        (known.published(&info) != known).then_some(info)
    }

    /// Requests the membership change that writes this member's attributes into the configuration,
    /// as returned by [`Self::due_publication`].
    pub(super) fn begin_publication(
        &mut self,
        shared: &Shared,
        request: RequestId,
        change: MemberChange,
    ) {
        if self.add_change(shared, request, ChangeTask { change, force: false, caller: None }) {
            // The linearizable read is skipped: no client waits, so a stale response does no harm.
            self.change_requests.allow(request);
            self.publication.request = Some(request);
            self.publication.began_at = Some(shared.now);
        }
    }

    // ---- The member that received the request ---------------------------------------------------

    /// Adds a pending change, which waits for [`Self::begin_change`]. Returns false if too many are
    /// pending.
    pub(super) fn add_change(
        &mut self,
        shared: &Shared,
        request: RequestId,
        task: ChangeTask,
    ) -> bool {
        let deadline = shared.now.after(shared.options.request_timeout_us);
        self.change_requests.insert(request, deadline, task)
    }

    /// Whether `request` is a pending membership change.
    pub(super) fn is_pending(&self, request: RequestId) -> bool {
        self.change_requests.contains(request)
    }

    /// Lets a membership change proceed after its linearizable read has finished, so that
    /// everything committed before the request is applied here. Returns false if `request` is an
    /// ordinary read.
    pub(super) fn begin_change(
        &mut self,
        shared: &mut Shared,
        cluster: &ClusterState,
        request: RequestId,
    ) -> bool {
        let Some(change) = self.change_requests.allow(request).cloned() else { return false };
        if let Some(why) = is_stale_noop(shared.applied_configuration(), cluster, &change) {
            self.change_requests.remove(request);
            self.end_change(shared, request, Err(ChangeFailure::Refused(why)));
        }
        true
    }

    pub(super) fn send_change_requests(&mut self, shared: &mut Shared) {
        let Some(leader_id) = shared.node.leader_id() else { return };
        let Identity { member_id, incarnation, .. } = shared.identity;
        let term = shared.node.current_term();
        let repeat_us = shared.options.forward_repeat_us;
        for (number, ChangeTask { change, force, caller }) in
            self.change_requests.take_due(shared.now, term, repeat_us)
        {
            let asked = ChangeMembers { term, incarnation, number, change, force, caller };
            if leader_id == member_id {
                self.on_change_members(shared, member_id, asked);
            } else {
                let message = PeerMessage::ChangeMembers(asked);
                shared.send(leader_id, message);
            }
        }
    }

    pub(super) fn on_members_changed(&mut self, shared: &mut Shared, changed: MembersChanged) {
        let MembersChanged { term, incarnation, number, response } = changed;
        if incarnation != shared.identity.incarnation {
            return;
        }
        if let Some(why) = self.change_requests.on_response(number, term, response) {
            self.end_change(shared, number, Err(ChangeFailure::Refused(why)));
        }
    }

    pub(super) fn respond_to_done_changes(&mut self, shared: &mut Shared, cluster: &ClusterState) {
        let raft_term = shared.node.current_term().0;
        let log = shared.node.log();
        let applied = log.last_applied();
        let own_id = shared.identity.member_id;
        let is_removed = shared.is_removed(cluster);
        let is_own_removal = |change: &MemberChange| match *change {
            MemberChange::Remove { id } => is_removed && id == own_id,
            MemberChange::Promote { id, replaces, .. } => {
                is_removed && replaces == Some(own_id) && log.configuration_at(applied).is_voter(id)
            }
            MemberChange::Add { .. }
            | MemberChange::Update { .. }
            | MemberChange::SetPriority { .. }
            | MemberChange::Publish { .. } => false,
        };
        for request in self.change_requests.take_done(applied, is_own_removal) {
            self.end_change(shared, request, Ok(ChangeApplied { raft_term }));
        }
    }

    /// Fails the changes that have timed out.
    pub(super) fn expire(&mut self, shared: &mut Shared) {
        for (request, failure) in self.change_requests.expire(shared.now) {
            self.end_change(shared, request, Err(failure.into()));
        }
    }

    pub(super) fn next_deadline(&self, node: &Node, options: &Options) -> Time {
        self.change_requests.next_deadline(node.leader_id().is_some(), options.forward_repeat_us)
    }

    /// Completes a membership change, and responds to its client. The change that publishes this
    /// member's own attributes has no client, and gets no response.
    fn end_change(
        &mut self,
        shared: &mut Shared,
        request: RequestId,
        outcome: Result<ChangeApplied, ChangeFailure>,
    ) {
        if self.publication.request == Some(request) {
            self.publication.request = None;
        } else {
            shared.reply(request, Reply::Change(outcome));
        }
    }

    // ---- The leader -----------------------------------------------------------------------------

    /// As the leader, handles a membership change request from a member, which may be this member.
    /// Requests from servers that are not members are ignored.
    pub(super) fn on_change_members(
        &mut self,
        shared: &mut Shared,
        from: NodeId,
        asked: ChangeMembers,
    ) {
        let ChangeMembers { term, incarnation, number, change, force, caller } = asked;
        let leads = shared.node.role() == RoleKind::Leader && shared.node.current_term() == term;
        if !leads || !shared.node.configuration().is_member(from) {
            return;
        }
        let requester = (from, incarnation, number);
        match self.change_requests.previous_response(term, requester) {
            Some(response) => self.respond_to_change(shared, requester, response),
            None if self.change_requests.has_task(term, requester) => {}
            None => {
                self.authorize_after = shared.node.announced_index();
                self.change_requests.add_task(
                    term,
                    requester,
                    ChangeTask { change, force, caller },
                );
            }
        }
    }

    /// Advances every membership change that this member has received as the leader. Returns
    /// whether an entry was appended.
    pub(super) fn run_change_tasks(&mut self, shared: &mut Shared, slot: &Slot) -> bool {
        if shared.node.role() == RoleKind::Leader
            && shared.node.log().last_applied() < self.authorize_after
        {
            return false;
        }
        let last_before = shared.node.log().last_index();
        // Tasks run even after stepping down, so that a leader that has removed itself can still
        // report the success.
        let term = shared.node.current_term();
        for (requester, task) in self.change_requests.take_tasks(term) {
            match advance(shared, slot, &task) {
                Some(response) => {
                    self.change_requests.finish_task(requester, response.clone());
                    self.respond_to_change(shared, requester, response);
                }
                None => self.change_requests.add_task(term, requester, task),
            }
        }
        shared.node.log().last_index() > last_before
    }

    fn respond_to_change(
        &mut self,
        shared: &mut Shared,
        (to, incarnation, number): Requester,
        response: ChangeResponse,
    ) {
        let changed =
            MembersChanged { term: shared.node.current_term(), incarnation, number, response };
        if to == shared.identity.member_id {
            self.on_members_changed(shared, changed);
        } else {
            shared.send(to, PeerMessage::MembersChanged(changed));
        }
    }
}

/// Returns a refusal for a removal or promotion that was already in effect before the request
/// arrived. A success would wrongly imply that this request made the change.
fn is_stale_noop(
    applied: &Configuration,
    cluster: &ClusterState,
    change: &MemberChange,
) -> Option<ChangeRefusal> {
    match *change {
        MemberChange::Remove { id } if !applied.is_member(id) && cluster.is_removed(id) => {
            Some(ChangeRefusal::MemberNotFound)
        }
        MemberChange::Promote { id, .. } if applied.is_voter(id) => {
            Some(ChangeRefusal::NotALearner)
        }
        MemberChange::Add { .. }
        | MemberChange::Remove { .. }
        | MemberChange::Update { .. }
        | MemberChange::Promote { .. }
        | MemberChange::SetPriority { .. }
        | MemberChange::Publish { .. } => None,
    }
}

/// Runs the next step of a membership change. Returns the response once the change is complete or
/// rejected.
fn advance(shared: &mut Shared, slot: &Slot, task: &ChangeTask) -> Option<ChangeResponse> {
    let node = &shared.node;
    let log = shared.node.log();
    // Wait until the configuration is applied: only then is it certain to stay, and the cluster
    // state lists the members that it removed.
    if log.configuration_index() > log.last_applied() || node.configuration().is_joint() {
        return None;
    }
    let view = LeaderView {
        configuration: node.configuration(),
        cluster: slot.cluster(),
        is_caught_up: node.is_caught_up(task.change.id()),
        max_learners: shared.options.max_learners,
        max_read_replicas: shared.options.max_read_replicas,
    };
    let is_permitted = matches!(task.change, MemberChange::Publish { .. })
        || slot.machine()?.may_change_members(task.caller.as_deref());
    let next = match task.change.next_configuration(&view) {
        Ok(Some(_)) if !is_permitted => Err(ChangeRefusal::PermissionDenied),
        next => next,
    };
    match next {
        Ok(None) => Some(ChangeResponse::Done(log.last_applied())),
        Ok(Some(next)) => configure(shared, &next, task.force),
        // A server that has stepped down may have missed later changes, so it must not reject
        // the request. The request is resent to the next leader.
        Err(_) if node.role() != RoleKind::Leader => None,
        // Until an entry of this term is committed, an entry that an earlier leader appended
        // for this request may still be committed.
        Err(_) if log.term_at(log.last_applied()) != Some(node.current_term()) => None,
        Err(why) => Some(ChangeResponse::Refused(why)),
    }
}

fn configure(shared: &mut Shared, next: &Configuration, force: bool) -> Option<ChangeResponse> {
    let refusal = match shared.node.change_membership(shared.now, next, force) {
        // The task continues when the entry is applied, when Raft can accept the change, or at
        // the next leader.
        Ok(_)
        | Err(
            ChangeError::NotLeader { .. }
            | ChangeError::TransferInProgress { .. }
            | ChangeError::TooEarly
            | ChangeError::InProgress,
        ) => return None,
        Err(ChangeError::Unchanged) => {
            return Some(ChangeResponse::Done(shared.node.log().last_applied()));
        }
        Err(ChangeError::Invalid(invalid)) => invalid.into(),
        Err(ChangeError::WouldLoseQuorum { needed, of, reachable }) => {
            ChangeRefusal::WouldLoseQuorum { needed, of, reachable }
        }
    };
    Some(ChangeResponse::Refused(refusal))
}
