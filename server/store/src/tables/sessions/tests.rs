//! Tests of writes that a client retries because it has not received the response.

use super::*;
use crate::{Compare, Operand, PutRequest, RangeRequest, Relation, RequestOp, Store, TxnRequest};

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
