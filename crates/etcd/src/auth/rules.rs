//! What each call needs of its caller while users are enabled: one table for all calls, so that none is forgotten.
//!
//! Source: the behaviour of etcd 3.7.3.

/// What a call needs of its caller.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Rule {
    /// Nothing.
    Nobody,
    /// Any user.
    AnyUser,
    /// A user with the role `root`.
    Root,
    /// That depends on the request: its handler, or the entry that executes it, decides (`store/tables/access.rs`).
    Request,
}

const RULES: [(&str, &str, Rule); 51] = [
    ("etcdserverpb.KV", "Range", Rule::Request),
    ("etcdserverpb.KV", "RangeStream", Rule::Request),
    ("etcdserverpb.KV", "Put", Rule::Request),
    ("etcdserverpb.KV", "DeleteRange", Rule::Request),
    ("etcdserverpb.KV", "Txn", Rule::Request),
    ("etcdserverpb.KV", "Compact", Rule::Request),
    ("etcdserverpb.Watch", "Watch", Rule::Request),
    ("etcdserverpb.Lease", "LeaseGrant", Rule::Request),
    ("etcdserverpb.Lease", "LeaseRevoke", Rule::Request),
    ("etcdserverpb.Lease", "LeaseKeepAlive", Rule::Request),
    ("etcdserverpb.Lease", "LeaseTimeToLive", Rule::Request),
    ("etcdserverpb.Lease", "LeaseLeases", Rule::AnyUser),
    ("etcdserverpb.Cluster", "MemberAdd", Rule::Root),
    ("etcdserverpb.Cluster", "MemberRemove", Rule::Root),
    ("etcdserverpb.Cluster", "MemberUpdate", Rule::Root),
    ("etcdserverpb.Cluster", "MemberList", Rule::AnyUser),
    ("etcdserverpb.Cluster", "MemberPromote", Rule::Root),
    ("etcdserverpb.Maintenance", "Alarm", Rule::Request),
    ("etcdserverpb.Maintenance", "Status", Rule::AnyUser),
    ("etcdserverpb.Maintenance", "Defragment", Rule::Root),
    ("etcdserverpb.Maintenance", "Hash", Rule::Root),
    ("etcdserverpb.Maintenance", "HashKV", Rule::Root),
    ("etcdserverpb.Maintenance", "Snapshot", Rule::Root),
    ("etcdserverpb.Maintenance", "MoveLeader", Rule::Root),
    ("etcdserverpb.Maintenance", "Downgrade", Rule::Root),
    ("etcdserverpb.Auth", "AuthEnable", Rule::Request),
    ("etcdserverpb.Auth", "AuthDisable", Rule::Request),
    ("etcdserverpb.Auth", "AuthStatus", Rule::Nobody),
    ("etcdserverpb.Auth", "Authenticate", Rule::Nobody),
    ("etcdserverpb.Auth", "UserAdd", Rule::Request),
    ("etcdserverpb.Auth", "UserGet", Rule::Request),
    ("etcdserverpb.Auth", "UserList", Rule::Root),
    ("etcdserverpb.Auth", "UserDelete", Rule::Request),
    ("etcdserverpb.Auth", "UserChangePassword", Rule::Request),
    ("etcdserverpb.Auth", "UserGrantRole", Rule::Request),
    ("etcdserverpb.Auth", "UserRevokeRole", Rule::Request),
    ("etcdserverpb.Auth", "RoleAdd", Rule::Request),
    ("etcdserverpb.Auth", "RoleGet", Rule::Request),
    ("etcdserverpb.Auth", "RoleList", Rule::Root),
    ("etcdserverpb.Auth", "RoleDelete", Rule::Request),
    ("etcdserverpb.Auth", "RoleGrantPermission", Rule::Request),
    ("etcdserverpb.Auth", "RoleRevokePermission", Rule::Request),
    ("v3lockpb.Lock", "Lock", Rule::Request),
    ("v3lockpb.Lock", "Unlock", Rule::Request),
    ("v3electionpb.Election", "Campaign", Rule::Request),
    ("v3electionpb.Election", "Proclaim", Rule::Request),
    ("v3electionpb.Election", "Leader", Rule::Request),
    ("v3electionpb.Election", "Observe", Rule::Request),
    ("v3electionpb.Election", "Resign", Rule::Request),
    ("grpc.health.v1.Health", "Check", Rule::Nobody),
    ("grpc.health.v1.Health", "Watch", Rule::Nobody),
];

/// The rule of a method. A method without one needs `root`: it does not exist, or was forgotten here.
pub(super) fn rule(service: &str, method: &str) -> Rule {
    let found = RULES.iter().find(|(of, name, _)| (*of, *name) == (service, method));
    found.map_or(Rule::Root, |(_, _, rule)| *rule)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// The methods of our .proto files, `SERVICE/METHOD`.
    fn declared() -> BTreeSet<String> {
        let files = [
            include_str!("../../../api/proto/rpc.proto"),
            include_str!("../../../api/proto/auth.proto"),
            include_str!("../../../api/proto/lock.proto"),
            include_str!("../../../api/proto/election.proto"),
        ];
        let mut methods = BTreeSet::new();
        for file in files {
            let (mut package, mut service) = ("", "");
            for line in file.lines() {
                let word = |prefix: &str| {
                    let rest = line.trim_start().strip_prefix(prefix)?;
                    Some(
                        rest.split(|end: char| !end.is_alphanumeric()).next().expect("there is a first part"),
                    )
                };
                package = word("package ").unwrap_or(package);
                service = word("service ").unwrap_or(service);
                if let Some(method) = word("rpc ") {
                    methods.insert(format!("{package}.{service}/{method}"));
                }
            }
        }
        methods
    }

    #[test]
    fn every_method_has_a_rule_and_every_rule_a_method() {
        let ruled: BTreeSet<String> =
            RULES.iter().map(|(service, method, _)| format!("{service}/{method}")).collect();
        assert_eq!(ruled.len(), RULES.len(), "each has one");
        let health = ["grpc.health.v1.Health/Check", "grpc.health.v1.Health/Watch"].map(str::to_owned);
        assert_eq!(ruled, declared().into_iter().chain(health).collect());
        assert_eq!(rule("etcdserverpb.KV", "New"), Rule::Root);
    }
}
