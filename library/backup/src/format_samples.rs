//! Tests that the names and bytes of the backup's objects change only with their version.

use tenure_format_samples::{assert_unchanged, each_variant};
use tenure_raft::{ClusterTime, Entry, EntryId, Index, Payload, Term};
use tenure_replica::next_log_hash;

use crate::clock::{ClockSample, Span};
use crate::encryption::Encryption;
use crate::format::Log;
use crate::names::{BaseName, Directory, Lifetime, LogName, Name, Object, ReplayRecord};
use crate::point::{Timeline, Timestamp};

/// The position of the format's version in an object: after the magic.
const VERSION_OFFSET: usize = 8;

fn names() -> Vec<String> {
    let lifetime = Lifetime { uptime_ms: 1, retention_s: 2 };
    let time = Timestamp(1_800_000_000_000_003);
    let base = BaseName { index: 4, lifetime, time, cursor: 5, log_hash: 6, nonce: 7, parts: 8 };
    let log = LogName {
        last: 10,
        lifetime,
        time,
        after: 9,
        cursor: 11,
        hash_before: 12,
        log_hash: 13,
        earliest: Timestamp(time.0 - 14),
        latest: Timestamp(time.0 + 15),
        has_base: true,
        nonce: 16,
    };
    let objects = each_variant![
        Object::Base(_) => Object::Base(base),
        Object::Part { .. } => base.part(17),
        Object::Log(_) => Object::Log(log),
        Object::Replay(_) => Object::Replay(ReplayRecord { index: 18, time, is_ok: true }),
    ];
    let directory = Directory { timeline: Timeline(19), cluster_id: 20, history_id: 21 };
    objects.into_iter().map(|object| Name(directory, object).to_string()).collect()
}

#[test]
fn the_names_and_bytes_of_objects_change_only_with_their_version() {
    let entry = Entry {
        id: EntryId::new(Index(1), Term(2)),
        time: ClusterTime(3),
        payload: Payload::Command("command".into()),
    };
    let log_hash = next_log_hash(4, &entry);
    let log = Log {
        state_hash: Some(5),
        clock: ClockSample { term: Term(6), cluster_time: ClusterTime(7), time: Timestamp(8) },
        entries: vec![(entry, Span { earliest: Timestamp(9), latest: Timestamp(10) })],
    };
    let key = Encryption::from_key_file(&[b'1'; 64]).expect("a key");
    let objects = [Encryption::none(), key].map(|it| it.seal("name", [11; _], &log.encode()));
    let version = objects[0][VERSION_OFFSET];
    let mut parts = Vec::from(objects.map(Vec::from));
    parts.push(log_hash.to_le_bytes().into());
    parts.extend(names().into_iter().map(String::into_bytes));
    assert_unchanged("continuous-backup", version, parts);
}
