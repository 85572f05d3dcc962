//! Property tests that compare the tree with a `BTreeMap`.

use std::collections::BTreeMap;

use bytes::Bytes;
use proptest::prelude::*;

use super::*;
use crate::Revision;
use crate::tables::keys::record::Change;

/// Returns the key for `number`. The keys have different lengths, and many share a prefix.
fn key(number: u16) -> Bytes {
    let text = match number % 4 {
        0 => format!("/registry/pods/{:05}", number / 4),
        1 => format!("/registry/pods/{:05}/status", number / 4),
        2 if number % 16 == 2 => format!("/about/as/much/as/fits/into/a/node{number:037}"),
        2 if number % 16 == 6 => format!("/far/more/in/common/than/fits/into/a/node/{number:040}"),
        2 => format!("/{number}"),
        _ => "\0".repeat(usize::from(number / 4 % 40)),
    };
    text.into()
}

fn record(number: u16, created: i64) -> Record {
    let change = Change::Put {
        create_revision: created,
        version: 1,
        lease: 0,
        value: crate::ValueView::Loaded(b""),
    };
    Record::new(Revision { main: created, sub: 0 }, &key(number), change, None)
}

#[derive(Debug, Clone)]
enum Step {
    /// Inserts `count` keys, whose numbers begin at `from` and are `step` apart.
    Insert {
        from: u16,
        count: u16,
        step: u16,
    },
    Remove {
        from: u16,
        count: u16,
        step: u16,
    },
}

fn step() -> impl Strategy<Value = Step> {
    let keys =
        || (any::<u16>(), 1..1500_u16, prop_oneof![Just(1), Just(4), Just(7919), any::<u16>()]);
    prop_oneof![
        3 => keys().prop_map(|(from, count, step)| Step::Insert { from, count, step }),
        2 => keys().prop_map(|(from, count, step)| Step::Remove { from, count, step }),
    ]
}

fn numbers(from: u16, count: u16, step: u16) -> impl Iterator<Item = u16> {
    (0..count).map(move |at| from.wrapping_add(at.wrapping_mul(step)))
}

fn check_reads(tree: &Tree, list: &BTreeMap<Bytes, Record>, start: &[u8], end: &[u8]) {
    for interval in [Interval::Span(start, end), Interval::From(start), Interval::Point(start)] {
        let is_inside = |key: &[u8]| match interval {
            Interval::Point(only) => key == only,
            Interval::Span(start, end) => start <= key && key < end,
            Interval::From(start) => start <= key,
        };
        let expected: Vec<_> =
            list.values().filter(|record| is_inside(record.key())).cloned().collect();
        let found = tree.range(&interval);
        assert_eq!(found.len(), expected.len());
        assert!(found.eq(expected.iter()), "the records of an interval, in order");
        assert!(tree.descending(&interval).eq(expected.iter().rev()));
        let mut walk = tree.walk(&interval);
        assert_eq!(walk.len(), expected.len());
        for record in &expected {
            assert!(walk.peek() == Some(record), "the same, one after another");
            walk.pass();
        }
        assert!(walk.peek().is_none());
        for main in [0, 700, 1500, i64::MAX] {
            let older = || expected.iter().filter(|record| record.create_revision() < main);
            let found = || tree.existing(&interval, Revision { main, sub: 0 }, |_| unreachable!());
            assert!(found().eq(older()), "existing before {main}");
            assert_eq!(found().count(), older().count());
        }
        for order in [Order::FirstCreated, Order::LastCreated] {
            for created in [i64::MIN..=i64::MAX, 100..=200, i64::MIN..=-1] {
                let mut expected = expected.clone();
                expected.retain(|record| created.contains(&record.create_revision()));
                expected.sort_by_key(|record| match order {
                    Order::FirstCreated => record.create_revision(),
                    Order::LastCreated => -record.create_revision(),
                });
                assert!(
                    tree.by_creation(&interval, order, created).eq(expected.iter()),
                    "in the order of creation"
                );
            }
        }
    }
}

impl PartialEq for Record {
    fn eq(&self, other: &Self) -> bool {
        (self.revision(), self.key()) == (other.revision(), other.key())
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    #[test]
    fn tree_matches_a_btree_map(
        steps in proptest::collection::vec(step(), 1..12),
        bounds in any::<(u16, u16)>(),
    ) {
        let mut tree = Tree::default();
        let mut list = BTreeMap::new();
        for (at, step) in steps.iter().enumerate() {
            let before = tree.clone();
            let count_before = tree.len();
            match *step {
                Step::Insert { from, count, step } => {
                    for (number, created) in numbers(from, count, step).zip(at as i64 * 100..) {
                        let record = record(number, created);
                        let old = tree.insert(record.clone());
                        let expected = list.insert(Bytes::copy_from_slice(record.key()), record);
                        prop_assert_eq!(old, expected);
                    }
                }
                Step::Remove { from, count, step } => {
                    for number in numbers(from, count, step) {
                        prop_assert_eq!(tree.remove(&key(number)), list.remove(&key(number)));
                    }
                }
            }
            tree.check_invariants();
            let built = Tree::from_sorted(list.values().cloned().collect());
            built.check_invariants();
            prop_assert!(built.iter().eq(list.values()));
            if at % 2 == 1 {
                // The next steps change the bulk-built tree.
                tree = built;
            }
            prop_assert!(tree.iter().eq(list.values()));
            let start = key(bounds.0);
            let end = key(bounds.1);
            prop_assert!([&start, &end].iter().all(|key| tree.get(key) == list.get(*key)));
            check_reads(&tree, &list, &start, &end);
            before.check_invariants();
            prop_assert_eq!(before.iter().count(), count_before, "a clone stays as it was");
        }
    }
}
