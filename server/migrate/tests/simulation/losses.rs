//! Writes that etcd acknowledges, and that a Tenure member must not skip silently: transactions
//! that an old release of etcd permits, and keys of the v2 API.

use prost::Message as _;
use tenure_api::pb::authpb::{Permission, UserAddOptions, permission};
use tenure_api::pb::etcdserverpb as pb;
use tenure_api::pb::etcdserverpb::request_op::Request as Operation;
use tenure_kv::KvReplica;
use tenure_migrate::bridge::FollowError;
use tenure_migrate::format::raftpb::{self, Entry, Snapshot, SnapshotMetadata, kind};
use tenure_migrate::format::request::{Header, Request, V2Request};
use tenure_migrate::translate::TxnChecks;
use tenure_replica::takeover::{self, Settlement};

use crate::led_by_three;
use crate::world::World;

/// The key that the restricted user `ann` may write, but not read.
const KEY: u64 = 7_000;
const LEASE: i64 = 1;

/// Proposes a request at etcd's leader, with a token that is never too old.
fn propose(world: &mut World, user: &str, request: Request) {
    let header = Some(Header { id: 0, username: user.into(), auth_revision: 1_000 });
    let data = Request { header, ..request }.encode_to_vec().into();
    assert!(world.etcd(3).expect("it runs").propose(Entry { data, ..Entry::default() }));
}

/// Returns a cluster with authentication and a lease, whose members 1 and 2 follow an etcd.
fn with_users() -> World {
    let mut world = led_by_three();
    world.replace(1);
    world.replace(2);
    let none = Request::default;
    let lease = pb::LeaseGrantRequest { id: LEASE, ttl: 3_600 };
    propose(&mut world, "", Request { lease_grant: Some(lease), ..none() });
    for name in ["root", "ann"] {
        let options = Some(UserAddOptions { no_password: true });
        let user = pb::AuthUserAddRequest { name: name.into(), options, ..Default::default() };
        let role = pb::AuthRoleAddRequest { name: name.into() };
        let grant = pb::AuthUserGrantRoleRequest { user: name.into(), role: name.into() };
        propose(&mut world, "", Request { user_add: Some(user), ..none() });
        propose(&mut world, "", Request { role_add: Some(role), ..none() });
        propose(&mut world, "", Request { user_grant_role: Some(grant), ..none() });
    }
    let perm = Some(Permission {
        perm_type: permission::Type::Write.into(),
        key: KEY.to_string().into(),
        ..Default::default()
    });
    let grant = pb::AuthRoleGrantPermissionRequest { name: "ann".into(), perm };
    propose(&mut world, "", Request { role_grant_permission: Some(grant), ..none() });
    propose(&mut world, "", Request { auth_enable: Some([].as_slice().into()), ..none() });
    world.run(50);
    assert!(world.tenure(1).expect("it runs").replica.store().users().is_enabled());
    world
}

fn put(key: u64, lease: i64) -> pb::PutRequest {
    pb::PutRequest { key: key.to_string().into(), lease, ..Default::default() }
}

fn txn(operation: Operation) -> pb::TxnRequest {
    let success = vec![pb::RequestOp { request: Some(operation) }];
    pb::TxnRequest { success, ..Default::default() }
}

fn propose_txn(world: &mut World, operation: Operation) {
    let txn = Some(txn(operation).encode_to_vec().into());
    propose(world, "ann", Request { txn, ..Request::default() });
}

/// Stops the last etcd as soon as it has acknowledged the put of `key`, and ends the migration.
fn stop_etcd_after(mut world: World, key: u64) {
    let auth_disable = Some([].as_slice().into());
    propose(&mut world, "root", Request { auth_disable, ..Request::default() });
    world.run_until("etcd applies its log", |world| {
        world.etcd(3).is_some_and(|etcd| etcd.applied == etcd.last_index())
    });
    world.acknowledged.insert(key);
    world.crash(3);
    world.run(600);
    world.finish();
}

#[test]
fn a_nested_put_that_an_old_etcd_permits_is_kept() {
    let mut world = with_users();
    propose_txn(&mut world, Operation::RequestTxn(txn(Operation::RequestPut(put(KEY + 1, 0)))));
    stop_etcd_after(world, KEY + 1);
}

#[test]
fn a_put_with_a_forbidden_previous_value_is_kept() {
    let mut world = with_users();
    propose_txn(&mut world, Operation::RequestPut(pb::PutRequest { prev_kv: true, ..put(KEY, 0) }));
    stop_etcd_after(world, KEY);
}

#[test]
fn a_put_on_a_lease_with_a_forbidden_key_is_kept_even_if_that_key_is_not_applied() {
    for ticks in [0, 50] {
        let mut world = with_users();
        let other = Request { put: Some(put(KEY + 1, LEASE)), ..Request::default() };
        propose(&mut world, "root", other);
        world.run(ticks);
        propose_txn(&mut world, Operation::RequestPut(put(KEY, LEASE)));
        stop_etcd_after(world, KEY);
    }
}

#[test]
fn a_transaction_with_a_certain_verdict_needs_no_snapshot() {
    let nested = |key| Operation::RequestTxn(txn(Operation::RequestPut(put(key, 0))));
    for (checks, operation, keys) in [
        (TxnChecks::Partial, Operation::RequestPut(put(KEY, LEASE)), 1),
        (TxnChecks::Partial, nested(KEY), 1),
        (TxnChecks::Partial, Operation::RequestPut(put(KEY + 1, LEASE)), 0),
        (TxnChecks::Complete, nested(KEY + 1), 0),
    ] {
        let mut world = with_users();
        world.checks = checks;
        let before = world.tenure(1).expect("it runs").replica.store().key_count();
        propose_txn(&mut world, operation);
        world.run(30);
        let replica = &world.tenure(1).expect("it runs").replica;
        assert_eq!(takeover::settlement(replica), Settlement::Pending);
        assert_eq!(replica.store().key_count(), before + keys);
    }
}

#[test]
fn a_write_of_the_v2_api_is_not_acknowledged() {
    let mut world = led_by_three();
    world.replace(1);
    world.replace(2);
    world.run(50);
    let write = V2Request { method: "PUT".into(), path: "/1/key".into(), ..V2Request::default() };
    let leader = world.etcd(3).expect("it runs");
    assert!(leader.propose(Entry { data: write.encode_to_vec().into(), ..Entry::default() }));
    let index = leader.last_index();
    world.run(20);
    assert_eq!(world.stopped, [1, 2].into());
    assert!(world.etcd(3).expect("it runs").commit < index);
}

#[test]
fn a_snapshot_with_keys_of_the_v2_api_is_refused() {
    let mut world = led_by_three();
    world.replace(1);
    world.run(50);
    let term = world.etcd(3).expect("it runs").term;
    let snapshot = Some(Snapshot {
        data: r#"{"Root": {"Children": {"1": {"Children": {"key": {}}}}}}"#.into(),
        metadata: Some(SnapshotMetadata { conf_state: None, index: 1_000, term }),
    });
    let message = raftpb::Message {
        kind: kind::SNAPSHOT,
        from: 3,
        to: 1,
        term,
        snapshot,
        ..Default::default()
    };
    let now = world.now();
    let tenure = world.tenure(1).expect("it runs");
    let result = tenure.front_end.bridge.on_snapshot(now, &mut tenure.replica, &message);
    assert_eq!(result, Err(FollowError::V2Keys));
}
