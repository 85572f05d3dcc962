//! A restored state equals the saved one, even if current requests could not have produced it.

use tenure_service::SpaceReport;
use tenure_store::checkpoint::import;
use tenure_store::znodes::{Connect, TreeCommand};
use tenure_store::{
    Access, Caller, Command, DeleteRangeRequest, LARGE_VALUE_BYTES, LeaseCommand, Proof,
    PutRequest, RangeRequest, Rejection, SessionCommand, Store, UserCommand,
};
use tenure_usage::Query;

use super::*;
use crate::backup::save::write;
use crate::backup::usage;

fn saved(store: &Store) -> File {
    let mut file = tempfile::tempfile().expect("a file");
    let append = |chunk: tenure_api::pb::etcdserverpb::SnapshotResponse| {
        io::Write::write_all(&mut file, &chunk.blob).expect("it is written");
        Ok(())
    };
    write(
        &store.snapshot(),
        SavedKeys::default(),
        1,
        Box::new(|_| unreachable!("all values are in memory")),
        append,
    )
    .expect("it is written");
    file
}

/// Asserts that a direct import, as from the continuous backup, gives the same state as a file.
fn assert_imported_alike(store: &Store) {
    for (keep_revisions, keep_leases) in
        [(false, false), (false, true), (true, false), (true, true)]
    {
        let options = RestoreOptions { keep_revisions, keep_leases, ..RestoreOptions::default() };
        let from_file = read_snapshot(saved(store), options).expect("it is restored").machine;
        let import = Import::from_state(&store.snapshot(), keep_revisions).expect("valid znodes");
        let direct = import.into_machine(keep_leases).expect("it is imported");
        assert_eq!(direct.store().state_hash(), from_file.store().state_hash(), "{options:?}");
    }
}

fn saved_and_restored(store: &Store) -> Store {
    assert_imported_alike(store);
    let options = RestoreOptions { keep_revisions: true, ..RestoreOptions::default() };
    read_snapshot(saved(store), options).expect("it is restored").machine.store().clone()
}

fn apply(store: &mut Store, command: &Command) -> Result<(), Rejection> {
    store.apply(store.applied_index() + 1, command).result.map(drop)
}

fn with(rest: Imported) -> Store {
    import(1, -1, [], rest).expect("a store")
}

#[test]
fn a_direct_import_equals_a_restore_from_a_file() {
    let put = |len, lease| {
        let value = vec![7; len].into();
        Command::put(PutRequest { key: "k".into(), value, lease, ..PutRequest::default() })
    };
    let connect =
        Connect { connection: 1, last_zxid: 0, timeout_ms: 9_000, session: 0, password: [1; 16] };
    let mut store = Store::new();
    for command in [
        Command::compact(0),
        Command::Leases(LeaseCommand::Grant { id: 7, ttl_s: 900 }),
        put(1, 0),
        Command::delete_range(DeleteRangeRequest {
            key: "k".into(),
            ..DeleteRangeRequest::default()
        }),
        Command::compact(3),
        put(LARGE_VALUE_BYTES, 7),
        Command::Znodes(TreeCommand::Connect(connect)),
    ] {
        apply(&mut store, &command).expect("a valid command");
        assert_imported_alike(&store);
    }
    store.fence_leases();
    assert_imported_alike(&store);
}

#[test]
fn the_usage_of_a_file_equals_that_of_its_state() {
    let put = |key: &'static str, len| {
        let value = vec![7; len].into();
        Command::put(PutRequest { key: key.into(), value, ..PutRequest::default() })
    };
    let delete = |key: &'static str| {
        Command::delete_range(DeleteRangeRequest { key: key.into(), ..Default::default() })
    };
    let connect =
        Connect { connection: 1, last_zxid: 0, timeout_ms: 9_000, session: 0, password: [1; 16] };
    let mut store = Store::new();
    for command in [
        put("/a/x", 1),
        put("/a/x", 20),
        put("/b/y", 300),
        delete("/a/x"),
        put("/a/x", LARGE_VALUE_BYTES),
        put("/b/y", 0),
        Command::compact(3),
        Command::compact(5),
        delete("/b/y"),
        Command::compact(7),
        Command::Znodes(TreeCommand::Connect(connect)),
    ] {
        apply(&mut store, &command).expect("a valid command");
        let file = saved(&store);
        for prefix in ["", "/a/"] {
            let query = Query { prefix: prefix.into(), separator: b'/', depth: 2, limit: 20 };
            let expected = SpaceReport::new(&store.snapshot(), &query, true);
            assert_eq!(usage::keys(&file, &query).expect("a valid file"), expected.keys);
            assert_eq!(usage::znodes(&file, &query).expect("a valid file"), expected.znodes);
        }
    }
}

#[test]
fn a_bump_leaves_room_for_further_revisions() {
    let bumped = |bump_revision| {
        let options =
            RestoreOptions { bump_revision, mark_compacted: true, ..RestoreOptions::default() };
        read_snapshot(saved(&Store::new()), options)
    };
    assert!(bumped(1 << 60).is_ok());
    for bump in [(1 << 62) - 2, u64::MAX] {
        assert!(matches!(bumped(bump), Err(RestoreError::Bump)), "{bump}");
    }
}

#[test]
fn restored_revision_and_zxid_derive_from_the_new_term() {
    let mut store = Store::new();
    apply(&mut store, &Command::put(PutRequest { key: "k".into(), ..PutRequest::default() }))
        .expect("a put");
    let begun = |store: &Store, bump_revision, term| {
        let options = RestoreOptions { bump_revision, ..RestoreOptions::default() };
        let mut store =
            read_snapshot(saved(store), options).expect("it is restored").machine.store().clone();
        store.set_term(term);
        // Only the first term counts.
        store.set_term(term + 1);
        store.check_invariants();
        assert_eq!((store.compact_revision(), store.key_count()), (store.revision(), 1));
        store
    };
    let early = 7_000_000_000_000;
    let late = 7_000_000_100_000;
    let first = begun(&store, 0, early);
    assert_eq!(first.revision(), early as i64);
    for second in [begun(&store, 0, late), begun(&first, 0, late)] {
        assert_eq!(second.revision(), late as i64);
        assert_eq!(
            second.tree().zxid(),
            first.tree().zxid() + (100_000 << 12),
            "it is not ahead of the clock"
        );
    }
    assert!(begun(&store, 1 << 50, late).revision() > begun(&store, 1 << 50, early).revision());
    assert!(begun(&store, 0, 2).revision() >= 1_000_000_000, "also without a clock");
}

#[test]
fn the_auth_revision_does_not_decrease() {
    let mut store = Store::new();
    let add = UserCommand::AddUser { name: "ann".into(), password: Some(Bytes::new()) };
    apply(&mut store, &Command::Users(add)).expect("a user");
    for _ in 0..10 {
        let change = UserCommand::ChangePassword { name: "ann".into(), password: Bytes::new() };
        apply(&mut store, &Command::Users(change)).expect("a change");
    }
    let restored = saved_and_restored(&store);
    assert_eq!(restored.users().revision(), 12);
    assert!(
        restored.users().user("ann").expect("she exists").password.is_some(),
        "she can still get a password"
    );
    apply(&mut store, &Command::Users(UserCommand::DeleteUser { name: "ann".into() }))
        .expect("she goes");
    assert_eq!(saved_and_restored(&store).users().revision(), 13, "also without any user");
}

#[test]
fn restore_resets_lease_ttls_and_ends_sessions() {
    let mut store = Store::new();
    apply(&mut store, &Command::Leases(LeaseCommand::Grant { id: 7, ttl_s: 900 }))
        .expect("a lease");
    store.set_time(300_000_000);
    let mut restored = saved_and_restored(&store);
    let lease = restored.snapshot().leases().next().copied().expect("a lease");
    assert_eq!((lease.ttl_s, lease.end_us), (900, 900_000_000));
    let command = Box::new(Command::put(PutRequest { key: "k".into(), ..PutRequest::default() }));
    let write = Command::Sessions(SessionCommand { session: 7, serial: 1, check: None, command });
    assert_eq!(apply(&mut restored, &write), Err(Rejection::SerialTooOld));
    // No session state is kept for the lease, so the limits on sessions do not restrict the number
    // of restored leases.
    assert_eq!(restored.size_bytes(), store.size_bytes());
}

#[test]
fn keep_leases_does_not_renew_a_lease_that_an_earlier_recovery_has_fenced() {
    let grant = |id| Command::Leases(LeaseCommand::Grant { id, ttl_s: 900 });
    let mut store = Store::new();
    apply(&mut store, &grant(7)).expect("a lease");
    store.fence_leases();
    apply(&mut store, &grant(8)).expect("a lease");

    let options = RestoreOptions { keep_leases: true, ..RestoreOptions::default() };
    let restored =
        read_snapshot(saved(&store), options).expect("it is restored").machine.store().snapshot();
    let leases: Vec<_> = restored.leases().map(|lease| (lease.id, lease.is_fenced())).collect();
    assert_eq!(leases, [(7, true), (8, false)]);
}

#[test]
fn invalid_stored_permissions_load_and_grant_no_more() {
    let reads = |key: &'static str, range_end: &'static str| Permission {
        reads: true,
        writes: false,
        key: key.into(),
        range_end: range_end.into(),
    };
    let writes = Permission { reads: false, writes: true, ..reads("k", "l") };
    let permissions =
        vec![reads("k", "l"), reads("c", "c"), reads("e", "d"), reads("", "\0"), writes];
    let store = saved_and_restored(&with(Imported {
        roles: [("old".into(), permissions), (String::new(), Vec::new())].into(),
        users: [("ann".into(), (None, vec!["old".into(), "gone".into()]))].into(),
        is_auth_enabled: true,
        ..Imported::default()
    }));
    store.check_invariants();
    let ann = Caller::User { name: "ann".into(), proof: Proof::Certificate };
    let may_read =
        |key| store.snapshot().permit(Some(&ann), Access::Range { key, range_end: b"" }).is_ok();
    assert_eq!([b"c", b"d", b"e", b"k"].map(|key| may_read(key)), [false, false, false, true]);
    let role = store.users().role("old").expect("a role");
    assert_eq!(role.len(), 5, "they are kept as they are");
}

#[test]
fn a_permission_of_an_unknown_type_allows_nothing() {
    let unknown =
        permission(authpb::Permission { perm_type: 9, key: "k".into(), range_end: Bytes::new() });
    assert!(!unknown.reads && !unknown.writes);
}

#[test]
fn etcd_revision_bump_marker_is_preserved_but_not_listed() {
    let change = |main: i64, pair: KeyValue| {
        let key = [&main.to_be_bytes()[..], b"_", &[0; 8]].concat();
        record(&key, pair.encode_to_vec().into(), 0).expect("a record")
    };
    let pair = |main: i64| {
        let key = main.to_string().into();
        change(
            main,
            KeyValue {
                key,
                create_revision: main,
                mod_revision: main,
                version: 1,
                ..KeyValue::default()
            },
        )
    };
    let records = (2..500).map(pair).chain([change(1_000, KeyValue::default()), pair(1_001)]);
    let store = import(1_001, 1_000, records, Imported::default()).expect("a store");
    let restored = saved_and_restored(&store);
    restored.check_invariants();
    assert_eq!(restored.snapshot().hash_kv(0), store.snapshot().hash_kv(0));
    let all = RangeRequest { key: "\0".into(), range_end: "\0".into(), ..RangeRequest::default() };
    assert_eq!(restored.snapshot().range(&all).expect("a list").count, 499);
}
