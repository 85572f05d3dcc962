//! Tests of the table of sessions and idempotency keys, and of its layouts.

use std::num::{NonZeroU32, NonZeroU64};

use bytes::Bytes;
use proptest::prelude::*;
use tenure_raft::{ClusterTime, Index};

use super::{KEY_BYTES, KeyLimits, Once, SavedKeys, Seen, SessionId, SessionLimits, SessionTable};
use crate::LibraryLevel;

const LEVELS: [LibraryLevel; 2] = [LibraryLevel::FIRST, LibraryLevel::SECOND];
const SECOND: u64 = 1_000_000;

fn id(opened_at: u64) -> SessionId {
    SessionId::new(Index(opened_at), 7)
}

fn at(index: u64, time: u64) -> (Index, ClusterTime) {
    (Index(index), ClusterTime(time))
}

/// A key of `owner`, who is nobody if 0, for the request with this fingerprint.
fn key(hash: u128, owner: u64, fingerprint: u64) -> Once {
    let (owner, fingerprint) = (NonZeroU64::new(owner), NonZeroU64::new(fingerprint));
    Once { fingerprint, owner, ..Once::new(SessionId::of_key(hash), 0) }
}

fn limited(limits: SessionLimits) -> SessionTable {
    SessionTable::new(Some(limits))
}

fn reloaded(
    table: &SessionTable,
    level: LibraryLevel,
    earlier: Option<(Index, &SessionTable)>,
) -> SessionTable {
    let (since, earlier) = earlier.unzip();
    let mut bytes = Vec::new();
    table.save(level, since.unwrap_or(Index(0)), &mut bytes).expect("it is saved");
    let mut input = &bytes[..];
    let loaded = SessionTable::load(table.limits, level, earlier, &mut input).expect("it loads");
    assert!(input.is_empty());
    loaded
}

fn assert_survives_a_checkpoint(table: &SessionTable) {
    assert!(LEVELS.iter().all(|&level| reloaded(table, level, None) == *table));
}

#[test]
fn the_least_recently_used_session_expires_and_is_not_taken_for_a_new_one() {
    let mut table = SessionTable::default();
    let limit = 1 << 16;
    let output = Bytes::from_static(b"output");
    let uses = (1..=limit).map(|at| (at, at + 1)).chain([(1, limit + 2), (limit + 2, limit + 3)]);
    for (opened_at, index) in uses {
        let output = (opened_at != 3).then(|| output.clone());
        table.record(&Once::new(id(opened_at), 5), at(index, index), output);
    }
    let seen = |opened, sequence| table.seen(&Once::new(id(opened), sequence), at(limit + 9, 0));
    assert_eq!(
        [seen(1, 4), seen(1, 5), seen(1, 6)],
        [Seen::Expired, Seen::Applied(Some(&output)), Seen::New]
    );
    assert_eq!(
        [seen(2, 5), seen(2, 6), seen(3, 5)],
        [Seen::Expired, Seen::Expired, Seen::Applied(None)]
    );
    assert_eq!([seen(limit + 8, 0), seen(limit + 9, 0)], [Seen::New, Seen::Expired]);
    assert_survives_a_checkpoint(&table);
}

#[test]
fn sessions_from_before_the_limits_age_from_then_on() {
    let mut table = SessionTable::default();
    table.record(&Once::new(id(1), 1), at(2, 5), None);
    assert!(!table.has_expired(ClusterTime(u64::MAX)));
    assert_eq!(table.seen(&key(1, 0, 0), at(3, 5)), Seen::KeysUnsupported);
    let limits = SessionLimits { session_expiry_us: 10, ..SessionLimits::DEFAULT };
    table.set_limits(limits, ClusterTime(100));
    table.record(&key(1, 0, 0), at(3, 101), Some("key".into()));
    assert_survives_a_checkpoint(&table);
    assert_eq!([109, 110].map(|now| table.has_expired(ClusterTime(now))), [false, true]);
}

#[test]
fn only_two_different_fingerprints_are_a_mismatch() {
    for first in [Once::new(id(1), 1), key(1, 0, 0)] {
        let with = |fingerprint| Once { fingerprint: NonZeroU64::new(fingerprint), ..first };
        for (stored, offered, is_retry) in [(1, 1, true), (1, 2, false), (0, 2, true), (1, 0, true)]
        {
            let mut table = limited(SessionLimits::DEFAULT);
            table.record(&with(stored), at(2, 0), None);
            let table = reloaded(&table, LibraryLevel::SECOND, None);
            let expected = if is_retry { Seen::Applied(None) } else { Seen::OtherRequest };
            assert_eq!(table.seen(&with(offered), at(3, 0)), expected);
        }
    }
}

#[test]
fn a_key_belongs_to_its_owner_but_a_retry_may_gain_or_lose_its_owner() {
    let mut table = limited(SessionLimits::DEFAULT);
    table.record(&key(1, 7, 5), at(1, 0), Some("of 7".into()));
    table.record(&key(2, 0, 5), at(2, 0), Some("of nobody".into()));
    let seen = |once| table.seen(&once, at(3, 0));
    assert_eq!([seen(key(1, 8, 5)), seen(key(1, 8, 6))], [Seen::New, Seen::New]);
    assert_eq!([seen(key(1, 0, 6)), seen(key(2, 8, 6))], [Seen::New, Seen::New]);
    assert_eq!(seen(key(1, 0, 5)), Seen::Applied(Some(b"of 7")));
    assert_eq!(seen(key(2, 8, 5)), Seen::Applied(Some(b"of nobody")));
}

#[test]
fn one_owner_cannot_take_all_space_and_no_key_makes_room() {
    let retention_s = NonZeroU32::MIN;
    let key_limits = Some(KeyLimits { retention_s, max_bytes: 100 * KEY_BYTES });
    let by_count = limited(SessionLimits { max_keys: 100, ..SessionLimits::DEFAULT });
    for (mut table, key_limits) in [(SessionTable::default(), key_limits), (by_count, None)] {
        let mut index = 0;
        let mut fill = |owner| {
            let first = index;
            loop {
                let once = Once { key_limits, ..key((index + 1).into(), owner, 1) };
                if table.seen(&once, at(index + 1, 0)) == Seen::Full {
                    return index - first;
                }
                index += 1;
                table.record(&once, at(index, 0), None);
            }
        };
        assert_eq!([fill(1), fill(2), fill(0), fill(3)], [80, 16, 4, 0]);
        assert_eq!(table.seen(&key(1, 1, 1), at(101, 0)), Seen::Applied(None));
    }
}

#[test]
fn a_key_keeps_its_own_retention_and_an_entry_removes_few_keys() {
    let mut table = SessionTable::default();
    let with = |hash: u64, seconds| {
        let limits =
            KeyLimits { retention_s: NonZeroU32::new(seconds).unwrap(), max_bytes: 1 << 30 };
        Once { key_limits: Some(limits), ..key(hash.into(), 0, 1) }
    };
    for index in 1..=1_000 {
        table.record(&with(index, if index == 999 { 5 } else { 1 }), at(index, 0), None);
    }
    assert_eq!(table.seen(&with(1, 1), at(1_001, SECOND - 1)), Seen::Applied(None));
    table.expire(ClusterTime(SECOND), LibraryLevel::SECOND);
    assert_eq!(table.key_usage().count, 1_000 - 256);
    assert_eq!(table.seen(&with(1_000, 9), at(1_001, SECOND)), Seen::New);
    (0..9).for_each(|_| table.expire(ClusterTime(SECOND), LibraryLevel::SECOND));
    assert_eq!(table.seen(&with(999, 1), at(1_001, 5 * SECOND - 1)), Seen::Applied(None));
    table.expire(ClusterTime(5 * SECOND), LibraryLevel::SECOND);
    assert!(table.is_empty());
}

proptest! {
    #[test]
    fn an_increment_turns_any_later_table_into_the_saved_one(
        commands in proptest::collection::vec((0..20_u128, 0..3_u64, 0..9_usize), 3..60),
        cuts in any::<[prop::sample::Index; 2]>(),
    ) {
        let limits = SessionLimits { key_expiry_us: 15, max_output_bytes: 30, ..SessionLimits::DEFAULT };
        let mut tables = vec![limited(limits)];
        for (index, (hash, owner, length)) in (1..).zip(commands) {
            let mut table = tables.last().unwrap().clone();
            table.expire(ClusterTime(index), LibraryLevel::SECOND);
            let once = if hash == 0 { Once::new(id(0), index) } else { key(hash, owner, 1) };
            if table.seen(&once, at(index, index)) == Seen::New {
                table.record(&once, at(index, index), (length > 0).then(|| vec![1; length].into()));
            }
            tables.push(table);
        }
        let mut cuts = cuts.map(|cut| cut.index(tables.len()));
        cuts.sort_unstable();
        let last = tables.last().unwrap();
        let earlier = (Index(cuts[0] as u64), &tables[cuts[1]]);
        let loaded = reloaded(last, LibraryLevel::SECOND, Some(earlier));
        prop_assert_eq!(loaded.key_usage(), last.key_usage());
        prop_assert_eq!(&loaded, last);
    }
}

#[test]
fn saved_keys_keep_their_outputs_and_the_rest_of_their_retention() {
    let retention_s = NonZeroU32::new(100).expect("not zero");
    let key_limits = Some(KeyLimits { retention_s, max_bytes: u64::MAX });
    let keys = [1, 2, 3, 4].map(|hash| Once { key_limits, ..key(hash, 5, 6) });
    let mut old = SessionTable::new(None);
    for (once, number) in keys.iter().zip(0..) {
        old.record(once, at(1000 + number, number * 60 * SECOND), Some("output".into()));
    }
    let records = SavedKeys::new(&old, Index(1002)).records();
    let saved = SavedKeys::from_records(records).expect("they are valid");
    let mut table = SessionTable::new(None);
    saved.add_to(&mut table);
    let is_known = |time_s| {
        let now = at(saved.import_index().0 + 1, time_s * SECOND);
        keys.map(|once| table.seen(&once, now) == Seen::Applied(Some(b"output")))
    };
    assert_eq!(is_known(39), [false, true, true, false]);
    assert_eq!(is_known(40), [false, false, true, false]);
    assert_eq!(is_known(100), [false; 4]);
    assert!(SavedKeys::from_records([Bytes::from_static(&[0; 71])]).is_none());
}
