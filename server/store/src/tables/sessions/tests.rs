//! Tests of writes that a client retries because it has not received the response.

use std::collections::BTreeSet;

use bytes::Bytes;
use proptest::prelude::*;

use super::table::{MAX_RANGES, MAX_RESPONSES_BYTES};
use super::*;
use crate::checkpoint::{Reader as CheckpointReader, Writer};
use crate::{
    Compare, Execution, Operand, PutRequest, RangeRequest, Relation, RequestOp, Response,
    SortOrder, SortTarget, Store, TxnRequest,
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
        let command = Command::Sessions(SessionCommand {
            session: 7,
            serial,
            check: None,
            command: Box::new(command),
        });
        let result = self.apply(&command);
        self.store.check_invariants();
        result
    }

    /// Applies a write with a [`RetryCheck`], and returns its execution or its rejection.
    fn checked(
        &mut self,
        serial: u64,
        window: u64,
        write: Command,
    ) -> Result<Execution, Rejection> {
        let check = Some(RetryCheck { fingerprint: write.fingerprint(), window });
        self.apply(&Command::Sessions(SessionCommand {
            check,
            ..SessionCommand::new(7, serial, write)
        }))?;
        Ok(self.store.last_execution().expect("the write has a result"))
    }

    /// Replaces the store with one that is loaded from its checkpoint.
    fn restart(&mut self) {
        let mut reader = CheckpointReader::new();
        Writer::new(self.store.snapshot()).for_each(|block| reader.push(&block).unwrap());
        self.store = reader.finish().unwrap();
        self.store.check_invariants();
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
        client.apply(&Command::Sessions(SessionCommand {
            session: 7,
            serial,
            check: None,
            command,
        }))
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
        let once = SessionCommand { session: 7, serial: 1, check: None, command: Box::new(txn) };
        let once = Command::Sessions(once);
        let mut client = Client { store: base.store.clone() };
        client.apply(&once).unwrap();
        assert_eq!(client.apply(&once).is_ok(), is_kept, "{reads:?}");
    }
}

#[test]
fn a_serial_number_is_refused_for_another_request() {
    let mut client = Client::new();
    assert_eq!(client.checked(1, 9, put("a")), Ok(Execution::First));
    client.restart();
    assert_eq!(client.checked(1, 9, put("b")), Err(Rejection::SerialReused));
    assert_eq!(client.checked(1, 9, put("a")), Ok(Execution::Replay));
    assert_eq!(client.store.revision(), 2);
}

#[test]
fn a_write_is_accepted_however_many_have_overtaken_it() {
    let mut client = Client::new();
    let window = MAX_SESSION_WINDOW;
    let late = (1..window).map(|number| 3 * number);
    for serial in (1..4 * window).filter(|it| it % 3 != 0 || *it >= 3 * window).chain(late.clone())
    {
        assert_eq!(client.checked(serial, window, put("a")), Ok(Execution::First), "{serial}");
    }
    client.restart();
    for serial in late {
        assert_eq!(client.checked(serial, window, put("a")), Ok(Execution::Replay), "{serial}");
    }
    assert_eq!(client.checked(1, window, put("a")), Err(Rejection::SerialTooOld));
}

#[test]
fn a_session_that_skips_serial_numbers_stays_bounded_and_ends_without_a_trace() {
    let mut client = Client::new();
    let before = client.store.clone().into_state().tables.sessions.hash;
    for number in 1..=2 * MAX_RANGES {
        assert_eq!(client.checked(2 * number, 1, put("a")), Ok(Execution::First));
    }
    client.restart();
    assert_eq!(client.checked(3, 1, put("a")), Err(Rejection::SerialTooOld));
    assert_eq!(client.checked(4 * MAX_RANGES - 3, 1, put("a")), Ok(Execution::First));
    let revoke = Command::Leases(LeaseCommand::Revoke { id: 7 });
    assert!(client.store.is_heavy(&revoke, 256));
    client.apply(&revoke).unwrap();
    assert_eq!(client.store.into_state().tables.sessions.hash, before);
}

#[test]
fn a_converted_session_keeps_its_responses_and_its_refusals() {
    let mut client = Client::new();
    for serial in [1, 40] {
        client.once(serial, put("a")).unwrap();
    }
    let outcomes = [41, 40, 1, 8, 9].map(|serial| client.checked(serial, 1_024, put("a")));
    let (first, too_old) = (Ok(Execution::First), Err(Rejection::SerialTooOld));
    assert_eq!(outcomes, [first, Ok(Execution::Replay), too_old, too_old, first]);
}

#[test]
fn a_keyed_write_leaves_a_response_that_can_be_repeated() {
    let mut client = Client::new();
    let keyed = |command| Command::Keyed(Box::new(command));
    let long = PutRequest { key: "k".into(), value: vec![1; 5000].into(), ..PutRequest::default() };
    let revoke = Command::Leases(LeaseCommand::Revoke { id: 9 });
    let too_long = Some(Err(Rejection::ResponseNotKept { revision: 4 }));
    let writes =
        [(put("a"), None), (Command::put(long), None), (put("b"), too_long), (revoke, None)];
    for (write, instead) in writes {
        let write = keyed(write);
        let first = client.apply(&write);
        let kept = client.store.take_kept_response().expect("the result is final");
        let (again, execution) = client.store.repeat(&write.without_space().unwrap(), &kept);
        assert_eq!((again.result, execution), (instead.unwrap_or(first), Some(Execution::Replay)));
    }
    assert_eq!(client.apply(&keyed(put("a")).without_space().unwrap()), Err(Rejection::NoSpace));
    assert_eq!((client.store.take_kept_response(), client.store.last_execution()), (None, None));
}

#[test]
fn a_keyed_write_that_a_quota_refuses_can_be_retried() {
    let mut client = Client::new();
    let limits = crate::QuotaLimits { count: Some(0), bytes: None };
    client.apply(&Command::Quotas(crate::QuotaCommand::SetQuota("k".into(), limits))).unwrap();
    assert!(matches!(client.apply(&Command::Keyed(Box::new(put("a")))), Err(Rejection::Quota(_))));
    assert_eq!((client.store.take_kept_response(), client.store.last_execution()), (None, None));
}

proptest! {
    /// A window of 0 stands for a write without a check, as a member sends it during an upgrade.
    #[test]
    fn no_serial_number_is_executed_twice_and_no_new_one_is_refused(
        writes in prop::collection::vec((1..60_u64, 0..5_u64), 1..120),
    ) {
        let mut client = Client::new();
        let mut executed = BTreeSet::new();
        let (mut refused_through, mut is_converted) = (0, false);
        for (serial, window) in writes {
            let before = client.store.revision();
            let _ = match window {
                0 => client.once(serial, put("a")).map(drop),
                _ => client.checked(serial, window, put("a")).map(drop),
            };
            let is_new = serial > refused_through && executed.insert(serial);
            prop_assert_eq!(client.store.revision() - before, i64::from(is_new));
            is_converted |= is_new && window > 0;
            if is_new && !is_converted {
                refused_through = refused_through.max(serial.saturating_sub(SESSION_WINDOW));
            }
        }
        client.restart();
    }
}
