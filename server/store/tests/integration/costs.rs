//! Tests of the bounds on one entry's cost: its effect on the size of the state, the memory to
//! apply it, and the work done inline.

use bytes::Bytes;
use proptest::collection::vec;
use proptest::prelude::*;
use tenure_store::watch::{StreamId, WatchBody, WatchBounds, WatchRequest, Watches};
use tenure_store::{
    ClusterCommand, Command, DeleteRangeRequest, LeaseCommand, PutRequest, RangeRequest, Rejection,
    RequestOp, Response, SessionCommand, Store, TxnRequest,
};

const KEYS: usize = 3_000;
/// The number of keys, from the first on, that have large values.
const LARGE_KEYS: usize = 16;
const LARGE_BYTES: usize = 256 << 10;
const LEASE: i64 = 7;
/// An upper bound on the bytes that one change of a key adds to the state besides its value: the
/// fixed overhead, plus an allowance for the key.
const RECORD_BYTES: u64 = 200;

fn key(number: usize) -> Bytes {
    format!("{number:05}").into()
}

fn apply(store: &mut Store, command: &Command) -> Result<Response, Rejection> {
    store.apply_lazily(store.applied_index() + 1, command).result
}

fn filled() -> Store {
    let mut store = Store::new();
    apply(&mut store, &Command::Leases(LeaseCommand::Grant { id: LEASE, ttl_s: 60 }))
        .expect("a lease");
    for number in 0..KEYS {
        let value = vec![7; if number < LARGE_KEYS { LARGE_BYTES } else { 8 }].into();
        let put = PutRequest { key: key(number), value, ..PutRequest::default() };
        apply(&mut store, &Command::put(put)).expect("a put");
    }
    store
}

fn touch(number: usize) -> RequestOp {
    RequestOp::Put(PutRequest { key: key(number), ignore_value: true, ..PutRequest::default() })
}

fn read(first: usize, count: usize) -> RequestOp {
    RequestOp::Range(RangeRequest {
        key: key(first),
        range_end: key(first + count),
        ..RangeRequest::default()
    })
}

fn txn(success: Vec<RequestOp>) -> Command {
    Command::txn(TxnRequest { success, ..TxnRequest::default() })
}

fn in_session(command: Command) -> Command {
    Command::Sessions(SessionCommand {
        session: LEASE,
        serial: 1,
        check: None,
        command: Box::new(command),
    })
}

/// Generates small transactions with large effects. Each has runs of operations on different keys:
/// puts that copy a value (`ignore_value`), reads, reads between such puts, and range deletes.
fn amplifying() -> impl Strategy<Value = Command> {
    let run = (0..4_u8, prop_oneof![0..4_usize, 0..KEYS / 4]);
    (vec(run, 1..4), any::<bool>()).prop_map(|(runs, has_session)| {
        let mut operations = Vec::new();
        let mut first = 0;
        for (kind, count) in runs {
            let keys = first..first + count;
            match kind {
                0 => operations.extend(keys.map(touch)),
                1 => operations.extend(keys.flat_map(|number| [touch(number), read(0, KEYS)])),
                2 => operations.push(read(first, count)),
                _ => {
                    operations.push(RequestOp::DeleteRange(DeleteRangeRequest {
                        key: key(first),
                        range_end: key(first + count),
                        prev_kv: true,
                    }));
                }
            }
            first += count;
        }
        if has_session { in_session(txn(operations)) } else { txn(operations) }
    })
}

#[test]
fn the_costs_of_an_entry_are_bounded() {
    const INLINE_KEYS: usize = 64;
    const QUOTA_SPACE_BYTES: u64 = 1 << 20;
    let mut before = filled();
    let quota = Some(before.size_bytes() + QUOTA_SPACE_BYTES);
    apply(&mut before, &Command::Cluster(ClusterCommand::SetQuota(quota))).expect("a quota");
    proptest!(ProptestConfig::with_cases(64), |(command in amplifying())| {
        let mut store = before.fork();
        let mut entry = Vec::new();
        let mut changes = 0;
        command.encode(&mut entry);
        let is_inline = !store.is_heavy(&command, INLINE_KEYS);
        let memory = allocation_counter::measure(|| {
            changes = u64::from(store.apply_lazily(store.applied_index() + 1, &command).changes);
        });
        let added_bytes = store.size_bytes() - before.size_bytes();
        prop_assert!(
            added_bytes <= QUOTA_SPACE_BYTES + entry.len() as u64 + changes * RECORD_BYTES
        );
        // A value is copied twice for a moment; each operation has a step in the plan, and a
        // response.
        let max_bytes =
            2 * added_bytes + 40 * entry.len() as u64 + changes * RECORD_BYTES + (512 << 10);
        prop_assert!(
            memory.bytes_max <= max_bytes,
            "{} bytes for an entry of {}",
            memory.bytes_max,
            entry.len()
        );
        if is_inline {
            let max_changes = INLINE_KEYS as u64 + 1;
            prop_assert!(changes <= max_changes && added_bytes <= max_changes * 4300);
        }
    });
}

#[test]
fn copies_are_refused_at_the_quota_and_a_session_can_repeat_them_later() {
    let mut store = filled();
    let set_quota = |store: &mut Store, space_bytes: usize| {
        let quota = ClusterCommand::SetQuota(Some(store.size_bytes() + space_bytes as u64));
        apply(store, &Command::Cluster(quota)).expect("a quota");
    };
    let copies = in_session(txn((0..4).map(touch).collect()));
    set_quota(&mut store, 4 * LARGE_BYTES - 1);
    let size_bytes = store.size_bytes();
    assert_eq!(apply(&mut store, &copies), Err(Rejection::NoSpace));
    assert_eq!(store.size_bytes(), size_bytes);
    set_quota(&mut store, 4 * LARGE_BYTES);
    apply(&mut store, &copies).expect("they fit");
    // The records' overhead has crossed the quota.
    assert_eq!(apply(&mut store, &txn(vec![touch(100)])), Err(Rejection::NoSpace));
    let delete = DeleteRangeRequest { key: key(0), ..DeleteRangeRequest::default() };
    apply(&mut store, &txn(vec![RequestOp::DeleteRange(delete)])).expect("deletes are the way out");
    let restored =
        crate::common::restore(&crate::common::checkpoint(&store)).expect("a checkpoint");
    assert_eq!(
        (restored.quota_bytes(), restored.state_hash()),
        (store.quota_bytes(), store.state_hash())
    );
}

#[test]
fn a_deferred_read_sees_the_writes_before_it_and_none_after() {
    let delete = DeleteRangeRequest { key: key(30), range_end: key(2_000), prev_kv: false };
    let create = RequestOp::Put(PutRequest { key: "00020+".into(), ..PutRequest::default() });
    let all = || read(LARGE_KEYS, KEYS);
    let command =
        txn(vec![all(), touch(20), all(), create, all(), RequestOp::DeleteRange(delete), all()]);
    let mut lazy = filled();
    let mut eager = filled();
    let expected = eager.apply(eager.applied_index() + 1, &command).result;
    assert!(apply(&mut lazy, &command).map(Response::settled) == expected.map(Ok));
}

#[test]
fn a_large_revision_costs_its_watches_plus_its_changes_and_not_their_product() {
    const WATCHES: usize = 400;
    // On one stream or on many; live, or from the history.
    for (streams, is_live) in [(1, true), (WATCHES, true), (1, false), (WATCHES, false)] {
        let mut store = filled();
        let mut watches = Watches::new(WatchBounds::default(), store.changes());
        let delete = DeleteRangeRequest { key: key(0), range_end: key(KEYS), prev_kv: false };
        apply(&mut store, &Command::delete_range(delete)).expect("a delete");
        if !is_live {
            watches.on_applied(store.changes());
        }
        let streams: Vec<StreamId> = (0..streams as u64).map(StreamId).collect();
        for &stream in &streams {
            watches.open(stream);
        }
        for (number, &stream) in streams.iter().cycle().take(WATCHES).enumerate() {
            let request = WatchRequest {
                key: key(number),
                range_end: key(KEYS),
                start_revision: store.revision(),
                ..WatchRequest::default()
            };
            watches.create(stream, &request);
        }
        let mut responses = Vec::new();
        let memory = allocation_counter::measure(|| {
            watches.on_applied(store.changes());
            for &stream in &streams {
                responses.extend(std::iter::from_fn(|| watches.next_response(stream)));
            }
        });
        assert!(memory.bytes_max < 6 << 20, "{} bytes", memory.bytes_max);
        let count = |body: &WatchBody| match body {
            WatchBody::Events { events, .. } => events.iter_borrowed().count(),
            _ => 0,
        };
        let events: usize = responses.iter().map(|response| count(&response.body)).sum();
        assert_eq!(events, (0..WATCHES).map(|number| KEYS - number).sum());
    }
}
