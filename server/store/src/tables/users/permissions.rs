//! The keys that a user may read and write: the union of the permissions of the user's roles.

use std::cmp::Ordering;

use bytes::Bytes;
use imbl::OrdMap;

use super::command::Permission;
use crate::tables::keys::interval::Interval;

/// The effective permissions of a user: the set of readable keys and the set of writable keys.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Permissions {
    pub(crate) reads: Spans,
    pub(crate) writes: Spans,
}

impl Permissions {
    /// Returns the union of the permissions of `roles`, which are looked up in `all`. Roles that do
    /// not exist allow nothing.
    pub(super) fn from_roles(
        roles: &[String],
        all: &OrdMap<String, Vec<Permission>>,
    ) -> Permissions {
        let permissions = || roles.iter().filter_map(|role| all.get(role.as_str())).flatten();
        Permissions {
            reads: Spans::from_permissions(permissions().filter(|permission| permission.reads)),
            writes: Spans::from_permissions(permissions().filter(|permission| permission.writes)),
        }
    }
}

/// A range of keys: its start (inclusive) and its end (exclusive), or `None` for no upper bound.
type Span = (Bytes, Option<Bytes>);

/// A set of keys, as sorted spans that neither overlap nor touch each other.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Spans(Vec<Span>);

impl Spans {
    fn from_permissions<'a>(permissions: impl Iterator<Item = &'a Permission>) -> Spans {
        let mut spans: Vec<Span> = permissions.map(span_of).collect();
        // Older versions of etcd have stored ranges that contain no key. To etcd, an empty first
        // key is beyond all others.
        spans
            .retain(|(start, end)| !start.is_empty() && end.as_ref().is_none_or(|end| start < end));
        spans.sort();
        let mut merged: Vec<Span> = Vec::with_capacity(spans.len());
        for (start, end) in spans {
            match merged.last_mut() {
                // Adjacent spans are merged, so that a range over both is allowed.
                Some((_, last)) if last.as_ref().is_none_or(|last| start <= *last) => {
                    if compare_ends(last.as_ref(), end.as_ref()).is_lt() {
                        *last = end;
                    }
                }
                _ => merged.push((start, end)),
            }
        }
        Spans(merged)
    }

    /// Whether all keys of an interval are in the set, whether they exist or not. An interval that
    /// ends before it begins counts as its first key, as in etcd.
    pub(crate) fn cover(&self, interval: &Interval<'_>) -> bool {
        let Some((_, end)) = self.span_with(interval.start()) else { return false };
        match (interval, end) {
            (_, None) | (Interval::Point(_), _) => true,
            (Interval::Span(start, wanted), Some(end)) => start >= wanted || *wanted <= &end[..],
            (Interval::From(_), Some(_)) => false,
        }
    }

    /// Returns the span that contains `key`, if any.
    pub(crate) fn span_with(&self, key: &[u8]) -> Option<&Span> {
        let after = self.0.partition_point(|(start, _)| &start[..] <= key);
        let span = self.0[..after].last()?;
        span.1.as_ref().is_none_or(|end| key < &end[..]).then_some(span)
    }
}

fn span_of(permission: &Permission) -> Span {
    let end = match Interval::parse(&permission.key, &permission.range_end) {
        // The next key after a key is the same one with a zero byte.
        Interval::Point(only) => Some([only, &[0]].concat().into()),
        Interval::Span(..) => Some(permission.range_end.clone()),
        Interval::From(_) => None,
    };
    (permission.key.clone(), end)
}

/// Compares the ends of two spans; `None`, for no upper bound, is the greatest.
fn compare_ends(one: Option<&Bytes>, other: Option<&Bytes>) -> Ordering {
    match (one, other) {
        (Some(one), Some(other)) => one.cmp(other),
        (one, other) => one.is_none().cmp(&other.is_none()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spans(permissions: &[(&'static str, &'static str)]) -> Spans {
        let permission = |&(key, range_end): &(&'static str, &'static str)| Permission {
            reads: true,
            writes: false,
            key: key.into(),
            range_end: range_end.into(),
        };
        Spans::from_permissions(permissions.iter().map(permission).collect::<Vec<_>>().iter())
    }

    fn covers(spans: &Spans, key: &str, range_end: &str) -> bool {
        spans.cover(&Interval::parse(key.as_bytes(), range_end.as_bytes()))
    }

    #[test]
    fn adjacent_ranges_are_merged_and_gaps_are_preserved() {
        let two = spans(&[("g", "m"), ("a", "g")]);
        assert!(covers(&two, "a", "m") && covers(&two, "f", "h"));
        assert!(!covers(&two, "a", "n") && !covers(&two, "m", "") && !covers(&two, "a", "\0"));
        let gap = spans(&[("a", "f"), ("g", "m")]);
        assert!(covers(&gap, "a", "f") && !covers(&gap, "a", "h") && !covers(&gap, "f", ""));
        let singles = spans(&[("a", ""), ("a\0", "")]);
        assert!(covers(&singles, "a", "a\0\0") && !covers(&singles, "a", "b"));
        let open = spans(&[("g", "\0"), ("a", "h"), ("b", "c")]);
        assert!(covers(&open, "a", "\0") && covers(&open, "z", ""));
    }

    /// Checks that a permission on a single key does not allow the range from that key to the end.
    /// This is the behaviour of etcd 3.7.3, which differs from that of 3.7.0 (GHSA-xg4h-6gfc-h4m8).
    #[test]
    fn a_single_key_allows_no_range_to_the_end() {
        let single = spans(&[("a", "")]);
        assert!(covers(&single, "a", "") && covers(&single, "a", "a\0"));
        assert!(!covers(&single, "a", "\0") && !covers(&single, "a\0", ""));
    }

    #[test]
    fn a_range_that_ends_before_it_begins_is_checked_by_its_first_key() {
        let some = spans(&[("b", "d")]);
        assert!(covers(&some, "c", "b") && covers(&some, "c", "a"));
        assert!(!covers(&some, "e", "c") && !covers(&some, "a", "a"));
    }

    mod properties {
        use proptest::prelude::*;

        use super::*;

        const KEYS: [&str; 6] = ["a", "a\0", "b", "c", "d", "\u{7f}"];
        const ENDS: [&str; 8] = ["", "\0", "a\0", "a\0\0", "b", "c", "d", "\u{7f}"];

        fn keys() -> impl Strategy<Value = (&'static str, &'static str)> {
            let ends = prop::sample::select(&ENDS[..]);
            (prop::sample::select(&KEYS[..]), ends)
                .prop_filter("a range", |(key, end)| end.is_empty() || *end == "\0" || key < end)
        }

        /// Returns all short keys over a small alphabet, for a brute-force check of each key of an
        /// interval.
        fn all_keys() -> Vec<String> {
            let parts = ["", "\0", "a", "b", "c", "d", "\u{7f}"];
            let pairs =
                parts.iter().flat_map(|one| parts.iter().map(move |two| format!("{one}{two}")));
            pairs
                .flat_map(|pair| [pair.clone(), pair + "\0\0"])
                .filter(|key| !key.is_empty())
                .collect()
        }

        fn is_in(key: &str, (start, end): (&str, &str)) -> bool {
            match end {
                "" => key == start,
                "\0" => key >= start,
                end => key >= start && key < end,
            }
        }

        proptest! {
            #[test]
            fn an_interval_is_covered_if_each_of_its_keys_is(
                granted in prop::collection::vec(keys(), 0..5),
                wanted in keys(),
            ) {
                let all = all_keys();
                let expected = all.iter().filter(|key| is_in(key, wanted)).all(|key| {
                    granted.iter().any(|&permission| is_in(key, permission))
                });
                prop_assert_eq!(covers(&spans(&granted), wanted.0, wanted.1), expected);
            }
        }
    }
}
