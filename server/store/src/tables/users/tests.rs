//! Tests of authorization and of the management of users and roles.

use super::*;
use crate::{
    Access, CallerCommand, Command, Compare, DeleteRangeRequest, KeyCommand, LeaseCommand, Operand,
    PutRequest, RangeRequest, Rejection, Relation, RequestOp, Response, SessionCommand, Store,
    TxnRequest,
};

const ALLOWED: Result<(), UserRejection> = Ok(());
const DENIED: Result<(), UserRejection> = Err(UserRejection::PermissionDenied);

/// A test fixture: a store, with helpers that apply commands as different callers.
struct Cluster {
    store: Store,
}

impl Cluster {
    fn new() -> Cluster {
        Cluster { store: Store::new() }
    }

    /// Creates a store with authentication enabled, the user `root`, and the user `ann`, whose role
    /// `some` has these permissions.
    fn with_ann(permissions: &[(&'static str, &'static str, &'static str)]) -> Cluster {
        let mut cluster = Cluster::new();
        for (user, role) in [("root", "root"), ("ann", "some")] {
            cluster.change(UserCommand::AddUser { name: user.into(), password: None }).unwrap();
            cluster.change(UserCommand::AddRole { name: role.into() }).unwrap();
            cluster
                .change(UserCommand::GrantRole { user: user.into(), role: role.into() })
                .unwrap();
        }
        for (kind, key, range_end) in permissions {
            cluster.change(grant(kind, key, range_end)).unwrap();
        }
        cluster.change(UserCommand::Enable { secret: "secret".into() }).unwrap();
        cluster
    }

    fn apply(&mut self, command: &Command) -> Result<Response, Rejection> {
        let result = self.store.apply(self.store.applied_index() + 1, command).result;
        self.store.check_invariants();
        result
    }

    /// Applies a user command in the name of the member itself.
    fn change(&mut self, command: UserCommand) -> Result<(), UserRejection> {
        self.run(Caller::Member, Command::Users(command))
    }

    fn run(&mut self, caller: Caller, command: Command) -> Result<(), UserRejection> {
        match self.apply(&Command::AsUser(CallerCommand { caller, command: Box::new(command) })) {
            Err(Rejection::User(why)) => Err(why),
            Ok(_) | Err(_) => Ok(()),
        }
    }

    fn ann(&self) -> Caller {
        let credential =
            self.store.snapshot().users().user("ann").expect("she is there").credential;
        Caller::User { name: "ann".into(), proof: Proof::Credential(credential) }
    }

    fn as_ann(&mut self, command: Command) -> Result<(), UserRejection> {
        let ann = self.ann();
        self.run(ann, command)
    }

    fn may_read(&self, key: &str, range_end: &str) -> Result<(), UserRejection> {
        let access = Access::Range { key: key.as_bytes(), range_end: range_end.as_bytes() };
        match self.store.snapshot().permit(Some(&self.ann()), access) {
            Err(Rejection::User(why)) => Err(why),
            other => other.map_err(|other| panic!("{other}")),
        }
    }
}

fn grant(kind: &str, key: &'static str, range_end: &'static str) -> UserCommand {
    let reads = kind.contains('r');
    let writes = kind.contains('w');
    let permission = Permission { reads, writes, key: key.into(), range_end: range_end.into() };
    UserCommand::GrantPermission { role: "some".into(), permission }
}

fn put(key: &'static str) -> PutRequest {
    PutRequest { key: key.into(), ..PutRequest::default() }
}

fn delete(key: &'static str, range_end: &'static str) -> DeleteRangeRequest {
    DeleteRangeRequest { key: key.into(), range_end: range_end.into(), prev_kv: false }
}

fn txn(operation: RequestOp) -> TxnRequest {
    TxnRequest { failure: vec![operation], ..TxnRequest::default() }
}

/// Checks the auth revisions against those observed in etcd 3.7.3.
#[test]
fn auth_revision_increases_with_each_change_except_auth_enable() {
    let mut cluster = Cluster::new();
    let root = || "root".to_owned();
    let steps = [
        (UserCommand::Enable { secret: Bytes::new() }, Err(UserRejection::NoRootUser), 1),
        (UserCommand::AddUser { name: root(), password: None }, Ok(()), 2),
        (UserCommand::AddUser { name: root(), password: None }, Err(UserRejection::UserExists), 2),
        (UserCommand::Enable { secret: Bytes::new() }, Err(UserRejection::NoRootRole), 2),
        (UserCommand::GrantRole { user: root(), role: root() }, Ok(()), 3),
        (UserCommand::GrantRole { user: root(), role: root() }, Ok(()), 3),
        (
            UserCommand::GrantRole { user: root(), role: "x".into() },
            Err(UserRejection::RoleNotFound),
            3,
        ),
        (UserCommand::AddRole { name: "some".into() }, Ok(()), 4),
        (grant("r", "a", ""), Ok(()), 5),
        (grant("r", "a", ""), Ok(()), 6),
        (grant("w", "a", ""), Ok(()), 7),
        (grant("w", "", "\0"), Err(UserRejection::InvalidManagement), 7),
        (grant("w", "b", "a"), Err(UserRejection::InvalidManagement), 7),
        (grant("w", "\0", "\0"), Ok(()), 8),
        (UserCommand::Enable { secret: Bytes::new() }, Ok(()), 8),
        (UserCommand::Enable { secret: Bytes::new() }, Ok(()), 8),
        (UserCommand::DeleteUser { name: root() }, Err(UserRejection::InvalidManagement), 8),
        (UserCommand::DeleteRole { name: root() }, Err(UserRejection::InvalidManagement), 8),
        (
            UserCommand::RevokeRole { user: root(), role: root() },
            Err(UserRejection::InvalidManagement),
            8,
        ),
        (UserCommand::Disable, Ok(()), 9),
        (UserCommand::Disable, Ok(()), 9),
        (UserCommand::DeleteUser { name: root() }, Ok(()), 10),
    ];
    for (command, expected, revision) in steps {
        assert_eq!(cluster.change(command.clone()), expected, "{command:?}");
        assert_eq!(cluster.store.snapshot().users().revision(), revision, "after {command:?}");
    }
}

#[test]
fn a_late_secret_neither_replaces_one_nor_enables_auth() {
    let mut cluster = Cluster::with_ann(&[]);
    let late = || UserCommand::SetSecret { secret: "late".into() };
    cluster.change(late()).unwrap();
    assert_eq!(&cluster.store.snapshot().users().secret()[..], b"secret");
    cluster.change(UserCommand::Disable).unwrap();
    cluster.change(late()).unwrap();
    assert!(!cluster.store.snapshot().users().is_enabled());
}

#[test]
fn requests_without_a_user_are_rejected_while_auth_is_enabled() {
    let mut cluster = Cluster::with_ann(&[]);
    let refused = Err(Rejection::User(UserRejection::NoUser));
    assert_eq!(cluster.apply(&Command::put(put("a"))), refused);
    assert_eq!(cluster.apply(&Command::compact(1)), refused);
    assert_eq!(cluster.apply(&Command::Users(UserCommand::Disable)), refused);
    assert_eq!(cluster.store.snapshot().permit(None, Access::AnyUser), refused.map(|_| ()));
    // The members' own commands, such as batched renewals, need no user.
    assert!(cluster.apply(&Command::Leases(LeaseCommand::Renew { ids: vec![1] })).is_ok());
}

/// Checks that a user with write permission but no read permission can learn nothing about a key.
#[test]
fn write_permission_reveals_no_values() {
    let mut cluster = Cluster::with_ann(&[("w", "a", "")]);
    assert_eq!(cluster.as_ann(Command::put(put("a"))), ALLOWED);
    assert_eq!(cluster.as_ann(Command::delete_range(delete("a", ""))), ALLOWED);
    assert_eq!(cluster.as_ann(Command::txn(txn(RequestOp::Put(put("a"))))), ALLOWED);
    assert_eq!(cluster.as_ann(Command::put(PutRequest { prev_kv: true, ..put("a") })), DENIED);
    let with_previous = DeleteRangeRequest { prev_kv: true, ..delete("a", "") };
    assert_eq!(cluster.as_ann(Command::delete_range(with_previous)), DENIED);
    assert_eq!(cluster.may_read("a", ""), DENIED);
    let compare = Compare {
        key: "a".into(),
        range_end: Bytes::new(),
        relation: Relation::Equal,
        operand: Operand::Version(1),
    };
    let compares = TxnRequest { compare: vec![compare], ..TxnRequest::default() };
    assert_eq!(cluster.as_ann(Command::txn(compares.clone())), DENIED);
    // Comparisons are checked at any depth (GHSA-rfx7-8w68-q57q).
    let nested = txn(RequestOp::Txn(txn(RequestOp::Txn(compares))));
    assert_eq!(cluster.as_ann(Command::txn(nested)), DENIED);
    let read = RequestOp::Range(RangeRequest { key: "a".into(), ..RangeRequest::default() });
    assert_eq!(cluster.as_ann(Command::txn(txn(RequestOp::Txn(txn(read))))), DENIED);
}

#[test]
fn a_range_is_read_or_deleted_only_if_all_of_it_is_granted() {
    let mut cluster = Cluster::with_ann(&[("rw", "b", "d"), ("r", "d", "f")]);
    assert_eq!(cluster.may_read("b", "f"), ALLOWED);
    assert_eq!(cluster.may_read("b", "g"), DENIED);
    assert_eq!(cluster.may_read("b", "\0"), DENIED);
    assert_eq!(cluster.as_ann(Command::delete_range(delete("b", "d"))), ALLOWED);
    assert_eq!(cluster.as_ann(Command::delete_range(delete("b", "e"))), DENIED);
    assert_eq!(cluster.as_ann(Command::delete_range(delete("b", "\0"))), DENIED);
}

/// Checks that a user who lacks permission on one of a lease's keys cannot revoke or renew the
/// lease, list its keys, or attach a key to it.
#[test]
fn revoking_or_renewing_a_lease_requires_write_permission_on_its_keys() {
    let mut cluster = Cluster::with_ann(&[("rw", "b", "d")]);
    for id in 1..=2 {
        assert_eq!(cluster.as_ann(Command::Leases(LeaseCommand::Grant { id, ttl_s: 9 })), ALLOWED);
        assert_eq!(cluster.as_ann(Command::put(PutRequest { lease: id, ..put("b") })), ALLOWED);
        assert_eq!(cluster.as_ann(Command::put(PutRequest { lease: id, ..put("c") })), ALLOWED);
    }
    let foreign = Command::put(PutRequest { lease: 1, ..put("x") });
    assert_eq!(cluster.run(Caller::Member, foreign), ALLOWED);
    let permit = |cluster: &Cluster, access| {
        cluster.store.snapshot().permit(Some(&cluster.ann()), access).map_err(|why| why.to_string())
    };
    for (id, expected) in [(1, DENIED), (2, ALLOWED)] {
        let text = expected.map_err(|why| why.to_string());
        assert_eq!(permit(&cluster, Access::KeysOfLease(id)), text);
        assert_eq!(permit(&cluster, Access::Renewal(id)), text);
        assert_eq!(cluster.as_ann(Command::put(PutRequest { lease: id, ..put("b") })), expected);
        assert_eq!(cluster.as_ann(Command::Leases(LeaseCommand::Revoke { id })), expected);
    }
}

#[test]
fn only_root_compacts_and_changes_users() {
    let mut cluster = Cluster::with_ann(&[("rw", "\0", "\0")]);
    let compact = Command::Keys(KeyCommand::Compact { revision: 1, physical: false });
    assert_eq!(cluster.as_ann(compact.clone()), DENIED);
    assert_eq!(cluster.as_ann(Command::Users(UserCommand::Disable)), DENIED);
    let change = UserCommand::GrantRole { user: "ann".into(), role: ROOT.into() };
    assert_eq!(cluster.as_ann(Command::Users(change.clone())), DENIED);
    assert_eq!(cluster.change(change), ALLOWED);
    assert_eq!(cluster.as_ann(compact), ALLOWED);
    assert_eq!(cluster.as_ann(Command::Users(UserCommand::Disable)), ALLOWED);
    assert!(cluster.apply(&Command::put(put("a"))).is_ok(), "now nobody is asked for a user");
}

/// Checks that a caller's token and permissions count as of when the entry is applied, not when it
/// was proposed.
#[test]
fn tokens_and_permissions_are_checked_at_apply_time() {
    let mut cluster = Cluster::with_ann(&[("rw", "a", "")]);
    let token = cluster.ann();
    let write = Command::put(put("a"));
    let claim =
        |revision| Caller::User { name: "ann".into(), proof: Proof::AuthRevision(revision) };
    let signed = claim(cluster.store.snapshot().users().revision());
    assert_eq!(cluster.run(token.clone(), write.clone()), ALLOWED);
    assert_eq!(cluster.run(signed.clone(), write.clone()), ALLOWED);
    assert_eq!(
        cluster.run(claim(1_000), write.clone()),
        Err(UserRejection::OldRevision),
        "from before a restore"
    );

    let user = "ann".to_owned();
    let role = "some".to_owned();
    cluster.change(UserCommand::RevokeRole { user: user.clone(), role: role.clone() }).unwrap();
    assert_eq!(cluster.run(token.clone(), write.clone()), DENIED);
    assert_eq!(cluster.run(signed.clone(), write.clone()), Err(UserRejection::OldRevision));
    let grant_lease = Command::Leases(LeaseCommand::Grant { id: 1, ttl_s: 9 });
    assert_eq!(
        cluster.run(signed.clone(), grant_lease),
        ALLOWED,
        "etcd looks at the revision for keys alone"
    );
    let once =
        SessionCommand { session: 1, serial: 1, check: None, command: Box::new(write.clone()) };
    assert_eq!(cluster.run(signed, Command::Sessions(once)), Err(UserRejection::OldRevision));
    cluster.change(UserCommand::GrantRole { user: user.clone(), role }).unwrap();
    assert_eq!(cluster.run(token.clone(), write.clone()), ALLOWED);

    cluster
        .change(UserCommand::ChangePassword { name: user.clone(), password: "hash".into() })
        .unwrap();
    assert_eq!(cluster.run(token.clone(), write.clone()), Err(UserRejection::InvalidToken));
    let token = cluster.ann();
    cluster.change(UserCommand::DeleteUser { name: user.clone() }).unwrap();
    cluster.change(UserCommand::AddUser { name: user, password: None }).unwrap();
    assert_eq!(
        cluster.run(token, write),
        Err(UserRejection::InvalidToken),
        "another user of that name"
    );
}

#[test]
fn user_commands_round_trip() {
    let permission =
        Permission { reads: true, writes: false, key: "k".into(), range_end: "l".into() };
    let user = "ann".to_owned();
    let role = "some".to_owned();
    let commands = [
        UserCommand::Enable { secret: "secret".into() },
        UserCommand::SetSecret { secret: "secret".into() },
        UserCommand::Disable,
        UserCommand::AddUser { name: user.clone(), password: Some("hash".into()) },
        UserCommand::AddUser { name: user.clone(), password: None },
        UserCommand::DeleteUser { name: user.clone() },
        UserCommand::ChangePassword { name: user.clone(), password: "hash".into() },
        UserCommand::GrantRole { user: user.clone(), role: role.clone() },
        UserCommand::RevokeRole { user: user.clone(), role: role.clone() },
        UserCommand::AddRole { name: role.clone() },
        UserCommand::DeleteRole { name: role.clone() },
        UserCommand::GrantPermission { role: role.clone(), permission },
        UserCommand::RevokePermission { role, key: "k".into(), range_end: Bytes::new() },
    ];
    let user = |proof| Caller::User { name: user.clone(), proof };
    let callers = [
        Caller::Member,
        user(Proof::Credential(300)),
        user(Proof::AuthRevision(1)),
        user(Proof::Certificate),
    ];
    for (command, caller) in commands.iter().zip(callers.iter().cycle()) {
        for command in [
            Command::Users(command.clone()),
            Command::AsUser(CallerCommand {
                caller: caller.clone(),
                command: Box::new(Command::Users(command.clone())),
            }),
        ] {
            let mut bytes = Vec::new();
            command.encode(&mut bytes);
            assert_eq!(Command::decode(&bytes.clone().into()), Ok(command));
            for length in 0..bytes.len() {
                assert!(Command::decode(&Bytes::copy_from_slice(&bytes[..length])).is_err());
            }
        }
    }
}

#[test]
fn a_checkpoint_has_the_users_and_roles() {
    let mut cluster = Cluster::with_ann(&[("rw", "b", "d"), ("r", "a", "")]);
    let password = UserCommand::ChangePassword { name: "ann".into(), password: "hash".into() };
    cluster.change(password).unwrap();
    let written: Vec<u8> =
        crate::checkpoint::Writer::new(cluster.store.snapshot()).flatten().collect();
    let mut reader = crate::checkpoint::Reader::new();
    reader.push(&written).expect("it is sound");
    let restored = reader.finish().expect("it is whole");
    restored.check_invariants();
    assert_eq!(restored.state_hash(), cluster.store.state_hash());
    let restored = Cluster { store: restored };
    assert_eq!(restored.ann(), cluster.ann());
    assert_eq!((restored.may_read("a", ""), restored.may_read("a", "b")), (ALLOWED, DENIED));
}

#[test]
fn a_session_belongs_to_the_user_who_began_it() {
    let mut cluster = Cluster::with_ann(&[("rw", "b", "d")]);
    cluster.change(UserCommand::AddUser { name: "bob".into(), password: None }).unwrap();
    cluster.change(UserCommand::GrantRole { user: "bob".into(), role: "some".into() }).unwrap();
    let bob = || Caller::User { name: "bob".into(), proof: Proof::Certificate };
    let once = |serial, command| {
        Command::Sessions(SessionCommand {
            session: 7,
            serial,
            check: None,
            command: Box::new(command),
        })
    };
    assert_eq!(cluster.as_ann(Command::Leases(LeaseCommand::Grant { id: 7, ttl_s: 9 })), ALLOWED);
    assert_eq!(cluster.as_ann(once(1, Command::put(put("b")))), ALLOWED);
    // Bob can neither get Ann's kept response, nor use up the serial number of her next write.
    assert_eq!(cluster.run(bob(), once(1, Command::txn(TxnRequest::default()))), DENIED);
    assert_eq!(cluster.run(bob(), once(2, Command::put(put("c")))), DENIED);
    let revision = cluster.store.revision();
    assert_eq!(cluster.as_ann(once(2, Command::put(put("b")))), ALLOWED);
    assert_eq!(cluster.store.revision(), revision + 1, "it was executed");
    // If root believes that the id is still that of its own session, its write must not count as
    // done.
    let root = Caller::User { name: ROOT.into(), proof: Proof::Certificate };
    for serial in [2, 3] {
        assert_eq!(cluster.run(root.clone(), once(serial, Command::put(put("secret")))), DENIED);
    }
}

#[test]
fn a_kept_response_needs_the_right_to_read_its_keys() {
    let mut cluster = Cluster::with_ann(&[("rw", "b", "")]);
    let once = |serial, command| {
        Command::Sessions(SessionCommand {
            session: 7,
            serial,
            check: None,
            command: Box::new(command),
        })
    };
    cluster.as_ann(Command::Leases(LeaseCommand::Grant { id: 7, ttl_s: 9 })).unwrap();
    let reading = || PutRequest { prev_kv: true, ..put("b") };
    let doing = |operation| TxnRequest { success: vec![operation], ..TxnRequest::default() };
    let nested = Command::txn(doing(RequestOp::Txn(doing(RequestOp::Put(reading())))));
    for (serial, command) in
        [(1, Command::put(put("b"))), (2, Command::put(reading())), (3, nested)]
    {
        assert_eq!(cluster.as_ann(once(serial, command)), ALLOWED);
    }
    let repeat = |cluster: &mut Cluster| {
        [1, 2, 3].map(|serial| cluster.as_ann(once(serial, Command::txn(TxnRequest::default()))))
    };
    assert_eq!(repeat(&mut cluster), [ALLOWED; 3]);
    cluster.change(grant("w", "b", "")).unwrap();
    assert_eq!(repeat(&mut cluster), [ALLOWED, DENIED, DENIED]);
}

/// Checks that a token with an old auth revision cannot list, renew or revoke a lease that has
/// keys. etcd 3.7.3 rejects these requests too, with "revision of auth store is old".
#[test]
fn an_outdated_token_is_rejected_for_a_lease_with_keys() {
    let mut cluster = Cluster::with_ann(&[("rw", "b", "d")]);
    let old = Caller::User {
        name: "ann".into(),
        proof: Proof::AuthRevision(cluster.store.users().revision()),
    };
    for id in [1, 2] {
        assert_eq!(cluster.as_ann(Command::Leases(LeaseCommand::Grant { id, ttl_s: 9 })), ALLOWED);
    }
    assert_eq!(cluster.as_ann(Command::put(PutRequest { lease: 1, ..put("b") })), ALLOWED);
    cluster.change(UserCommand::AddRole { name: "other".into() }).unwrap();
    let permit = |cluster: &Cluster, access| cluster.store.snapshot().permit(Some(&old), access);
    let is_old = Err(Rejection::User(UserRejection::OldRevision));
    assert_eq!(permit(&cluster, Access::KeysOfLease(1)), is_old);
    assert_eq!(permit(&cluster, Access::Renewal(1)), is_old);
    assert_eq!(permit(&cluster, Access::Renewal(2)), Ok(()), "it has no keys");
    let revoke = |id| Command::Leases(LeaseCommand::Revoke { id });
    assert_eq!(cluster.run(old.clone(), revoke(1)), Err(UserRejection::OldRevision));
    assert_eq!(cluster.run(old.clone(), revoke(2)), ALLOWED);
}

#[test]
fn a_certificate_of_an_unknown_user_has_no_roles() {
    let mut cluster = Cluster::with_ann(&[("rw", "b", "d")]);
    let probe = || Caller::User { name: "probe".into(), proof: Proof::Certificate };
    assert_eq!(cluster.store.users().permit(Some(&probe()), false), Ok(()));
    assert_eq!(cluster.run(probe(), Command::put(put("b"))), DENIED);
    assert_eq!(cluster.run(probe(), Command::Users(UserCommand::Disable)), DENIED);
}

#[test]
fn as_in_etcd_only_the_first_permission_with_a_key_is_replaced_and_every_grant_counts() {
    let mut cluster =
        Cluster::with_ann(&[("r", "a", ""), ("r", "a", "b"), ("w", "a", "b"), ("w", "a", "")]);
    let role = cluster.store.users().role("some").expect("it exists");
    let rights: Vec<_> = role.iter().map(|it| (it.reads, it.range_end.len())).collect();
    assert_eq!(rights, [(false, 0), (true, 1), (false, 1)]);
    let revision = cluster.store.users().revision();
    cluster.change(grant("w", "a", "")).unwrap();
    assert_eq!(cluster.store.users().revision(), revision + 1);
}

#[test]
fn an_entry_of_etcds_log_is_authorized_as_etcd_does() {
    let mut cluster = Cluster::with_ann(&[("rw", "a", "")]);
    let revision = cluster.store.snapshot().users().revision;
    let write = |key| Command::Keys(KeyCommand::Put(put(key)));
    for (name, auth_revision, command, expected) in [
        ("ann", revision, write("a"), ALLOWED),
        ("ann", revision + 1, write("a"), ALLOWED),
        ("ann", revision - 1, write("a"), Err(UserRejection::OldRevision)),
        ("ann", revision, write("b"), DENIED),
        ("", 0, write("a"), Err(UserRejection::NoUser)),
        ("", 0, Command::Keys(KeyCommand::Compact { revision: 2, physical: false }), ALLOWED),
    ] {
        let caller = Caller::Etcd { name: name.into(), auth_revision };
        assert_eq!(
            cluster.run(caller, command.clone()),
            expected,
            "{name}, {auth_revision}: {command:?}"
        );
    }
}
