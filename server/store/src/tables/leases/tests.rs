//! The guarantees of leases: a lease never ends early, ends once, and its keys are deleted in one
//! revision.

use bytes::Bytes;

use super::*;
use crate::{Command, PutRequest, RangeRequest, Response, Store};

/// A test fixture: a store that applies entries at given times.
struct Log {
    store: Store,
    index: u64,
}

impl Log {
    fn new() -> Log {
        Log { store: Store::new(), index: 0 }
    }

    fn apply(&mut self, at_s: u64, command: &Command) -> Result<Response, Rejection> {
        self.index += 1;
        self.store.set_time(at_s * MICROS);
        let applied = self.store.apply(self.index, command);
        self.store.check_invariants();
        applied.result
    }

    fn lease(&mut self, at_s: u64, command: LeaseCommand) -> Result<Response, Rejection> {
        self.apply(at_s, &Command::Leases(command))
    }

    fn grant(&mut self, at_s: u64, id: i64, ttl_s: i64) {
        self.lease(at_s, LeaseCommand::Grant { id, ttl_s }).expect("it is new");
    }

    fn put(&mut self, key: &'static str, lease: i64) -> Result<Response, Rejection> {
        self.apply(0, &Command::put(PutRequest { key: key.into(), lease, ..PutRequest::default() }))
    }

    fn keys(&self) -> Vec<Bytes> {
        let all = RangeRequest {
            key: vec![0].into(),
            range_end: vec![0].into(),
            ..RangeRequest::default()
        };
        let kvs = self.store.snapshot().range(&all).expect("the present can be read").kvs;
        kvs.into_iter().map(|kv| kv.key).collect()
    }
}

#[test]
fn no_command_expires_a_lease_early() {
    let mut log = Log::new();
    log.grant(100, 7, 10);
    log.put("a", 7).expect("the lease is there");
    let expire = |log: &mut Log, at_s| log.lease(at_s, LeaseCommand::Expire { ids: vec![7, 8] });
    assert_eq!(log.store.next_lease_end_us(), Some(110 * MICROS));
    expire(&mut log, 109).expect("it is heard, and not believed");
    assert_eq!(log.keys(), ["a"]);
    // Lease 7 was renewed in time: at 110 it has not expired.
    let renewed = log.lease(109, LeaseCommand::Renew { ids: vec![7, 9] });
    assert_eq!(renewed, Ok(Response::Leases(LeaseResponse::Renewed(vec![10, 0]))));
    expire(&mut log, 110).expect("a renewal came before it");
    assert_eq!(log.keys(), ["a"]);
    assert_eq!(log.store.expired_leases(118 * MICROS), [0_i64; 0]);
    assert_eq!(log.store.expired_leases(119 * MICROS), [7]);
    expire(&mut log, 119).expect("now it is");
    assert_eq!((log.keys().len(), log.store.lease_count()), (0, 0));
    assert_eq!(log.lease(120, LeaseCommand::Revoke { id: 7 }), Err(Rejection::LeaseNotFound));
}

#[test]
fn keys_of_a_lease_are_deleted_in_one_revision_in_key_order() {
    let mut log = Log::new();
    log.grant(0, 1, 5);
    log.grant(0, 2, 5);
    for key in ["z", "a", "m"] {
        log.put(key, 1).expect("the lease is there");
    }
    // The key is attached to the lease of its last put, or to none.
    log.put("m", 2).expect("the lease is there");
    log.put("n", 2).expect("the lease is there");
    log.put("n", 0).expect("a put without a lease takes the key off it");
    assert_eq!(log.store.snapshot().leased_keys(2).collect::<Vec<_>>(), ["m"]);
    let before = log.store.revision();
    log.lease(1, LeaseCommand::Revoke { id: 1 }).expect("it is there");
    let events: Vec<_> = log.store.snapshot().changes(before + 1).expect("not compacted").collect();
    let gone: Vec<_> =
        events.iter().map(|event| (event.kv.key.clone(), event.kv.mod_revision)).collect();
    assert_eq!(gone, [(Bytes::from("a"), before + 1), (Bytes::from("z"), before + 1)]);
    assert_eq!(log.keys(), ["m", "n"]);
    // The lease has no keys: nothing changes.
    log.grant(2, 3, 5);
    let before = log.store.revision();
    log.lease(3, LeaseCommand::Revoke { id: 3 }).expect("it is there");
    assert_eq!(log.store.revision(), before);
    // If one entry ends two leases, each has its own revision.
    log.grant(3, 4, 1);
    log.put("4", 4).expect("the lease is there");
    log.lease(9, LeaseCommand::Expire { ids: vec![2, 4] }).expect("both are over");
    let events: Vec<_> = log.store.snapshot().changes(before + 2).expect("not compacted").collect();
    assert_eq!(
        events.iter().map(|event| event.kv.mod_revision).collect::<Vec<_>>(),
        [before + 2, before + 3]
    );
}

#[test]
fn invalid_lease_requests_are_rejected() {
    let mut log = Log::new();
    assert_eq!(log.put("a", 5), Err(Rejection::LeaseNotFound));
    log.grant(0, 5, 5);
    assert_eq!(log.lease(0, LeaseCommand::Grant { id: 5, ttl_s: 9 }), Err(Rejection::LeaseExists));
    let too_long = LeaseCommand::Grant { id: 5, ttl_s: MAX_TTL_S + 1 };
    assert_eq!(
        log.lease(0, too_long),
        Err(Rejection::TtlTooLarge),
        "before it is looked whether it is there"
    );
    let too_many = LeaseCommand::Expire { ids: vec![1; MAX_LEASES_IN_ENTRY + 1] };
    assert_eq!(log.lease(9, too_many), Err(Rejection::TooManyOps));
    // etcd accepts any number except 0.
    log.grant(0, -7, MAX_TTL_S);
    log.put("b", -7).expect("the lease is there");
    assert_eq!(log.store.snapshot().leases().map(|lease| lease.id).collect::<Vec<_>>(), [5, -7]);
}

#[test]
fn lease_commands_round_trip() {
    for command in [
        LeaseCommand::Grant { id: i64::MIN, ttl_s: MAX_TTL_S },
        LeaseCommand::Revoke { id: -1 },
        LeaseCommand::Renew { ids: vec![1, i64::MAX, -9] },
        LeaseCommand::Expire { ids: vec![] },
    ] {
        let mut bytes = Vec::new();
        let command = Command::Leases(command);
        command.encode(&mut bytes);
        let whole = Bytes::from(bytes);
        assert_eq!(Command::decode(&whole), Ok(command));
        for length in 0..whole.len() {
            assert!(Command::decode(&whole.slice(..length)).is_err(), "{length} bytes");
        }
    }
}

#[test]
fn checkpoint_restores_leases_and_their_keys() {
    let mut log = Log::new();
    for id in [3, -4, 9] {
        log.grant(10, id, 60 + id.abs());
    }
    log.put("a", 9).expect("the lease is there");
    for at_s in [71, 72] {
        log.store.set_time(at_s * MICROS);
        log.store.begin_lease_grace();
    }
    assert_eq!(log.store.next_lease_end_us(), Some(74 * MICROS));
    let written: Vec<u8> = crate::checkpoint::Writer::new(log.store.snapshot()).flatten().collect();
    let mut reader = crate::checkpoint::Reader::new();
    reader.push(&written).expect("it is sound");
    let mut restored = reader.finish().expect("it is whole");
    restored.check_invariants();
    assert_eq!(restored.state_hash(), log.store.state_hash());
    assert_eq!(restored.next_lease_end_us(), log.store.next_lease_end_us());
    restored.set_time(100 * MICROS);
    let index = restored.applied_index() + 1;
    let _ = restored.apply(index, &Command::Leases(LeaseCommand::Expire { ids: vec![9] }));
    assert_eq!(restored.key_count(), 0);
}
