//! Commands on the small tables: the cluster's settings, leases, sessions, users and quotas.

use tenure_format_samples::each_variant;
use tenure_store::{
    Alarm, AlarmKind, ApiVersion, Caller, ClusterCommand, Command, LeaseCommand, Permission, Proof,
    QuotaCommand, QuotaLimits, ROOT, SessionCommand, UserCommand,
};

/// The lease of all keys, which is also the session of all exactly-once writes.
pub(super) const LEASE: i64 = 9;

pub(super) fn once(serial: u64, command: Command) -> Command {
    Command::Sessions(SessionCommand {
        session: LEASE,
        serial,
        check: None,
        command: Box::new(command),
    })
}

fn alarms() -> impl Iterator<Item = ClusterCommand> {
    let kinds = each_variant![
        AlarmKind::Diverged => AlarmKind::Diverged,
        AlarmKind::NoSpace => AlarmKind::NoSpace,
        AlarmKind::Corrupt => AlarmKind::Corrupt,
    ];
    kinds.into_iter().map(|kind| ClusterCommand::Raise(Alarm { kind, member: 1 }))
}

pub(super) fn cluster_commands() -> Vec<ClusterCommand> {
    let alarm = Alarm { kind: AlarmKind::Diverged, member: 2 };
    let mut commands = each_variant![
        ClusterCommand::Downgrade(_) => {
            ClusterCommand::Downgrade(Some(ApiVersion { major: 3, minor: 6 }))
        },
        ClusterCommand::SetQuota(_) => ClusterCommand::SetQuota(Some(1 << 30)),
        ClusterCommand::SetMemoryBudget { .. } => {
            ClusterCommand::SetMemoryBudget { member: 1, bytes: 1 << 29 }
        },
        ClusterCommand::Raise(_) => ClusterCommand::Raise(alarm),
        ClusterCommand::Disarm(_) => ClusterCommand::Disarm(alarm),
        ClusterCommand::NoSpace => ClusterCommand::NoSpace,
    ];
    commands.extend([ClusterCommand::Downgrade(None), ClusterCommand::SetQuota(None)]);
    commands.extend(alarms());
    commands
}

pub(super) fn lease_commands() -> Vec<LeaseCommand> {
    each_variant![
        LeaseCommand::Grant { .. } => LeaseCommand::Grant { id: 1, ttl_s: 2 },
        LeaseCommand::Revoke { .. } => LeaseCommand::Revoke { id: 3 },
        LeaseCommand::Renew { .. } => LeaseCommand::Renew { ids: vec![4, 5] },
        LeaseCommand::Expire { .. } => LeaseCommand::Expire { ids: vec![6, 7] },
    ]
}

fn grant(reads: bool, writes: bool) -> UserCommand {
    let permission = Permission { reads, writes, key: "a".into(), range_end: "z".into() };
    UserCommand::GrantPermission { role: "role".into(), permission }
}

pub(super) fn user_commands() -> Vec<UserCommand> {
    let user = || "user".to_owned();
    let role = || "role".to_owned();
    each_variant![
        UserCommand::AddUser { password: None, .. } => {
            UserCommand::AddUser { name: user(), password: None }
        },
        UserCommand::AddUser { password: Some(_), .. } => {
            UserCommand::AddUser { name: user(), password: Some("hash".into()) }
        },
        UserCommand::Enable { .. } => UserCommand::Enable { secret: "secret".into() },
        UserCommand::SetSecret { .. } => UserCommand::SetSecret { secret: "secret".into() },
        UserCommand::Disable => UserCommand::Disable,
        UserCommand::DeleteUser { .. } => UserCommand::DeleteUser { name: user() },
        UserCommand::ChangePassword { .. } => {
            UserCommand::ChangePassword { name: user(), password: "hash".into() }
        },
        UserCommand::GrantRole { .. } => UserCommand::GrantRole { user: user(), role: role() },
        UserCommand::RevokeRole { .. } => UserCommand::RevokeRole { user: user(), role: role() },
        UserCommand::AddRole { .. } => UserCommand::AddRole { name: role() },
        UserCommand::DeleteRole { .. } => UserCommand::DeleteRole { name: role() },
        UserCommand::GrantPermission { .. } => grant(true, false),
        UserCommand::RevokePermission { .. } => {
            UserCommand::RevokePermission { role: role(), key: "a".into(), range_end: "z".into() }
        },
    ]
}

pub(super) fn callers() -> Vec<Caller> {
    let user = |proof| Caller::User { name: "user".into(), proof };
    each_variant![
        Caller::Member => Caller::Member,
        Caller::User { proof: Proof::Credential(_), .. } => user(Proof::Credential(1)),
        Caller::User { proof: Proof::AuthRevision(_), .. } => user(Proof::AuthRevision(2)),
        Caller::User { proof: Proof::Certificate, .. } => user(Proof::Certificate),
        Caller::Etcd { .. } => Caller::Etcd { name: "user".into(), auth_revision: 3 },
    ]
}

pub(super) fn quota_commands() -> Vec<QuotaCommand> {
    each_variant![
        QuotaCommand::SetQuota(..) => {
            QuotaCommand::SetQuota("a".into(), QuotaLimits { count: Some(10), bytes: Some(2000) })
        },
        QuotaCommand::SetRate(..) => {
            QuotaCommand::SetRate("user".into(), QuotaLimits { count: None, bytes: Some(3000) })
        },
    ]
}

/// Returns commands that leave each kind of item in the small tables.
pub(super) fn changes() -> Vec<Command> {
    let users = [
        UserCommand::AddUser { name: ROOT.into(), password: Some("hash".into()) },
        UserCommand::AddUser { name: "user".into(), password: None },
        UserCommand::AddRole { name: "role".into() },
        grant(false, true),
        UserCommand::GrantRole { user: ROOT.into(), role: ROOT.into() },
    ];
    let mut commands = Vec::from(users.map(Command::Users));
    commands.extend(quota_commands().into_iter().map(Command::Quotas));
    commands.extend(cluster_commands().into_iter().take(3).map(Command::Cluster));
    commands.push(Command::Users(UserCommand::Enable { secret: "secret".into() }));
    let as_member = |command| {
        let command = Box::new(Command::Cluster(command));
        Command::AsUser(tenure_store::CallerCommand { caller: Caller::Member, command })
    };
    commands.extend(alarms().map(as_member));
    commands
}
