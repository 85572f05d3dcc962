//! Tests that the charge for a command follows its work. The work is counted from the outside: from
//! the encoded entry, the size of the state, its changes, reads of the compared ranges, and the
//! bytes that leave a value file.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, RwLock};

use bytes::Bytes;
use proptest::collection::vec;
use proptest::prelude::*;
use tenure_store::znodes::{Acl, Batch, Connect, Kind, Op, QuotaMode, TreeCommand, Write};
use tenure_store::{
    Command, Compare, Cost, DeleteRangeRequest, KeyCommand, LARGE_VALUE_BYTES, LeaseCommand,
    Operand, PutRequest, RangeRequest, Relation, RequestOp, Revision, Snapshot, Store, TxnRequest,
    UserCommand, ValueFile, ValueFiles, ValueRef,
};

const LEASE: i64 = 7;

/// A value file that counts the bytes that are read from it, and at least a page for each read.
#[derive(Clone, Debug, Default)]
struct File {
    values: Arc<RwLock<BTreeMap<Revision, Bytes>>>,
    read_bytes: Arc<AtomicU64>,
}

impl ValueFiles for File {
    fn locate(&self, _: Revision) -> Option<Arc<dyn ValueFile>> {
        Some(Arc::new(self.clone()))
    }

    fn sizes(&self) -> BTreeMap<u64, u64> {
        BTreeMap::new()
    }
}

impl ValueFile for File {
    fn id(&self) -> u64 {
        1
    }

    fn read(&self, value: ValueRef) -> io::Result<Bytes> {
        self.read_bytes.fetch_add(value.len.max(4096).into(), Ordering::Relaxed);
        Ok(self.values.read().expect("no panic")[&value.revision].clone())
    }

    fn try_read(&self, _: ValueRef) -> Option<Bytes> {
        None
    }
}

fn apply(store: &mut Store, command: &Command) {
    let _ = store.try_apply(store.applied_index() + 1, command, true).expect("the file is intact");
}

fn key(number: usize) -> Bytes {
    format!("/{number:05}").into()
}

/// Returns a store with one key for each of `sizes`, whose large values are in the returned file.
/// Every second key has a lease.
fn filled(sizes: &[usize]) -> (Store, File) {
    let mut store = Store::new();
    store.values_mut().set_threshold(LARGE_VALUE_BYTES);
    apply(&mut store, &Command::Leases(LeaseCommand::Grant { id: LEASE, ttl_s: 60 }));
    for (number, &size) in sizes.iter().enumerate() {
        let lease = if number % 2 == 0 { LEASE } else { 0 };
        let value = vec![b'v'; size].into();
        let put = PutRequest { key: key(number), value, lease, ..PutRequest::default() };
        apply(&mut store, &Command::put(put));
    }
    let file = File::default();
    let unsaved = store.values().unsaved().map(|(it, value)| (it.revision, value.clone()));
    file.values.write().expect("no panic").extend(unsaved);
    store.values_mut().retain_unsaved(|_| false);
    store.values_mut().set_files(Arc::new(file.clone()));
    (store, file)
}

fn size() -> impl Strategy<Value = usize> {
    prop_oneof![20 => 1..40_usize, 4 => 500..3000_usize, 1 => 50_000..100_000_usize]
}

/// Generates a key, or a range of up to 600 keys.
fn range() -> impl Strategy<Value = (Bytes, Bytes)> {
    (0..300_usize, prop_oneof![Just(0), 1..600_usize]).prop_map(|(first, count)| {
        (key(first), if count == 0 { Bytes::new() } else { key(first + count) })
    })
}

/// Generates a comparison that holds for every existing key, so that it visits its whole range.
fn compare() -> impl Strategy<Value = Compare> {
    let operand = prop_oneof![Just(Operand::Version(0)), Just(Operand::Value("0".into()))];
    (range(), operand).prop_map(|((key, range_end), operand)| Compare {
        key,
        range_end,
        relation: Relation::Greater,
        operand,
    })
}

fn delete() -> impl Strategy<Value = DeleteRangeRequest> {
    let missing = size().prop_map(|size| (vec![b'x'; size].into(), Bytes::new()));
    prop_oneof![range(), missing].prop_map(|(key, range_end)| DeleteRangeRequest {
        key,
        range_end,
        prev_kv: false,
    })
}

/// Generates puts of consecutive keys, which either write a value or copy the existing one.
fn puts() -> impl Strategy<Value = Vec<RequestOp>> {
    (0..100_usize, 1..128_usize, prop::option::of(0..600_usize)).prop_map(|(first, count, size)| {
        let put = |number| PutRequest {
            key: key(number),
            value: vec![b'w'; size.unwrap_or(0)].into(),
            ignore_value: size.is_none(),
            ..PutRequest::default()
        };
        (first..first + count).map(|number| RequestOp::Put(put(number))).collect()
    })
}

fn command() -> impl Strategy<Value = Command> {
    let operations = prop_oneof![puts(), delete().prop_map(|it| vec![RequestOp::DeleteRange(it)])];
    let compares = prop_oneof![
        vec(compare(), 0..40),
        (compare(), 1..128_usize).prop_map(|(it, count)| vec![it; count])
    ];
    let txn = (compares, operations).prop_map(|(compare, success)| TxnRequest {
        compare,
        success,
        failure: Vec::new(),
    });
    prop_oneof![
        6 => txn.prop_map(Command::txn),
        2 => delete().prop_map(Command::delete_range),
        1 => Just(Command::Leases(LeaseCommand::Revoke { id: LEASE })),
        1 => size().prop_map(|size| Command::Users(UserCommand::AddRole { name: "r".repeat(size) })),
    ]
}

/// Returns the numbers of a command's operations, and of the keys that its comparisons visit.
fn operations_and_visits(command: &Command, state: &Snapshot) -> (u64, u64) {
    let Command::Keys(KeyCommand::Txn(txn)) = command else { return (1, 0) };
    let count = |Compare { key, range_end, .. }: &Compare| {
        let key = key.clone();
        let range_end = range_end.clone();
        let request = RangeRequest { key, range_end, count_only: true, ..RangeRequest::default() };
        state.range(&request).expect("the latest revision").count as u64
    };
    let visits = txn.compare.iter().map(count).take_while(|&count| count > 0).sum();
    ((1 + txn.compare.len() + txn.success.len()) as u64, visits)
}

/// Applies a command, and returns its estimate, its settled charge and its work, in bytes.
fn charges(
    store: &mut Store,
    file: &File,
    command: &Command,
    (operations, visits): (u64, u64),
    count_changes: impl Fn(&Store) -> u64,
) -> [u64; 3] {
    let before = store.snapshot();
    let estimate = Cost::estimate(command, Some(&before));
    apply(store, command);
    let mut entry = Vec::new();
    command.encode(&mut entry);
    let read_bytes = file.read_bytes.load(Ordering::Relaxed);
    // These are the weights of `docs/internals/design/admission.md`.
    let apply_bytes = 128 * (operations + count_changes(store)) + 8 * visits + read_bytes / 2;
    let added_bytes = store.size_bytes().saturating_sub(before.size_bytes());
    let work = apply_bytes.max(added_bytes).max(entry.len() as u64);
    [estimate.bytes(), estimate.settled(store.last_work()).bytes(), work]
}

/// Generates the writes of a batch: creations, changes, failing checks, or a quota on all znodes.
fn znode_writes() -> impl Strategy<Value = Vec<Write>> {
    let creates = (1..300_usize, 0..2000_usize).prop_map(|(count, size)| {
        (0..count).map(|number| create(&format!("/new{number}"), size)).collect::<Vec<_>>()
    });
    let changes = (1..300_usize, 0..2000_usize, -1..1).prop_map(|(count, size, version)| {
        vec![Op::SetData { path: "/a".into(), data: Some(vec![0; size].into()), version }; count]
    });
    let quota = ["", "/zookeeper_limits", "/zookeeper_stats"]
        .map(|name| create(&format!("/zookeeper/quota/a{name}"), 0));
    (prop_oneof![creates, changes, Just(quota.to_vec())], any::<bool>()).prop_map(
        |(ops, is_multi)| {
            if is_multi {
                vec![Write::Multi(ops)]
            } else {
                ops.into_iter().map(Write::One).collect()
            }
        },
    )
}

fn create(path: &str, size: usize) -> Op {
    Op::Create {
        path: path.to_owned().into(),
        data: Some(vec![0; size].into()),
        acl: Acl::default(),
        kind: Kind::Persistent,
        is_sequential: false,
    }
}

/// Opens a session, and returns a function that makes a batch of it.
fn connect(store: &mut Store) -> impl Fn(Vec<Write>) -> Command + use<> {
    let connect =
        Connect { connection: 1, last_zxid: 0, timeout_ms: 9000, session: 0, password: [0; 16] };
    apply(store, &Command::Znodes(TreeCommand::Connect(connect)));
    let session = *store.tree().sessions().next().expect("it has begun");
    move |writes| {
        Command::Znodes(TreeCommand::Batch(Batch {
            connection: 1,
            session: session.id,
            generation: session.generation,
            time_ms: 0,
            identities: Vec::new(),
            quota_mode: QuotaMode::Counted,
            writes,
        }))
    }
}

#[track_caller]
fn assert_close([estimate, settled, work]: [u64; 3]) {
    assert!(settled <= 2 * work && work <= 2 * settled, "charged {settled} for {work}");
    // The estimate may be far higher, because it assumes that all operations are executed.
    assert!(work <= 2 * estimate + 4096, "estimated {estimate} for {work}");
}

#[test]
fn a_revocation_is_estimated_by_the_keys_of_its_own_lease() {
    let (mut store, _) = filled(&vec![1; 2200]);
    let revoke = Command::Leases(LeaseCommand::Revoke { id: LEASE });
    let alone = Cost::estimate(&revoke, Some(&store.snapshot()));
    apply(&mut store, &Command::Leases(LeaseCommand::Grant { id: LEASE + 1, ttl_s: 60 }));
    let other = PutRequest { key: "other".into(), lease: LEASE + 1, ..PutRequest::default() };
    apply(&mut store, &Command::put(other));
    assert_eq!(Cost::estimate(&revoke, Some(&store.snapshot())), alone);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 128, ..ProptestConfig::default() })]

    #[test]
    fn a_command_on_keys_is_charged_its_work(sizes in vec(size(), 0..400), command in command()) {
        let (mut store, file) = filled(&sizes);
        let revision = store.revision();
        let counts = operations_and_visits(&command, &store.snapshot());
        let changes = |store: &Store| {
            store.snapshot().changes(revision + 1).expect("no compaction").count() as u64
        };
        assert_close(charges(&mut store, &file, &command, counts, changes));
    }

    #[test]
    fn a_batch_on_znodes_is_charged_its_work(children in 0..400_usize, writes in znode_writes()) {
        let mut store = Store::new();
        let batch = connect(&mut store);
        let paths = (0..children).map(|number| format!("/a/{number}"));
        let existing = std::iter::once("/a".to_owned()).chain(paths).map(|it| create(&it, 0));
        apply(&mut store, &batch(existing.map(Write::One).collect()));
        let operations: u64 = writes.iter().map(|write| write.ops().len() as u64).sum();
        let before = store.tree().node_count() as u64;
        let changes = |store: &Store| {
            let counted: i64 = store.tree().quotas().map(|quota| quota.usage.count).sum();
            let versions = store.tree().get(b"/a").expect("it exists").stat().version;
            store.tree().node_count() as u64 - before + counted as u64 + versions as u64
        };
        let counts = (operations + 1, 0);
        assert_close(charges(&mut store, &File::default(), &batch(writes), counts, changes));
    }
}

#[test]
fn a_value_that_is_compared_many_times_is_read_once() {
    let (mut store, file) = filled(&[100_000]);
    let compare = Compare {
        key: key(0),
        range_end: Bytes::new(),
        relation: Relation::Greater,
        operand: Operand::Value("0".into()),
    };
    let delete = DeleteRangeRequest { key: "x".into(), ..DeleteRangeRequest::default() };
    let success = vec![RequestOp::DeleteRange(delete)];
    let txn = TxnRequest { compare: vec![compare; 128], success, failure: Vec::new() };
    apply(&mut store, &Command::txn(txn));
    assert_eq!(file.read_bytes.load(Ordering::Relaxed), 100_000);
}

#[test]
fn large_leases_expire_in_separate_entries() {
    let mut store = Store::new();
    for id in 1..=3 {
        apply(&mut store, &Command::Leases(LeaseCommand::Grant { id, ttl_s: id }));
        let put = |number| PutRequest {
            key: format!("{id}/{number}").into(),
            lease: id,
            ..PutRequest::default()
        };
        for number in 0..9000 {
            let _ =
                store.apply_without_response(store.applied_index() + 1, &Command::put(put(number)));
        }
    }
    assert_eq!(store.expired_leases(u64::MAX), [1, 2]);
}
