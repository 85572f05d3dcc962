//! Tests of writes that a client retries because it has not received the response.

use super::*;
use crate::{
    Compare, Operand, PutRequest, RangeRequest, Relation, RequestOp, SortOrder, SortTarget, Store,
    TxnRequest,
};

struct Client {
    store: Store,
}

impl Client {
    /// Creates a store with one session, whose id is 7.
    fn new() -> Client {
        let mut client = Client { store: Store::new() };
        client.apply(&Command::Leases(LeaseCommand::Grant { id: 7, ttl_s: 60 })).unwrap();
        client
    }

    fn apply(&mut self, command: &Command) -> Result<Response, Rejection> {
        self.store.apply(self.store.applied_index() + 1, command).result
    }

    fn once(&mut self, serial: u64, command: Command) -> Result<Response, Rejection> {
        let command =
            Command::Sessions(SessionCommand { session: 7, serial, command: Box::new(command) });
        let result = self.apply(&command);
        self.store.check_invariants();
        result
    }
}

fn put(value: &'static str) -> Command {
    Command::put(PutRequest {
        key: "k".into(),
        value: value.into(),
        prev_kv: true,
        ..PutRequest::default()
    })
}

#[test]
fn a_write_that_is_repeated_is_executed_once_and_gets_its_first_response() {
    let mut client = Client::new();
    let first = client.once(1, put("a")).unwrap();
    let second = client.once(2, put("b")).unwrap();
    assert_ne!(first, second);
    assert_eq!(client.once(1, put("a")), Ok(first));
    assert_eq!(client.once(2, put("b")), Ok(second));
    assert_eq!(client.store.revision(), 3);
    let compare = Compare {
        key: "k".into(),
        range_end: Bytes::new(),
        relation: Relation::Equal,
        operand: Operand::Value("b".into()),
    };
    let swap = TxnRequest {
        compare: vec![compare],
        success: vec![RequestOp::Put(PutRequest { key: "k".into(), ..PutRequest::default() })],
        failure: vec![RequestOp::Range(RangeRequest {
            key: "k".into(),
            ..RangeRequest::default()
        })],
    };
    let swapped = client.once(3, Command::txn(swap.clone())).unwrap();
    assert_eq!(client.once(3, Command::txn(swap.clone())), Ok(swapped.clone()));
    assert_ne!(
        client.once(4, Command::txn(swap)),
        Ok(swapped),
        "another write, and its value has gone"
    );
}

#[test]
fn a_retried_write_gets_its_original_rejection() {
    let mut client = Client::new();
    let delete = Command::Leases(LeaseCommand::Revoke { id: 9 });
    assert_eq!(client.once(1, delete.clone()), Err(Rejection::LeaseNotFound));
    client.apply(&Command::Leases(LeaseCommand::Grant { id: 9, ttl_s: 60 })).unwrap();
    assert_eq!(client.once(1, delete), Err(Rejection::LeaseNotFound));
    assert!(client.store.lease_count() == 2);
}

#[test]
fn without_its_session_nothing_is_executed() {
    let mut client = Client::new();
    client.once(1, put("a")).unwrap();
    client.apply(&Command::Leases(LeaseCommand::Revoke { id: 7 })).unwrap();
    assert_eq!(client.once(1, put("a")), Err(Rejection::SessionNotFound));
    assert_eq!(client.once(2, put("a")), Err(Rejection::SessionNotFound));
    assert_eq!(client.store.revision(), 2);
    client.apply(&Command::Leases(LeaseCommand::Grant { id: 7, ttl_s: 60 })).unwrap();
    client.once(1, put("b")).expect("another session begins with the lease");
    assert_eq!(client.store.revision(), 3);
}

#[test]
fn a_session_that_revokes_itself_is_gone() {
    let mut client = Client::new();
    assert!(client.once(1, Command::Leases(LeaseCommand::Revoke { id: 7 })).is_ok());
    assert_eq!(
        client.once(1, Command::Leases(LeaseCommand::Revoke { id: 7 })),
        Err(Rejection::SessionNotFound)
    );
}

#[test]
fn serial_numbers_outside_the_window_are_rejected() {
    let mut client = Client::new();
    client.once(1, put("a")).unwrap();
    client.once(SESSION_WINDOW, put("b")).unwrap();
    client.once(1, put("a")).expect("it is within the window");
    client.once(3, put("c")).expect("later ones may come first");
    client.once(SESSION_WINDOW + 1, put("d")).unwrap();
    let revision = client.store.revision();
    assert_eq!(client.once(1, put("a")), Err(Rejection::SerialTooOld));
    client.once(3, put("c")).unwrap();
    assert_eq!(client.once(0, put("a")), Err(Rejection::InvalidSerial));
    assert_eq!(client.once(90, Command::compact(1)), Err(Rejection::InvalidSerial));
    assert_eq!(client.store.revision(), revision);
}

#[test]
fn only_the_revision_of_a_large_response_is_stored() {
    let mut client = Client::new();
    let long =
        PutRequest { key: "k".into(), value: vec![b'x'; 5000].into(), ..PutRequest::default() };
    client.apply(&Command::put(long)).unwrap();
    assert!(matches!(client.once(1, put("a")), Ok(Response::Keys(_))));
    assert_eq!(client.once(1, put("a")), Err(Rejection::ResponseNotKept { revision: 3 }));
    assert_eq!(client.store.revision(), 3);
}

#[test]
fn a_write_renews_its_session() {
    const SECOND_US: u64 = 1_000_000;
    let mut client = Client::new();
    client.store.set_time(50 * SECOND_US);
    client.once(1, put("a")).unwrap();
    assert_eq!(client.store.next_lease_end_us(), Some(110 * SECOND_US));
}

#[test]
fn a_response_of_many_small_parts_can_be_too_long_to_be_kept() {
    let mut client = Client::new();
    let read = RequestOp::Range(RangeRequest { key: "missing".into(), ..RangeRequest::default() });
    let put = RequestOp::Put(PutRequest { key: "k".into(), ..PutRequest::default() });
    let txn =
        TxnRequest { success: [vec![read; 2000], vec![put]].concat(), ..TxnRequest::default() };
    assert!(client.once(1, Command::txn(txn.clone())).is_ok());
    assert_eq!(client.once(1, Command::txn(txn)), Err(Rejection::ResponseNotKept { revision: 2 }));
}

/// Checks that rejections are kept for retries even after the kept responses have reached their
/// size limit. Otherwise the retry of a rejected write would appear to have succeeded.
#[test]
fn short_responses_are_kept_even_when_there_is_no_space_for_others() {
    let mut client = Client::new();
    let unknown = Command::put(PutRequest { key: "k".into(), lease: 99, ..PutRequest::default() });
    client.store = {
        let mut state = client.store.into_state();
        state.tables.sessions.response_bytes += MAX_RESPONSES_BYTES;
        Store::from_state(state)
    };
    let apply = |client: &mut Client, serial, command: &Command| {
        let command = Box::new(command.clone());
        client.apply(&Command::Sessions(SessionCommand { session: 7, serial, command }))
    };
    for _ in 0..2 {
        assert_eq!(apply(&mut client, 1, &unknown), Err(Rejection::LeaseNotFound));
    }
    let long = Command::put(PutRequest {
        value: vec![b'v'; 100].into(),
        key: "k".into(),
        ..PutRequest::default()
    });
    apply(&mut client, 2, &long).unwrap();
    apply(&mut client, 3, &put("a")).unwrap();
    assert_eq!(apply(&mut client, 3, &put("a")), Err(Rejection::ResponseNotKept { revision: 3 }));
}

/// A session keeps a response only if none of its reads was deferred, so which reads are deferred
/// is part of the replicated state. These cases are those of 0.1.0. If one of them changes, the
/// members of a mixed cluster diverge: such a change needs a new feature level.
#[test]
fn the_reads_that_a_session_keeps_are_those_of_the_first_release() {
    let mut base = Client::new();
    // The keys and values of `x` and `z` have 256 KiB together, and `w` has one more byte.
    let keys = (0..1100).map(|number| (format!("{number:04}"), 0));
    for (key, len) in keys.chain([("w".into(), 0), ("x".into(), 262_142), ("z".into(), 0)]) {
        let value = vec![0; len].into();
        let put = PutRequest { key: key.into(), value, ..PutRequest::default() };
        base.apply(&Command::put(put)).unwrap();
    }
    let range = |key: &'static str, end: &'static str| RangeRequest {
        key: key.into(),
        range_end: end.into(),
        ..RangeRequest::default()
    };
    let point = range("0000", "");
    let count = |end| RangeRequest { count_only: true, ..range("0000", end) };
    let limited = |end| RangeRequest { limit: 1, ..range("0000", end) };
    let filtered = |end| RangeRequest { min_mod_revision: 5000, ..range("0000", end) };
    let past = |request| RangeRequest { revision: 1000, ..request };
    let last = |sort_target, request| RangeRequest {
        sort_target,
        sort_order: SortOrder::Descend,
        limit: 1,
        ..request
    };
    let keys_only = RangeRequest { keys_only: true, ..range("w", "zz") };
    let cases = [
        // A scan may visit 1,024 keys.
        (true, vec![filtered("1024")]),
        (false, vec![filtered("1025")]),
        (true, vec![last(SortTarget::Mod, range("0000", "1024"))]),
        (false, vec![last(SortTarget::Mod, range("0000", "1025"))]),
        // These reads need no scan.
        (true, vec![count("1100")]),
        (true, vec![limited("1100")]),
        (true, vec![last(SortTarget::Key, range("0000", "1100"))]),
        (true, vec![last(SortTarget::Create, range("0000", "1100"))]),
        // A read may collect 256 KiB, even if it returns less.
        (true, vec![last(SortTarget::Mod, range("x", "zz"))]),
        (false, vec![last(SortTarget::Mod, range("w", "zz"))]),
        (false, vec![point.clone(), last(SortTarget::Mod, range("x", "zz"))]),
        (true, vec![keys_only]),
        // Each read takes its count and its result from the budget of the later ones.
        (true, vec![count("1023"), point.clone()]),
        (false, vec![count("1024"), point.clone()]),
        (true, vec![limited("1023"), point.clone()]),
        (false, vec![limited("1024"), point.clone()]),
        // Old ranges and sorts by value are deferred, however small they are.
        (true, vec![past(point.clone())]),
        (false, vec![past(range("0000", "0001"))]),
        (false, vec![past(count("0001"))]),
        (false, vec![last(SortTarget::Value, point)]),
    ];
    for (is_kept, reads) in cases {
        let mut success: Vec<_> = reads.iter().cloned().map(RequestOp::Range).collect();
        success.push(RequestOp::Put(PutRequest { key: "k".into(), ..PutRequest::default() }));
        let txn = Command::txn(TxnRequest { success, ..TxnRequest::default() });
        let once = SessionCommand { session: 7, serial: 1, command: Box::new(txn) };
        let once = Command::Sessions(once);
        let mut client = Client { store: base.store.clone() };
        client.apply(&once).unwrap();
        assert_eq!(client.apply(&once).is_ok(), is_kept, "{reads:?}");
    }
}
