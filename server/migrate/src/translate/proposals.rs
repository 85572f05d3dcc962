//! Encodes Tenure's proposals as requests for etcd's log. A request takes effect only when it comes
//! back from etcd's leader as an entry.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use prost::Message;
use tenure_api::pb::authpb::UserAddOptions;
use tenure_api::pb::etcdserverpb as pb;
use tenure_api::pb::etcdserverpb::alarm_request::AlarmAction;
use tenure_api::pb::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use tenure_api::pb::etcdserverpb::range_request;
use tenure_api::pb::etcdserverpb::request_op::Request as Operation;
use tenure_etcd::permission_message;
use tenure_raft::NodeId;
use tenure_replica::{MemberInfo, ProposalId};
use tenure_store::{
    Alarm, AlarmKind, Caller, CallerCommand, ClusterCommand, Command, Compare, DeleteRangeRequest,
    KeyCommand, LeaseCommand, Operand, Proof, PutRequest, RangeRequest, Relation, RequestOp,
    SortOrder, SortTarget, TxnRequest, UserCommand, Users,
};

use super::txn::is_undecidable;
use crate::format::request::{
    Attributes, Authenticate, Header, MemberAttributesSet, Proposal, Request,
};

/// Returns a header for a request that this member proposes to etcd. As in etcd, the request id
/// begins with the low 16 bits of the proposer's member id, so that no etcd member mistakes the
/// request for one of its own.
fn header(member: NodeId) -> Header {
    Header { id: member.as_u64() << 48 | 1, ..Header::default() }
}

/// Encodes a command as a request for etcd's log. `users` are this member's users and roles.
///
/// Returns `None` if etcd has no such request, if only etcd could determine its result, or if the
/// caller lacks a permission that etcd would not check when it applies the request.
pub fn proposal(id: ProposalId, command: Command, users: &Users) -> Option<Bytes> {
    if is_undecidable(&command, users) {
        return None;
    }
    let (caller, mut command) = match command {
        Command::AsUser(CallerCommand { caller, command }) => (Some(caller), *command),
        command => (None, command),
    };
    // A name makes transactions more expensive (see `authorize_reads`), so omit it if possible.
    let caller = caller.filter(|_| users.is_enabled());
    if matches!(command, Command::Keys(KeyCommand::Compact { .. }) | Command::Cluster(_)) {
        users.permit(caller.as_ref(), true).ok()?;
    }
    let (username, auth_revision) = match caller {
        Some(Caller::User { name, proof: Proof::AuthRevision(revision) }) => (name, revision),
        Some(Caller::User { name, .. }) => (name, users.revision()),
        _ => (String::new(), 0),
    };
    if let Command::Keys(KeyCommand::Txn(request)) = &mut command
        && !["", "root"].contains(&username.as_str())
    {
        authorize_reads(request);
    }
    let request = Request {
        header: Some(Header { username, auth_revision, ..header(id.member) }),
        proposal: Some(Proposal {
            member: id.member.as_u64(),
            incarnation: id.incarnation,
            attempt: id.attempt,
        }),
        ..request(command)?
    };
    Some(request.encode_to_vec().into())
}

/// Adds, for each read in a transaction, a comparison that needs the same permission and is always
/// true.
///
/// Before 3.7, an etcd member skips a transaction's reads, and so their permission checks, unless
/// it has to send the response. Tenure never skips them. The comparisons make all members reach the
/// same authorization decision.
fn authorize_reads(TxnRequest { compare, success, failure }: &mut TxnRequest) {
    for operation in success.iter().chain(&*failure) {
        if let RequestOp::Range(RangeRequest { key, range_end, .. }) = operation {
            let key = key.clone();
            let range_end = range_end.clone();
            compare.push(Compare {
                key,
                range_end,
                relation: Relation::Greater,
                operand: Operand::Version(-1),
            });
        }
    }
}

/// Encodes the request that publishes a member's name and client URLs.
pub fn publication(id: NodeId, info: MemberInfo) -> Bytes {
    let attributes = Some(Attributes { name: info.name, client_urls: info.client_urls });
    let member_attributes_set = Some(MemberAttributesSet { member_id: id.as_u64(), attributes });
    Request { header: Some(header(id)), member_attributes_set, ..Request::default() }
        .encode_to_vec()
        .into()
}

/// Encodes the request that creates a simple auth token for the user `name`.
pub fn login(member: NodeId, name: String, simple_token: String) -> Bytes {
    let authenticate = Some(Authenticate { name, simple_token });
    Request { header: Some(header(member)), authenticate, ..Request::default() }
        .encode_to_vec()
        .into()
}

/// Encodes a request that has no effect.
pub(crate) fn no_op(member: NodeId) -> Bytes {
    Request { header: Some(header(member)), auth_status: Some(Bytes::new()), ..Request::default() }
        .encode_to_vec()
        .into()
}

fn request(command: Command) -> Option<Request> {
    let mut out = Request::default();
    match command {
        Command::Keys(KeyCommand::Put(request)) => out.put = Some(put(request)),
        Command::Keys(KeyCommand::DeleteRange(request)) => {
            out.delete_range = Some(delete_range(request));
        }
        Command::Keys(KeyCommand::Txn(request)) => {
            out.txn = Some(txn(request)?.encode_to_vec().into());
        }
        Command::Keys(KeyCommand::Compact { revision, physical }) => {
            out.compaction = Some(pb::CompactionRequest { revision, physical });
        }
        Command::Leases(LeaseCommand::Grant { id, ttl_s }) => {
            out.lease_grant = Some(pb::LeaseGrantRequest { id, ttl: ttl_s });
        }
        Command::Leases(LeaseCommand::Revoke { id }) => {
            out.lease_revoke = Some(pb::LeaseRevokeRequest { id });
        }
        Command::Cluster(ClusterCommand::Raise(it)) => {
            out.alarm = Some(alarm(AlarmAction::Activate, it)?);
        }
        Command::Cluster(ClusterCommand::Disarm(it)) => {
            out.alarm = Some(alarm(AlarmAction::Deactivate, it)?);
        }
        Command::Users(command) => return user_request(command),
        Command::Leases(_)
        | Command::Cluster(_)
        | Command::Sessions(_)
        | Command::Keyed(_)
        | Command::AsUser(_)
        | Command::Quotas(_)
        | Command::Znodes(_) => return None,
    }
    Some(out)
}

fn user_request(command: UserCommand) -> Option<Request> {
    let mut out = Request::default();
    match command {
        UserCommand::Enable { .. } => out.auth_enable = Some(Bytes::new()),
        UserCommand::Disable => out.auth_disable = Some(Bytes::new()),
        UserCommand::SetSecret { .. } => return None,
        UserCommand::AddUser { name, password } => {
            let options = Some(UserAddOptions { no_password: password.is_none() });
            let hashed_password = STANDARD.encode(password.unwrap_or_default());
            out.user_add = Some(pb::AuthUserAddRequest {
                name,
                password: String::new(),
                options,
                hashed_password,
            });
        }
        UserCommand::ChangePassword { name, password } => {
            let hashed_password = STANDARD.encode(password);
            out.user_change_password = Some(pb::AuthUserChangePasswordRequest {
                name,
                password: String::new(),
                hashed_password,
            });
        }
        UserCommand::DeleteUser { name } => {
            out.user_delete = Some(pb::AuthUserDeleteRequest { name });
        }
        UserCommand::GrantRole { user, role } => {
            out.user_grant_role = Some(pb::AuthUserGrantRoleRequest { user, role });
        }
        UserCommand::RevokeRole { user, role } => {
            out.user_revoke_role = Some(pb::AuthUserRevokeRoleRequest { name: user, role });
        }
        UserCommand::AddRole { name } => out.role_add = Some(pb::AuthRoleAddRequest { name }),
        UserCommand::DeleteRole { name } => {
            out.role_delete = Some(pb::AuthRoleDeleteRequest { role: name });
        }
        UserCommand::GrantPermission { role, permission } => {
            let perm = Some(permission_message(&permission));
            out.role_grant_permission =
                Some(pb::AuthRoleGrantPermissionRequest { name: role, perm });
        }
        UserCommand::RevokePermission { role, key, range_end } => {
            out.role_revoke_permission =
                Some(pb::AuthRoleRevokePermissionRequest { role, key, range_end });
        }
    }
    Some(out)
}

/// Converts an alarm to etcd's message. Returns `None` if etcd has no such kind of alarm.
pub(crate) fn alarm_member(Alarm { kind, member }: Alarm) -> Option<pb::AlarmMember> {
    let alarm = match kind {
        AlarmKind::NoSpace => pb::AlarmType::Nospace,
        AlarmKind::Corrupt => pb::AlarmType::Corrupt,
        AlarmKind::Diverged => return None,
    };
    Some(pb::AlarmMember { member_id: member, alarm: alarm.into() })
}

fn alarm(action: AlarmAction, alarm: Alarm) -> Option<pb::AlarmRequest> {
    let pb::AlarmMember { member_id, alarm } = alarm_member(alarm)?;
    Some(pb::AlarmRequest { action: action.into(), member_id, alarm })
}

fn put(
    PutRequest { key, value, lease, prev_kv, ignore_value, ignore_lease }: PutRequest,
) -> pb::PutRequest {
    pb::PutRequest { key, value, lease, prev_kv, ignore_value, ignore_lease }
}

fn delete_range(
    DeleteRangeRequest { key, range_end, prev_kv }: DeleteRangeRequest,
) -> pb::DeleteRangeRequest {
    pb::DeleteRangeRequest { key, range_end, prev_kv }
}

/// Converts a read in a transaction to etcd's message.
///
/// Returns `None` for an unknown sort option, and for a read at an explicit revision: etcd versions
/// disagree on the effect of the transaction if such a read fails.
fn range(request: RangeRequest) -> Option<pb::RangeRequest> {
    let sort_order = match request.sort_order {
        SortOrder::None => range_request::SortOrder::None,
        SortOrder::Ascend => range_request::SortOrder::Ascend,
        SortOrder::Descend => range_request::SortOrder::Descend,
        SortOrder::Unknown => return None,
    };
    let sort_target = match request.sort_target {
        SortTarget::Key => range_request::SortTarget::Key,
        SortTarget::Version => range_request::SortTarget::Version,
        SortTarget::Create => range_request::SortTarget::Create,
        SortTarget::Mod => range_request::SortTarget::Mod,
        SortTarget::Value => range_request::SortTarget::Value,
        SortTarget::Unknown => return None,
    };
    (request.revision <= 0).then(|| pb::RangeRequest {
        sort_order: sort_order.into(),
        sort_target: sort_target.into(),
        key: request.key,
        range_end: request.range_end,
        limit: request.limit,
        revision: request.revision,
        serializable: request.serializable,
        keys_only: request.keys_only,
        count_only: request.count_only,
        min_mod_revision: request.min_mod_revision,
        max_mod_revision: request.max_mod_revision,
        min_create_revision: request.min_create_revision,
        max_create_revision: request.max_create_revision,
    })
}

fn compare(Compare { key, range_end, relation, operand }: Compare) -> Option<pb::Compare> {
    let result = match relation {
        Relation::Equal => CompareResult::Equal,
        Relation::Greater => CompareResult::Greater,
        Relation::Less => CompareResult::Less,
        Relation::NotEqual => CompareResult::NotEqual,
        Relation::Unknown => return None,
    };
    let (target, union) = match operand {
        Operand::Version(version) => (CompareTarget::Version, TargetUnion::Version(version)),
        Operand::CreateRevision(revision) => {
            (CompareTarget::Create, TargetUnion::CreateRevision(revision))
        }
        Operand::ModRevision(revision) => (CompareTarget::Mod, TargetUnion::ModRevision(revision)),
        Operand::Value(value) => (CompareTarget::Value, TargetUnion::Value(value)),
        Operand::Lease(lease) => (CompareTarget::Lease, TargetUnion::Lease(lease)),
        Operand::Unknown => return None,
    };
    Some(pb::Compare {
        result: result.into(),
        target: target.into(),
        key,
        range_end,
        target_union: Some(union),
    })
}

fn txn(request: TxnRequest) -> Option<pb::TxnRequest> {
    let operation = |operation| {
        let request = match operation {
            RequestOp::Range(request) => Operation::RequestRange(range(request)?),
            RequestOp::Put(request) => Operation::RequestPut(put(request)),
            RequestOp::DeleteRange(request) => Operation::RequestDeleteRange(delete_range(request)),
            RequestOp::Txn(request) => Operation::RequestTxn(txn(request)?),
            RequestOp::Unset => return None,
        };
        Some(pb::RequestOp { request: Some(request) })
    };
    Some(pb::TxnRequest {
        compare: request.compare.into_iter().map(compare).collect::<Option<_>>()?,
        success: request.success.into_iter().map(operation).collect::<Option<_>>()?,
        failure: request.failure.into_iter().map(operation).collect::<Option<_>>()?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_names_no_user_while_authentication_is_disabled() {
        let id = ProposalId { member: NodeId::new(1).unwrap(), incarnation: 1, attempt: 1 };
        let encode = |command| proposal(id, command, &Users::default()).unwrap();
        let command = Command::Leases(LeaseCommand::Revoke { id: 1 });
        let caller = Caller::User { name: "apiserver".to_owned(), proof: Proof::Certificate };
        let named = Command::AsUser(CallerCommand { caller, command: Box::new(command.clone()) });
        assert_eq!(encode(named), encode(command));
    }
}
