//! The replica's handling of membership changes: it forwards clients' requests to the leader, and
//! carries out the changes when it is the leader.
//!
//! Both roles keep their requests in
//! [`ChangeRequests`](crate::membership::requests::ChangeRequests). The module
//! [`changes`](crate::membership::changes) computes the next configuration.

use bytes::Bytes;
use tenure_raft::{ChangeError, Configuration, NodeId, RoleKind, Time};

use super::Replica;
use crate::machine::StateMachine;
use crate::membership::changes::{ChangeRefusal, ChangeResponse, LeaderView, MemberChange};
use crate::membership::requests::{ChangeTask, Requester};
use crate::message::{ChangeMembers, MembersChanged, PeerMessage};
use crate::request::{ChangeApplied, ChangeFailure, Failure, Reply, RequestId};
use crate::{Identity, MemberInfo};

/// The attributes that this member publishes about itself, and the progress of publishing them.
#[derive(Clone, Debug, Default)]
pub(super) struct Publication {
    pub(super) info: Option<MemberInfo>,
    /// The pending request that publishes the attributes, if any.
    request: Option<RequestId>,
    /// The time at which the last such request began.
    began_at: Option<Time>,
    /// The membership version at which the configuration was last found to have the current
    /// attributes.
    done_in: Option<u64>,
}

impl<M: StateMachine> Replica<M> {
    /// Publishes this member's name, client URLs and directory id in the configuration, together
    /// with its feature level and schema hash. The replica retries until the configuration has
    /// them.
    pub fn publish(&mut self, info: MemberInfo) {
        let feature_level = Some(self.shared.options.feature_level);
        let schema_hash = self.levels.schema().hash();
        self.publication.info = Some(MemberInfo { feature_level, schema_hash, ..info });
    }

    /// The attributes that this member publishes about itself; `None` until
    /// [`publish`](Self::publish) is called.
    pub fn own_info(&self) -> Option<&MemberInfo> {
        self.publication.info.as_ref()
    }

    /// Requests a membership change. The result always arrives as a [`Job::Reply`] with the
    /// returned id.
    ///
    /// With `force`, the change is made even if the reachable members would not form a quorum
    /// afterwards. The leader passes the credentials `caller` to the state machine's
    /// `may_change_members`.
    pub fn change_members(
        &mut self,
        now: Time,
        change: MemberChange,
        force: bool,
        caller: Option<Bytes>,
    ) -> RequestId {
        self.shared.observe(now);
        let request = self.next_request();
        let deadline = self.shared.now.after(self.shared.options.request_timeout_us);
        if self.reads.len() >= self.shared.options.max_requests
            || !self.change_requests.insert(request, deadline, ChangeTask { change, force, caller })
        {
            self.shared.reply(request, Reply::Change(Err(Failure::TooManyRequests.into())));
        } else {
            // The change begins with a linearizable read. Otherwise the request could reach a
            // deposed leader, which would respond based on a stale configuration.
            self.reads.insert(deadline, request);
        }
        request
    }

    /// The most recently removed members.
    pub fn removed_members(&self) -> &[NodeId] {
        self.slot.cluster().removed()
    }

    /// A counter that increases whenever the configuration or the cluster's metadata may have
    /// changed.
    pub fn membership_version(&self) -> u64 {
        self.membership_version
    }

    // ---- The member that received the request ---------------------------------------------------

    /// Lets a membership change proceed after its linearizable read has finished, so that
    /// everything committed before the request is applied here. Returns false if `request` is an
    /// ordinary read.
    pub(super) fn begin_change(&mut self, request: RequestId) -> bool {
        let Some(change) = self.change_requests.allow(request).cloned() else { return false };
        if let Some(why) = self.is_stale_noop(&change) {
            self.change_requests.remove(request);
            self.end_change(request, Err(ChangeFailure::Refused(why)));
        }
        true
    }

    /// Returns a refusal for a removal or promotion that was already in effect before the request
    /// arrived. A success would wrongly imply that this request made the change.
    fn is_stale_noop(&self, change: &MemberChange) -> Option<ChangeRefusal> {
        match *change {
            MemberChange::Remove { id }
                if !self.shared.applied_configuration().is_member(id)
                    && self.slot.cluster().is_removed(id) =>
            {
                Some(ChangeRefusal::MemberNotFound)
            }
            MemberChange::Promote { id, .. }
                if self.shared.applied_configuration().is_voter(id) =>
            {
                Some(ChangeRefusal::NotALearner)
            }
            MemberChange::Add { .. }
            | MemberChange::Remove { .. }
            | MemberChange::Update { .. }
            | MemberChange::Promote { .. }
            | MemberChange::Publish { .. } => None,
        }
    }

    /// Requests a change that publishes this member's attributes, if the configuration does not
    /// have them yet.
    pub(super) fn publish_if_needed(&mut self) {
        let Some(info) = &self.publication.info else { return };
        let id = self.shared.identity.member_id;
        let configuration = self.shared.node.configuration();
        let Publication { request, began_at, done_in, .. } = self.publication;
        // A request that was refused or lost is repeated later.
        let began_recently = began_at
            .is_some_and(|at| at.after(self.shared.options.forward_repeat_us) > self.shared.now);
        if done_in == Some(self.membership_version)
            || request.is_some()
            || began_recently
            || self.shared.node.leader_id().is_none()
            || !configuration.is_member(id)
        {
            return;
        }
        let mut info = info.clone();
        if self.shared.node.follows_predecessor() {
            // The predecessor's log cannot store these attributes.
            (info.directory_id, info.feature_level, info.schema_hash) = (None, None, None);
        }
        let known = MemberInfo::from_configuration(configuration, id);
        if known.published(&info) == known {
            self.publication.done_in = Some(self.membership_version);
            return;
        }
        let change = MemberChange::Publish { id, info };
        let request = self.next_request();
        let deadline = self.shared.now.after(self.shared.options.request_timeout_us);
        if self.change_requests.insert(
            request,
            deadline,
            ChangeTask { change, force: false, caller: None },
        ) {
            // The linearizable read is skipped: no client waits, so a stale response does no harm.
            self.change_requests.allow(request);
            self.publication.request = Some(request);
            self.publication.began_at = Some(self.shared.now);
        }
    }

    pub(super) fn send_change_requests(&mut self) {
        let Some(leader_id) = self.shared.node.leader_id() else { return };
        let Identity { member_id, boot, .. } = self.shared.identity;
        let term = self.shared.node.current_term();
        let repeat_us = self.shared.options.forward_repeat_us;
        for (number, ChangeTask { change, force, caller }) in
            self.change_requests.take_due(self.shared.now, term, repeat_us)
        {
            let asked = ChangeMembers { term, boot, number, change, force, caller };
            if leader_id == member_id {
                self.on_change_members(member_id, asked);
            } else {
                let message = PeerMessage::ChangeMembers(asked);
                self.shared.send(leader_id, message);
            }
        }
    }

    pub(super) fn on_members_changed(&mut self, changed: MembersChanged) {
        let MembersChanged { term, boot, number, response } = changed;
        if boot != self.shared.identity.boot {
            return;
        }
        if let Some(why) = self.change_requests.on_response(number, term, response) {
            self.end_change(number, Err(ChangeFailure::Refused(why)));
        }
    }

    pub(super) fn respond_to_done_changes(&mut self) {
        let raft_term = self.shared.node.current_term().0;
        let log = self.shared.node.log();
        let applied = log.last_applied();
        let own_id = self.shared.identity.member_id;
        let is_removed = self.is_removed();
        let is_own_removal = |change: &MemberChange| match *change {
            MemberChange::Remove { id } => is_removed && id == own_id,
            MemberChange::Promote { id, replaces, .. } => {
                is_removed && replaces == Some(own_id) && log.configuration_at(applied).is_voter(id)
            }
            MemberChange::Add { .. }
            | MemberChange::Update { .. }
            | MemberChange::Publish { .. } => false,
        };
        for request in self.change_requests.take_done(applied, is_own_removal) {
            self.end_change(request, Ok(ChangeApplied { raft_term }));
        }
    }

    /// Completes a membership change, and responds to its client. This member's own publication has
    /// no client, and gets no response.
    pub(super) fn end_change(
        &mut self,
        request: RequestId,
        outcome: Result<ChangeApplied, ChangeFailure>,
    ) {
        if self.publication.request == Some(request) {
            self.publication.request = None;
        } else {
            self.shared.reply(request, Reply::Change(outcome));
        }
    }

    // ---- The leader -----------------------------------------------------------------------------

    /// As the leader, handles a membership change request from a member, which may be this member.
    /// Requests from servers that are not members are ignored.
    pub(super) fn on_change_members(&mut self, from: NodeId, asked: ChangeMembers) {
        let ChangeMembers { term, boot, number, change, force, caller } = asked;
        let leads =
            self.shared.node.role() == RoleKind::Leader && self.shared.node.current_term() == term;
        if !leads || !self.shared.node.configuration().is_member(from) {
            return;
        }
        let requester = (from, boot, number);
        match self.change_requests.previous_response(term, requester) {
            Some(response) => self.respond_to_change(requester, response),
            None => {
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
    pub(super) fn run_change_tasks(&mut self) -> bool {
        let last_before = self.shared.node.log().last_index();
        // Tasks run even after stepping down, so that a leader that has removed itself can still
        // report the success.
        let term = self.shared.node.current_term();
        for (requester, task) in self.change_requests.take_tasks(term) {
            match self.advance(&task) {
                Some(response) => {
                    self.change_requests.finish_task(requester, response.clone());
                    self.respond_to_change(requester, response);
                }
                None => self.change_requests.add_task(term, requester, task),
            }
        }
        self.shared.node.log().last_index() > last_before
    }

    /// Runs the next step of a membership change. Returns the response once the change is complete
    /// or rejected.
    fn advance(&mut self, task: &ChangeTask) -> Option<ChangeResponse> {
        let node = &self.shared.node;
        let log = self.shared.node.log();
        // Wait until the configuration is applied: only then is it certain to stay, and the cluster
        // state lists the members that it removed.
        if log.configuration_index() > log.last_applied() || node.configuration().is_joint() {
            return None;
        }
        let view = LeaderView {
            configuration: node.configuration(),
            cluster: self.slot.cluster(),
            is_caught_up: node.is_caught_up(task.change.id()),
            max_learners: self.shared.options.max_learners,
        };
        let is_permitted = matches!(task.change, MemberChange::Publish { .. })
            || (M::CAPABILITIES.may_change_members)(self.slot.machine()?, task.caller.as_deref());
        let next = match task.change.next_configuration(&view) {
            Ok(Some(_)) if !is_permitted => Err(ChangeRefusal::PermissionDenied),
            next => next,
        };
        match next {
            Ok(None) => Some(ChangeResponse::Done(log.last_applied())),
            Ok(Some(next)) => self.configure(&next, task.force),
            // A server that has stepped down may have missed later changes, so it must not reject
            // the request. The request is resent to the next leader.
            Err(_) if node.role() != RoleKind::Leader => None,
            // Until an entry of this term is committed, an entry that an earlier leader appended
            // for this request may still be committed.
            Err(_) if log.term_at(log.last_applied()) != Some(node.current_term()) => None,
            Err(why) => Some(ChangeResponse::Refused(why)),
        }
    }

    fn configure(&mut self, next: &Configuration, force: bool) -> Option<ChangeResponse> {
        let refusal = match self.shared.node.change_membership(self.shared.now, next, force) {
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
                return Some(ChangeResponse::Done(self.shared.node.log().last_applied()));
            }
            Err(ChangeError::Invalid(invalid)) => invalid.into(),
            Err(ChangeError::WouldLoseQuorum { needed, of, reachable }) => {
                ChangeRefusal::WouldLoseQuorum { needed, of, reachable }
            }
        };
        Some(ChangeResponse::Refused(refusal))
    }

    fn respond_to_change(&mut self, (to, boot, number): Requester, response: ChangeResponse) {
        let changed =
            MembersChanged { term: self.shared.node.current_term(), boot, number, response };
        if to == self.shared.identity.member_id {
            self.on_members_changed(changed);
        } else {
            self.shared.send(to, PeerMessage::MembersChanged(changed));
        }
    }
}
