//! The table of gRPC methods: their paths, access rules, needs of the cluster, and handlers.
//!
//! Source: the behaviour of etcd 3.7.3.

use tenure_service::activity::Class;

/// The full name of the gRPC service for watches.
pub(crate) const WATCH: &str = "etcdserverpb.Watch";
/// The path of the only method of that service.
pub(crate) const WATCH_STREAM: &str = "/etcdserverpb.Watch/Watch";
/// The path of `LeaseKeepAlive`, which takes a stream of requests.
pub(crate) const KEEP_ALIVE: &str = "/etcdserverpb.Lease/LeaseKeepAlive";

/// Whether `path` names a stream that would stay open and silent without a leader.
pub(crate) fn is_leader_stream(path: &str) -> bool {
    matches!(path, WATCH_STREAM | KEEP_ALIVE | "/v3electionpb.Election/Observe")
}

/// Whether `path` names a method that may write keys.
pub(crate) fn is_key_write(path: &str) -> bool {
    matches!(path.strip_prefix("/etcdserverpb.KV/"), Some("Put" | "DeleteRange" | "Txn"))
}

/// Whether `path` names a method with which an operator compares and saves the members that have
/// survived the loss of the quorum.
pub(crate) fn is_for_recovery(path: &str) -> bool {
    matches!(
        path.strip_prefix("/etcdserverpb."),
        Some(
            "KV/Range"
                | "KV/RangeStream"
                | "Cluster/MemberList"
                | "Maintenance/Status"
                | "Maintenance/Hash"
                | "Maintenance/HashKV"
                | "Maintenance/Snapshot"
        )
    )
}

/// The access rule of a method: the callers that may use it while authentication is enabled.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Rule {
    /// No authentication is required.
    Nobody,
    /// Any authenticated user may call the method.
    AnyUser,
    /// Only users with the role `root` may call the method.
    Root,
    /// Access depends on the request. The handler checks it, or the store when it applies the log
    /// entry (`store/src/tables/access.rs`).
    Request,
}

/// Classifies a gRPC method by whether it needs a quorum. This determines whether a newly started
/// member serves the method before it has caught up, and whether a call may block.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Kind {
    /// The method needs a quorum.
    Quorum,
    /// The method needs a quorum, and waits for other clients to release a lock or a leadership, so
    /// it may take arbitrarily long.
    Waiting,
    /// The method can be served from this member's own state, so an operator may try it without a
    /// quorum.
    Local,
    /// The Status method. It needs no quorum, reveals no keys and returns at once. A member without
    /// a leader therefore authorizes it by the users in its own log, which may be outdated.
    Status,
    /// The `MemberList` method. A member without a leader authorizes it by the users in its own
    /// log, which may be outdated.
    Members,
    /// The Alarm method. Listing alarms works even on a member that cannot catch up with the
    /// cluster because some of its stored values are unreadable.
    Alarms,
}

/// The properties of one gRPC method: a row of the table of methods.
#[derive(Debug)]
pub(crate) struct Method {
    /// The gRPC path, `/SERVICE/METHOD`.
    pub(crate) path: &'static str,
    /// The method's paths in the JSON gateway, without the prefix `/v3/`.
    json: &'static [&'static str],
    pub(crate) rule: Rule,
    pub(crate) kind: Kind,
}

/// Invokes the macro `$consumer` with the table of all gRPC methods.
///
/// A row has the gRPC path, the JSON paths, the [`Rule`] and the [`Kind`]. The shape of the
/// response and the handler follow, unless the method takes a stream of requests, or `tonic_health`
/// serves it.
macro_rules! with_table {
    ($consumer:ident) => {
        $consumer! {
            "/etcdserverpb.KV/Range" ["kv/range"]
                Request Local => unary kv.range;
            "/etcdserverpb.KV/RangeStream" []
                Request Local => stream kv.range_stream;
            "/etcdserverpb.KV/Put" ["kv/put"]
                Request Quorum => unary kv.put;
            "/etcdserverpb.KV/DeleteRange" ["kv/deleterange"]
                Request Quorum => unary kv.delete_range;
            "/etcdserverpb.KV/Txn" ["kv/txn"]
                Request Quorum => unary kv.txn;
            "/etcdserverpb.KV/Compact" ["kv/compaction"]
                Request Quorum => unary kv.compact;
            "/etcdserverpb.Watch/Watch" ["watch"]
                Request Local;
            "/etcdserverpb.Lease/LeaseGrant" ["lease/grant"]
                Request Quorum => unary lease.lease_grant;
            "/etcdserverpb.Lease/LeaseRevoke" ["lease/revoke", "kv/lease/revoke"]
                Request Quorum => unary lease.lease_revoke;
            "/etcdserverpb.Lease/LeaseKeepAlive" ["lease/keepalive"]
                Request Quorum;
            "/etcdserverpb.Lease/LeaseTimeToLive" ["lease/timetolive", "kv/lease/timetolive"]
                Request Quorum => unary lease.lease_time_to_live;
            "/etcdserverpb.Lease/LeaseLeases" ["lease/leases", "kv/lease/leases"]
                AnyUser Quorum => unary lease.lease_leases;
            "/etcdserverpb.Cluster/MemberAdd" ["cluster/member/add"]
                Root Quorum => unary cluster.member_add;
            "/etcdserverpb.Cluster/MemberRemove" ["cluster/member/remove"]
                Root Quorum => unary cluster.member_remove;
            "/etcdserverpb.Cluster/MemberUpdate" ["cluster/member/update"]
                Root Quorum => unary cluster.member_update;
            "/etcdserverpb.Cluster/MemberList" ["cluster/member/list"]
                AnyUser Members => unary cluster.member_list;
            "/etcdserverpb.Cluster/MemberPromote" ["cluster/member/promote"]
                Root Quorum => unary cluster.member_promote;
            "/etcdserverpb.Maintenance/Alarm" ["maintenance/alarm"]
                Request Alarms => unary maintenance.alarm;
            "/etcdserverpb.Maintenance/Status" ["maintenance/status"]
                AnyUser Status => unary maintenance.status;
            "/etcdserverpb.Maintenance/Defragment" ["maintenance/defragment"]
                Root Quorum => unary maintenance.defragment;
            "/etcdserverpb.Maintenance/Hash" ["maintenance/hash"]
                Root Local => unary maintenance.hash;
            "/etcdserverpb.Maintenance/HashKV" ["maintenance/hashkv"]
                Root Local => unary maintenance.hash_kv;
            "/etcdserverpb.Maintenance/Snapshot" ["maintenance/snapshot"]
                Root Local => stream maintenance.snapshot;
            "/etcdserverpb.Maintenance/MoveLeader" ["maintenance/transfer-leadership"]
                Root Quorum => unary maintenance.move_leader;
            "/etcdserverpb.Maintenance/Downgrade" ["maintenance/downgrade"]
                Root Quorum => unary maintenance.downgrade;
            "/etcdserverpb.Auth/AuthEnable" ["auth/enable"]
                Request Quorum => unary auth.auth_enable;
            "/etcdserverpb.Auth/AuthDisable" ["auth/disable"]
                Request Quorum => unary auth.auth_disable;
            "/etcdserverpb.Auth/AuthStatus" ["auth/status"]
                Nobody Quorum => unary auth.auth_status;
            "/etcdserverpb.Auth/Authenticate" ["auth/authenticate"]
                Nobody Quorum => unary auth.authenticate;
            "/etcdserverpb.Auth/UserAdd" ["auth/user/add"]
                Request Quorum => unary auth.user_add;
            "/etcdserverpb.Auth/UserGet" ["auth/user/get"]
                Request Quorum => unary auth.user_get;
            "/etcdserverpb.Auth/UserList" ["auth/user/list"]
                Root Quorum => unary auth.user_list;
            "/etcdserverpb.Auth/UserDelete" ["auth/user/delete"]
                Request Quorum => unary auth.user_delete;
            "/etcdserverpb.Auth/UserChangePassword" ["auth/user/changepw"]
                Request Quorum => unary auth.user_change_password;
            "/etcdserverpb.Auth/UserGrantRole" ["auth/user/grant"]
                Request Quorum => unary auth.user_grant_role;
            "/etcdserverpb.Auth/UserRevokeRole" ["auth/user/revoke"]
                Request Quorum => unary auth.user_revoke_role;
            "/etcdserverpb.Auth/RoleAdd" ["auth/role/add"]
                Request Quorum => unary auth.role_add;
            "/etcdserverpb.Auth/RoleGet" ["auth/role/get"]
                Request Quorum => unary auth.role_get;
            "/etcdserverpb.Auth/RoleList" ["auth/role/list"]
                Root Quorum => unary auth.role_list;
            "/etcdserverpb.Auth/RoleDelete" ["auth/role/delete"]
                Request Quorum => unary auth.role_delete;
            "/etcdserverpb.Auth/RoleGrantPermission" ["auth/role/grant"]
                Request Quorum => unary auth.role_grant_permission;
            "/etcdserverpb.Auth/RoleRevokePermission" ["auth/role/revoke"]
                Request Quorum => unary auth.role_revoke_permission;
            "/v3lockpb.Lock/Lock" ["lock/lock"]
                Request Waiting => unary lock.lock;
            "/v3lockpb.Lock/Unlock" ["lock/unlock"]
                Request Quorum => unary lock.unlock;
            "/v3electionpb.Election/Campaign" ["election/campaign"]
                Request Waiting => unary election.campaign;
            "/v3electionpb.Election/Proclaim" ["election/proclaim"]
                Request Quorum => unary election.proclaim;
            "/v3electionpb.Election/Leader" ["election/leader"]
                Request Quorum => unary election.leader;
            "/v3electionpb.Election/Observe" ["election/observe"]
                Request Quorum => stream election.observe;
            "/v3electionpb.Election/Resign" ["election/resign"]
                Request Quorum => unary election.resign;
            "/tenurepb.Admin/Load" ["tenure/load"]
                Root Local => unary admin.load;
            "/tenurepb.Admin/Usage" ["tenure/usage"]
                Request Local => unary admin.usage;
            "/tenurepb.Admin/Holders" ["tenure/holders"]
                Root Quorum => unary admin.holders;
            "/tenurepb.Admin/Disconnect" ["tenure/disconnect"]
                Root Local => unary admin.disconnect;
            "/tenurepb.Admin/EndSession" ["tenure/session/end"]
                Root Quorum => unary admin.end_session;
            "/tenurepb.Admin/ExportZnodes" ["tenure/znodes/export"]
                Root Quorum => stream admin.export_znodes;
            "/tenurepb.Admin/SetQuota" ["tenure/quota/set"]
                Root Quorum => unary admin.set_quota;
            "/tenurepb.Admin/ListQuotas" ["tenure/quota/list"]
                AnyUser Quorum => unary admin.list_quotas;
            "/grpc.health.v1.Health/Check" []
                Nobody Quorum;
            "/grpc.health.v1.Health/Watch" []
                Nobody Quorum;
        }
    };
}
pub(crate) use with_table;

macro_rules! rows {
    ($(
        $path:literal $json:tt $rule:ident $kind:ident
        $(=> $shape:ident $service:ident.$handler:ident)?;
    )+) => {
        static METHODS: &[Method] = &[
            $(Method { path: $path, json: &$json, rule: Rule::$rule, kind: Kind::$kind }),+
        ];
    };
}
with_table!(rows);

impl Method {
    /// Returns the method at a gRPC path. For any other path, returns a placeholder that requires
    /// the role `root`.
    pub(crate) fn at(path: &str) -> &'static Method {
        const OTHER: Method = Method { path: "", json: &[], rule: Rule::Root, kind: Kind::Quorum };
        METHODS.iter().find(|method| method.path == path).unwrap_or(&OTHER)
    }

    /// The kind of the method's calls in the logs. The handlers of `Txn` and `Alarm` refine it.
    pub(crate) fn class(&self) -> Class {
        Class::Admin(match self.path.rsplit('/').next().unwrap_or_default() {
            "Range" | "RangeStream" | "LeaseTimeToLive" | "LeaseLeases" | "MemberList"
            | "Alarm" | "Status" | "Hash" | "HashKV" | "AuthStatus" | "UserGet" | "UserList"
            | "RoleGet" | "RoleList" | "Leader" | "Observe" | "Load" | "Usage" | "Holders"
            | "ListQuotas" => return Class::Read,
            "Put" | "DeleteRange" | "Txn" | "Compact" | "LeaseGrant" | "LeaseRevoke" | "Lock"
            | "Unlock" | "Campaign" | "Proclaim" | "Resign" => return Class::Write,
            "Watch" | "LeaseKeepAlive" => return Class::Upkeep,
            "Authenticate" => return Class::Login,
            "AuthEnable" => "enabled authentication",
            "AuthDisable" => "disabled authentication",
            "UserAdd" => "added a user",
            "UserDelete" => "deleted a user",
            "UserChangePassword" => "changed the password of a user",
            "UserGrantRole" => "granted a role to a user",
            "UserRevokeRole" => "revoked a role from a user",
            "RoleAdd" => "added a role",
            "RoleDelete" => "deleted a role",
            "RoleGrantPermission" => "granted a permission to a role",
            "RoleRevokePermission" => "revoked a permission from a role",
            "Snapshot" => "sent a snapshot to a client",
            "Disconnect" => "closed the connections of a client",
            "EndSession" => "ended a ZooKeeper session",
            "ExportZnodes" => "sent the znodes to a client",
            "SetQuota" => "changed a quota or a write rate",
            _ => "served an administrative call",
        })
    }

    /// Returns the method at a path of the JSON gateway, given without the prefix `/v3/`.
    pub(crate) fn at_json(path: &str) -> Option<&'static Method> {
        METHODS.iter().find(|method| method.json.contains(&path))
    }
}

/// Returns the path of each gRPC method, with its paths in the JSON gateway.
pub(crate) fn paths() -> impl Iterator<Item = (&'static str, &'static [&'static str])> {
    METHODS.iter().map(|method| (method.path, method.json))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::grpc::compat::DESCRIPTORS;

    #[test]
    fn every_method_of_the_api_has_one_row_and_a_json_path_as_in_etcd() {
        let mut count = 0;
        for service in DESCRIPTORS.services() {
            for method in service.methods() {
                let path = format!("/{}/{}", service.full_name(), method.name());
                assert_eq!(Method::at(&path).path, path);
                assert_eq!(
                    Method::at(&path).json.is_empty(),
                    method.name() == "RangeStream",
                    "{path}"
                );
                count += 1;
            }
        }
        assert_eq!(
            METHODS.iter().filter(|method| !method.path.starts_with("/grpc.health.")).count(),
            count
        );
        assert_eq!(Method::at("/etcdserverpb.KV/New").rule, Rule::Root);
    }
}
