//! Tests of the store's contract: its guarantees to callers, and the misuses that it detects.

use bytes::Bytes;
use tenure_store::{
    Command, Compare, DecodeError, DeleteRangeRequest, KeyCommand, KeyResponse, LeaseCommand,
    Limits, MAX_COMPARED_KEYS, MAX_TXN_DEPTH, Operand, PutRequest, RangeRequest, Rejection,
    Relation, RequestOp, Response, ResponseOp, Snapshot, Store, TxnRequest, UserCommand, check,
};

fn put(key: &'static str, value: Bytes) -> Command {
    Command::put(PutRequest { key: key.into(), value, ..PutRequest::default() })
}

fn nested(depth: usize) -> Command {
    let innermost = TxnRequest::default();
    let txn = (1..depth).fold(innermost, |txn, _| TxnRequest {
        success: vec![RequestOp::Txn(txn)],
        ..TxnRequest::default()
    });
    Command::txn(txn)
}

#[test]
#[should_panic(expected = "entries are applied in order: 3 comes where 2 should")]
fn an_entry_cannot_be_left_out() {
    let mut store = Store::new();
    store.apply_nothing(1);
    store.apply_nothing(3);
}

#[test]
#[should_panic(expected = "entries are applied in order: 1 comes where 2 should")]
fn an_entry_cannot_be_applied_twice() {
    let mut store = Store::new();
    let _ = store.apply(1, &put("a", Bytes::new()));
    let _ = store.apply(1, &put("a", Bytes::new()));
}

#[test]
fn an_entry_without_a_command_moves_only_the_index() {
    let mut store = Store::new();
    let before = store.state_hash();
    store.apply_nothing(1);
    assert_eq!((store.applied_index(), store.revision(), store.state_hash()), (1, 1, before));
}

/// Checks that the store copies keys and values: a slice of the log entry would keep alive the
/// whole buffer in which the entry arrived.
#[test]
fn keys_and_values_are_copied_out_of_the_entry() {
    let entry = Bytes::from(vec![7_u8; 1000]);
    let mut store = Store::new();
    let request =
        PutRequest { key: entry.slice(..10), value: entry.slice(10..), ..PutRequest::default() };
    let _ = store.apply(1, &Command::put(request));
    assert!(entry.is_unique(), "the store holds no part of the entry");
}

#[test]
fn a_snapshot_may_go_to_another_thread() {
    fn can_travel<T: Send + Sync + Clone + 'static>(_: &T) {}
    can_travel(&Store::new().snapshot());
}

#[test]
fn transactions_are_nested_to_a_bound_and_not_deeper() {
    let limits = Limits { max_txn_ops: usize::MAX };
    let mut bytes = Vec::new();
    nested(MAX_TXN_DEPTH).encode(&mut bytes);
    assert_eq!(check(&nested(MAX_TXN_DEPTH), &limits), Ok(()));
    assert_eq!(Command::decode(&bytes.into()), Ok(nested(MAX_TXN_DEPTH)));

    let mut bytes = Vec::new();
    nested(MAX_TXN_DEPTH + 1).encode(&mut bytes);
    assert_eq!(check(&nested(MAX_TXN_DEPTH + 1), &limits), Err(Rejection::TooManyOps));
    assert_eq!(Command::decode(&bytes.into()), Err(DecodeError::TooDeep));
}

/// Checks that decoding a million nested transactions fails with `TooDeep`, instead of overflowing
/// the stack.
#[test]
fn a_million_nested_transactions_are_rejected() {
    let mut bytes = vec![2, 2, 3];
    bytes.extend([0, 1, 3].repeat(1_000_000));
    assert_eq!(Command::decode(&bytes.into()), Err(DecodeError::TooDeep));
}

/// Checks that a transaction that claims four billion comparisons, but has none, fails to decode as
/// truncated.
#[test]
fn an_oversized_list_length_is_rejected_without_allocating() {
    let bytes = Bytes::from_static(&[2, 2, 3, 0xff, 0xff, 0xff, 0xff, 0x0f]);
    assert_eq!(Command::decode(&bytes), Err(DecodeError::Truncated("list")));
}

#[test]
fn a_command_of_a_later_format_reports_an_unknown_version() {
    assert_eq!(Command::decode(&Bytes::from_static(&[3, 1])), Err(DecodeError::UnknownVersion(3)));
}

/// Checks that a transaction is serializable only if it has operations, and all are serializable
/// reads. etcd also serves a transaction with only comparisons from local state, although the
/// client did not ask for that.
#[test]
fn a_comparison_only_transaction_is_not_a_serializable_read() {
    assert!(TxnRequest::default().is_read_only());
    assert!(!TxnRequest::default().is_serializable());
    let read =
        |serializable| RequestOp::Range(RangeRequest { serializable, ..RangeRequest::default() });
    let txn = |success| TxnRequest { success, ..TxnRequest::default() };
    assert!(txn(vec![read(true), read(true)]).is_serializable());
    assert!(!txn(vec![read(true), read(false)]).is_serializable());
    assert!(
        !txn(vec![RequestOp::Txn(TxnRequest::default())]).is_read_only(),
        "one within counts as a write, as in etcd"
    );
}

#[test]
#[should_panic(expected = "a transaction that writes goes through the log")]
fn a_snapshot_runs_no_transaction_that_writes() {
    let put = RequestOp::Put(PutRequest { key: "a".into(), ..PutRequest::default() });
    let txn = TxnRequest { success: vec![put], ..TxnRequest::default() };
    let _ = Store::new().snapshot().read_txn(&txn);
}

/// Checks the state hashes of two fixed states against constants. Members with different versions
/// of Tenure compare the hash, so it must never change unnoticed.
#[test]
fn the_state_hash_is_the_same_in_every_version() {
    assert_eq!(Store::new().state_hash().to_string(), "b44b7751d462a3d9");
    let mut machine = crate::common::Machine::new(Limits::default());
    for line in ["put k=a v=1", "put k=a v=2", "del k=a", "put k=b v=12345678", "compact rev=3"] {
        machine.run(&crate::common::parse::operation(line));
    }
    for command in [
        Command::Leases(LeaseCommand::Grant { id: 1, ttl_s: 5 }),
        Command::Users(UserCommand::AddRole { name: "some".into() }),
        Command::Users(UserCommand::AddUser { name: "ann".into(), password: None }),
    ] {
        assert!(machine.store.apply(machine.store.applied_index() + 1, &command).result.is_ok());
    }
    assert_eq!(machine.store.state_hash().to_string(), "46bf72485090048c");
}

/// Checks that two bcrypt hashes of a user's password give the same state hash. Each member of etcd
/// 3.4.16 uses its own salt, and after a migration their states must still be equal.
#[test]
fn the_state_hash_does_not_depend_on_the_salt_of_a_password() {
    let hash = |password: Option<&'static str>| {
        let mut store = Store::new();
        let add = UserCommand::AddUser { name: "ann".into(), password: password.map(Bytes::from) };
        assert!(store.apply(1, &Command::Users(add)).result.is_ok());
        store.state_hash()
    };
    assert_eq!(hash(Some("$2a$04$one")), hash(Some("$2a$04$two")));
    assert_ne!(hash(Some("$2a$04$one")), hash(None));
}

/// Checks that a read at each old revision returns the right value of a key with a thousand puts
/// and deletes, enough for reads to use skip links. Repeats the check after a compaction and after
/// a restore.
#[test]
fn every_value_of_a_key_that_changed_a_thousand_times_is_found() {
    let mut store = Store::new();
    let mut expected = vec![None; 2];
    for n in 0..1000_u64 {
        let command = if n % 10 == 9 {
            Command::delete_range(DeleteRangeRequest {
                key: "k".into(),
                ..DeleteRangeRequest::default()
            })
        } else {
            put("k", Bytes::from(n.to_string()))
        };
        assert!(store.apply(n + 1, &command).result.is_ok());
        expected.push((n % 10 != 9).then(|| n.to_string()));
    }
    let check_from = |store: &Store, first: i64| {
        for revision in first..=store.revision() {
            let request = RangeRequest { key: "k".into(), revision, ..RangeRequest::default() };
            let response = store.snapshot().range(&request).expect("not compacted");
            let value = response
                .kvs
                .first()
                .map(|kv| String::from_utf8_lossy(&kv.value.clone().into_bytes()).into_owned());
            assert_eq!(value, expected[revision as usize], "at {revision}");
        }
    };
    check_from(&store, 1);
    assert!(store.apply(1001, &Command::compact(457)).result.is_ok());
    check_from(&store, 457);
    check_from(
        &crate::common::restore(&crate::common::checkpoint(&store))
            .expect("a checkpoint can be read"),
        457,
    );
}

/// Returns a store with this many keys, each put in its own revision.
fn with_keys(keys: u64) -> Store {
    let mut store = Store::new();
    for index in 1..=keys {
        let put = PutRequest {
            key: format!("{index:06}").into(),
            value: "v".into(),
            ..PutRequest::default()
        };
        assert!(store.apply(index, &Command::put(put)).result.is_ok());
    }
    store
}

fn all() -> RangeRequest {
    RangeRequest { key: "0".into(), range_end: "1".into(), ..RangeRequest::default() }
}

/// A large read sees the earlier writes of its transaction, but no later write of that transaction
/// or of a later entry.
#[test]
fn a_deferred_read_sees_the_state_at_its_position_in_the_transaction() {
    let [mut at_once, mut lazy] = [with_keys(3_000), with_keys(3_000)];
    let one = |value: &'static str| {
        RequestOp::Put(PutRequest {
            key: "000001".into(),
            value: value.into(),
            ..PutRequest::default()
        })
    };
    let delete = RequestOp::DeleteRange(DeleteRangeRequest {
        key: "000002".into(),
        range_end: "000100".into(),
        prev_kv: false,
    });
    let success = vec![
        RequestOp::Range(all()),
        one("first"),
        RequestOp::Range(all()),
        delete,
        RequestOp::Range(all()),
    ];
    let command = Command::txn(TxnRequest { success, ..TxnRequest::default() });
    let whole = at_once.apply(3_001, &command);
    let later = lazy.apply_lazily(3_001, &command);
    let second = Command::txn(TxnRequest { success: vec![one("second")], ..TxnRequest::default() });
    assert!(lazy.apply_lazily(3_002, &second).result.is_ok());
    let (Ok(Response::Keys(KeyResponse::Txn(whole))), Ok(Response::Keys(KeyResponse::Txn(later)))) =
        (whole.result, later.result)
    else {
        panic!("answers to transactions")
    };
    let mut reads = 0;
    for (whole, later) in whole.responses.into_iter().zip(later.responses) {
        match (whole, later) {
            (ResponseOp::Range(range), ResponseOp::Deferred(later)) => {
                assert!(later.select().expect("nothing is on disk").into_response() == range);
                reads += 1;
            }
            (whole, other) => assert_eq!(whole, other),
        }
    }
    assert_eq!(reads, 3);
}

/// A transaction that requests a billion key-value pairs must not create them: no response is built
/// if no client waits, and otherwise the reads are deferred.
#[test]
fn a_transaction_with_many_large_ranges_does_not_materialize_them() {
    let mut store = with_keys(10_000);
    let success = vec![RequestOp::Range(all()); 100_000];
    let command = Command::txn(TxnRequest { success, ..TxnRequest::default() });
    assert!(store.apply_without_response(10_001, &command).result.is_ok());
    let Ok(Response::Keys(KeyResponse::Txn(response))) =
        store.apply_lazily(10_002, &command).result
    else {
        panic!("a response")
    };
    assert!(response.responses.iter().all(|op| matches!(op, ResponseOp::Deferred(_))));
    assert_eq!(response.size_bytes(), usize::MAX);
}

#[test]
fn a_writing_transaction_compares_a_limited_number_of_keys() {
    const COMPARES: usize = 128;
    let holds_for_all = Compare {
        key: "0".into(),
        range_end: "1".into(),
        relation: Relation::Greater,
        operand: Operand::Version(0),
    };
    let fails_at_once = Compare { operand: Operand::Version(5), ..holds_for_all.clone() };
    let keys = (MAX_COMPARED_KEYS / COMPARES) as u64;
    let mut store = with_keys(keys);
    let success = vec![RequestOp::Put(PutRequest { key: "1".into(), ..PutRequest::default() })];
    let txn = |compare: Vec<Compare>| {
        Command::txn(TxnRequest { compare, success: success.clone(), failure: vec![] })
    };
    let succeeded = |store: &mut Store, command: &Command| {
        store.apply(store.applied_index() + 1, command).result.map(|response| match response {
            Response::Keys(KeyResponse::Txn(response)) => response.succeeded,
            _ => panic!("a response to a transaction"),
        })
    };
    assert_eq!(succeeded(&mut store, &txn(vec![holds_for_all.clone(); COMPARES])), Ok(true));
    let before = store.state_hash();
    let one_more = [vec![holds_for_all.clone(); COMPARES], vec![holds_for_all.clone()]].concat();
    assert_eq!(succeeded(&mut store, &txn(one_more)), Err(Rejection::TooManyOps));
    assert_eq!(store.state_hash(), before, "what is refused changes nothing");
    // The comparisons stop at the first that fails, and only the examined keys count.
    assert_eq!(
        succeeded(&mut store, &txn([vec![fails_at_once; 1], vec![holds_for_all; 1_000]].concat())),
        Ok(false)
    );
}

/// Checks that a range delete of many keys, which takes a bulk code path, removes exactly the keys
/// of its range, and leaves them readable at the previous revision.
#[test]
fn a_delete_of_many_keys_does_what_deletes_of_each_do() {
    const KEYS: u64 = 3_000;
    for (first, end) in [("000500", "002900"), ("0", "1"), ("001000", "001500"), ("002000", "\0")] {
        let mut store = with_keys(KEYS);
        // Some of the keys are from before a compaction, and some have been deleted already.
        let earlier =
            DeleteRangeRequest { key: "001200".into(), range_end: "001210".into(), prev_kv: false };
        assert!(store.apply(KEYS + 1, &Command::compact(2_500)).result.is_ok());
        assert!(store.apply(KEYS + 2, &Command::delete_range(earlier)).result.is_ok());
        let span = DeleteRangeRequest { key: first.into(), range_end: end.into(), prev_kv: false };
        let present = store.snapshot().range(&all()).expect("the latest revision").kvs;
        let goes = |key: &[u8]| key >= first.as_bytes() && (end == "\0" || key < end.as_bytes());
        assert!(store.apply(KEYS + 3, &Command::delete_range(span)).result.is_ok());
        store.check_invariants();
        let left = store.snapshot().range(&all()).expect("the latest revision").kvs;
        assert_eq!(
            left,
            present.iter().filter(|pair| !goes(&pair.key)).cloned().collect::<Vec<_>>()
        );
        let revision = store.revision() - 1;
        let before =
            store.snapshot().range(&RangeRequest { revision, ..all() }).expect("not compacted").kvs;
        assert_eq!(before, present);
        drop(store.take_garbage());
        store.check_invariants();
    }
}

/// Checks that the HashKV computed at each compaction equals the hash that etcd 3.7.3 cached for
/// that compaction after the same commands.
#[test]
fn compaction_hash_matches_etcd() {
    let delete = |key: &'static str| {
        Command::delete_range(DeleteRangeRequest {
            key: key.into(),
            ..DeleteRangeRequest::default()
        })
    };
    let mut store = Store::new();
    let mut index = 0;
    let mut apply = |command: &Command| {
        index += 1;
        let before = store.snapshot();
        store.apply(index, command).result.expect("it is possible");
        before
    };
    let compact = |apply: &mut dyn FnMut(&Command) -> Snapshot, revision| {
        let before = apply(&Command::Keys(KeyCommand::Compact { revision, physical: true }));
        let hash = before.hash_kv_at_compaction(revision);
        assert_eq!(hash.hash_revision, revision);
        (hash.hash, hash.compact_revision)
    };
    for value in ["v1", "v2", "v3", "v4", "v5", "v6"] {
        apply(&put("k", value.into()));
    }
    assert_eq!(compact(&mut apply, 4), (1_828_632_844, -1));
    apply(&put("a", "1".into()));
    apply(&put("b", "2".into()));
    apply(&delete("a"));
    assert_eq!(compact(&mut apply, 10), (107_826_040, 4));
    // Only the delete at the compact revision itself is left, which a compaction keeps.
    apply(&delete("k"));
    apply(&delete("b"));
    assert_eq!(compact(&mut apply, 12), (471_351_464, 10));
    apply(&put("z", "1".into()));
    apply(&delete("z"));
    apply(&put("z", "2".into()));
    assert_eq!(compact(&mut apply, 14), (1_495_317_303, 12));
    assert_eq!(compact(&mut apply, 15), (3_473_955_865, 14));
}

/// Checks that tombstones at the compact revision do not affect the state hash. A member that has
/// imported the database of an older etcd lacks them.
#[test]
fn members_do_not_compare_a_tombstone_at_the_compact_revision() {
    let hashes = ["a", "b"].map(|key| {
        let mut store = Store::new();
        let delete =
            KeyCommand::DeleteRange(DeleteRangeRequest { key: key.into(), ..Default::default() });
        let compact = KeyCommand::Compact { revision: 3, physical: false };
        for (index, command) in
            (1..).zip([put(key, Bytes::new()), Command::Keys(delete), Command::Keys(compact)])
        {
            assert!(store.apply(index, &command).result.is_ok());
        }
        store.state_hash()
    });
    assert_eq!(hashes[0], hashes[1]);
}
