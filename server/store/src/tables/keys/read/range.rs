//! Reading a range: at a revision, filtered, sorted, limited.

use crate::tables::keys::interval::Interval;
use crate::tables::keys::read::by_value::by_value;
use crate::tables::keys::read::selection::Pairs;
use crate::tables::keys::record::{Change, Record};
use crate::tables::keys::state::Keys;
use crate::tables::keys::tree::{Order, Walk};
use crate::{
    Budget, RangeRequest, RangeResponse, Rejection, Revision, Selection, SortOrder, SortTarget,
    ValueError, Values,
};

/// The number of keys above which a read without filters or sorting streams its key-value pairs
/// directly from the tree, instead of first collecting them in a list.
const MAX_LISTED_KEYS: usize = 1024;
/// The number of keys of a budget that one generation counts as in a read at an old revision, which
/// follows several links for each.
const KEYS_PER_GENERATION: usize = 4;

/// Executes `request` on the table. `revision` is the latest revision: the table's own or, within a
/// transaction that has written, the revision being written.
pub(crate) fn range(
    keys: &Keys,
    revision: i64,
    request: &RangeRequest,
) -> Result<RangeResponse, Rejection> {
    let selection = select(keys, revision, request, Budget::UNLIMITED)?;
    Ok(selection.expect("without a limit nothing is given up").into_response())
}

/// Like [`range`], but only selects the MVCC records, without creating key-value pairs from them.
/// Returns `None` if the read might scan more keys or collect more bytes than `budget` allows.
pub(crate) fn select(
    keys: &Keys,
    revision: i64,
    request: &RangeRequest,
    budget: Budget,
) -> Result<Option<Selection>, Rejection> {
    if request.revision > revision {
        return Err(Rejection::FutureRevision);
    }
    let interval = Interval::parse(&request.key, &request.range_end);
    if request.revision <= 0 || request.revision == revision {
        let mut reading = Reading::new(keys, revision, request, budget);
        let present = keys.iter_latest(&interval);
        reading.count = Some(present.len());
        if budget == Budget::UNLIMITED && present.len() > MAX_LISTED_KEYS && is_in_place(request) {
            return Ok(Some(reading.select_in_place(keys.walk_latest(&interval))));
        }
        if wants_last_keys(request) {
            reading.cap = limit(request).saturating_add(1);
            return Ok(reading.select(keys.live.descending(&interval))?);
        }
        let Some(order) = creation_order(request) else { return Ok(reading.select(present)?) };
        reading.cap = limit(request).saturating_add(1);
        let max =
            if request.max_create_revision == 0 { i64::MAX } else { request.max_create_revision };
        let created = request.min_create_revision..=max;
        return Ok(reading.select(keys.iter_by_creation(&interval, order, created))?);
    }
    if request.revision < keys.compact_revision() {
        return Err(Rejection::Compacted);
    }
    // At an old revision there may be any number of keys that are deleted by now, and each needs a
    // search.
    if budget != Budget::UNLIMITED && !matches!(interval, Interval::Point(_)) {
        return Ok(None);
    }
    Ok(select_past(keys, revision, request, budget)?)
}

/// Like [`select`], for a read that is not part of a log entry, so that it need not give up in the
/// same cases as earlier releases. It also reads a range at an old revision if that range is small.
pub(crate) fn select_locally(
    keys: &Keys,
    request: &RangeRequest,
    budget: Budget,
) -> Result<Option<Selection>, Rejection> {
    let interval = Interval::parse(&request.key, &request.range_end);
    let is_past = (keys.compact_revision().max(1)..keys.revision()).contains(&request.revision);
    if is_past
        && !matches!(interval, Interval::Point(_))
        && keys.count_generations(&interval) <= budget.keys / KEYS_PER_GENERATION
    {
        return Ok(select_past(keys, keys.revision(), request, budget)?);
    }
    select(keys, keys.revision(), request, budget)
}

/// Reads at the request's revision, which must be neither compacted nor in the future.
fn select_past(
    keys: &Keys,
    revision: i64,
    request: &RangeRequest,
    budget: Budget,
) -> Result<Option<Selection>, ValueError> {
    let interval = Interval::parse(&request.key, &request.range_end);
    let change = Revision { main: request.revision + 1, sub: 0 };
    let count = count_unless_scanned(keys, request, change);
    let reading = Reading { count, ..Reading::new(keys, revision, request, budget) };
    reading.select(keys.iter_at(&interval, request.revision))
}

/// Like [`select`], for a read within a transaction that has passed [`check_revision`].
pub(crate) fn select_checked(
    keys: &Keys,
    revision: i64,
    request: &RangeRequest,
    budget: Budget,
) -> Result<Option<Selection>, ValueError> {
    select(keys, revision, request, budget).map_err(|rejection| match rejection {
        Rejection::Unreadable(error) => error,
        _ => panic!("revisions were checked before any write"),
    })
}

/// Reads the keys as they were just before `change`, in the middle of a transaction. `revision` is
/// the latest revision at that point.
pub(crate) fn select_before(
    keys: &Keys,
    change: Revision,
    revision: i64,
    request: &RangeRequest,
) -> Result<Selection, ValueError> {
    let interval = Interval::parse(&request.key, &request.range_end);
    let count = count_unless_scanned(keys, request, change);
    let reading = Reading { count, ..Reading::new(keys, revision, request, Budget::UNLIMITED) };
    Ok(reading
        .select(keys.iter_before(&interval, change))?
        .expect("without a limit nothing is given up"))
}

/// Counts the keys of the requested range just before `change`, unless the read visits them all.
fn count_unless_scanned(keys: &Keys, request: &RangeRequest, change: Revision) -> Option<usize> {
    let stops_early = request.count_only || fetch_cap(request) < usize::MAX;
    stops_early
        .then(|| keys.count_before(&Interval::parse(&request.key, &request.range_end), change))
}

/// Whether the response is simply the first keys of the range in key order, without a filter or a
/// sort, so that it can be read directly from the tree.
fn is_in_place(request: &RangeRequest) -> bool {
    !request.count_only && !has_filters(request) && is_in_order(request)
}

/// Whether the request asks for a limited number of keys from the end of its range.
fn wants_last_keys(request: &RangeRequest) -> bool {
    request.limit > 0
        && (request.sort_target, request.sort_order) == (SortTarget::Key, SortOrder::Descend)
}

/// Returns the sort order if the request asks for a limited number of keys, sorted by create
/// revision. Clients that wait for a lock or an election make such requests.
fn creation_order(request: &RangeRequest) -> Option<Order> {
    match (request.sort_target, request.sort_order) {
        _ if request.limit <= 0 || request.count_only => None,
        (SortTarget::Create, SortOrder::Ascend) => Some(Order::FirstCreated),
        (SortTarget::Create, SortOrder::Descend) => Some(Order::LastCreated),
        _ => None,
    }
}

/// Checks the revision of a read in a transaction as etcd does, before anything is executed. Unlike
/// outside of a transaction, a negative revision does not mean the latest one, but is rejected as
/// compacted if it is below the compact revision (-1 before the first compaction).
pub(crate) fn check_revision(keys: &Keys, request: &RangeRequest) -> Result<(), Rejection> {
    match request.revision {
        0 => Ok(()),
        revision if revision > keys.revision() => Err(Rejection::FutureRevision),
        revision if revision < keys.compact_revision() => Err(Rejection::Compacted),
        _ => Ok(()),
    }
}

/// The parameters for building the response to a range request from the MVCC records of its range.
struct Reading<'a> {
    values: &'a Values,
    request: &'a RangeRequest,
    /// The store's latest revision, for the response header.
    revision: i64,
    budget: Budget,
    /// The maximum number of MVCC records to collect.
    cap: usize,
    /// The number of keys in the range, if it is known. Otherwise the range is scanned to its end
    /// to count them.
    count: Option<usize>,
}

impl<'r> Reading<'r> {
    fn new(keys: &'r Keys, revision: i64, request: &'r RangeRequest, budget: Budget) -> Self {
        let cap = fetch_cap(request);
        Reading { values: &keys.values, request, revision, budget, cap, count: None }
    }

    fn select_in_place(&self, mut present: Walk) -> Selection {
        let count = present.len();
        let request = self.request;
        if request.limit > 0 {
            present.truncate(limit(request));
        }
        let more = present.len() < count;
        Selection::new(
            self.revision,
            count as i64,
            more,
            Pairs::in_place(present, request.keys_only, self.values),
        )
    }

    /// Filters, sorts and limits `present`, the MVCC records of the requested range. Returns `None`
    /// if it would scan more keys or collect more bytes than `self.budget` allows.
    fn select<'a>(
        &self,
        present: impl Iterator<Item = &'a Record>,
    ) -> Result<Option<Selection>, ValueError> {
        let Self { values, request, revision, budget, cap, .. } = *self;
        if request.count_only {
            let count = || present.take(budget.keys.saturating_add(1)).count();
            let count = self.count.or_else(|| Some(count()).filter(|count| *count <= budget.keys));
            return Ok(
                count.map(|count| Selection::new(revision, count as i64, false, Pairs::default()))
            );
        }
        let mut keys = 0;
        let mut bytes = 0;
        let mut records: Vec<Record> = Vec::new();
        for record in present {
            keys += 1;
            if records.len() < cap && (!has_filters(request) || passes_filters(record, request)) {
                bytes += record
                    .pair_bytes(request.keys_only && request.sort_target != SortTarget::Value);
                records.push(record.clone());
            }
            if keys > budget.keys || bytes > budget.bytes {
                return Ok(None);
            }
            if self.count.is_some() && records.len() == cap {
                break;
            }
        }
        sort(&mut records, request, values)?;
        let more = request.limit > 0 && records.len() > limit(request);
        if more {
            records.truncate(limit(request));
        }
        let count = self.count.unwrap_or(keys);
        Ok(Some(Selection::new(
            revision,
            count as i64,
            more,
            Pairs::new(records, request.keys_only, values),
        )))
    }
}

fn limit(request: &RangeRequest) -> usize {
    usize::try_from(request.limit).unwrap_or(usize::MAX)
}

/// Returns the number of key-value pairs to collect: the request's limit plus one, to know whether
/// there are more, or `usize::MAX` if the whole range is needed.
///
/// If a request has a sort target but no sort order, etcd collects only the first pairs in key
/// order, and sorts just those (unless a filter makes it look at all of them). This function does
/// the same. To get the first pairs by target, a client must also give a sort order.
fn fetch_cap(request: &RangeRequest) -> usize {
    let stops_early = match (request.sort_order, request.sort_target) {
        (SortOrder::None | SortOrder::Ascend, SortTarget::Key) => true,
        (SortOrder::None, _) => !has_filters(request),
        (SortOrder::Ascend | SortOrder::Descend | SortOrder::Unknown, _) => false,
    };
    if request.limit > 0 && stops_early { limit(request).saturating_add(1) } else { usize::MAX }
}

fn has_filters(request: &RangeRequest) -> bool {
    let RangeRequest {
        min_mod_revision,
        max_mod_revision,
        min_create_revision,
        max_create_revision,
        ..
    } = request;
    [min_mod_revision, max_mod_revision, min_create_revision, max_create_revision]
        .iter()
        .any(|&&filter| filter != 0)
}

/// The fields of a put's MVCC record that range requests sort and filter by.
struct Put {
    create_revision: i64,
    version: i64,
}

impl Put {
    fn from_record(record: &Record) -> Put {
        let Change::Put { create_revision, version, .. } = record.change() else {
            unreachable!("a pair that is present was put");
        };
        Put { create_revision, version }
    }
}

fn passes_filters(record: &Record, request: &RangeRequest) -> bool {
    let put = Put::from_record(record);
    let within =
        |revision, min, max| (min == 0 || revision >= min) && (max == 0 || revision <= max);
    within(record.revision().main, request.min_mod_revision, request.max_mod_revision)
        && within(put.create_revision, request.min_create_revision, request.max_create_revision)
}

/// Sorts the MVCC records as the request specifies. Pairs with equal sort targets stay in key order
/// (etcd does not define their order).
fn sort(
    records: &mut Vec<Record>,
    request: &RangeRequest,
    values: &Values,
) -> Result<(), ValueError> {
    if request.sort_target == SortTarget::Value {
        *records = by_value(records, request.sort_order == SortOrder::Descend, values)?;
        return Ok(());
    }
    let by_target = |a: &Record, b: &Record| match request.sort_target {
        SortTarget::Key | SortTarget::Unknown => a.key().cmp(b.key()),
        SortTarget::Version => Put::from_record(a).version.cmp(&Put::from_record(b).version),
        SortTarget::Create => {
            Put::from_record(a).create_revision.cmp(&Put::from_record(b).create_revision)
        }
        SortTarget::Mod => a.revision().main.cmp(&b.revision().main),
        SortTarget::Value => unreachable!("it is sorted above"),
    };
    match request.sort_order {
        _ if is_in_order(request) => {}
        SortOrder::Descend => records.sort_by(|a, b| by_target(b, a)),
        SortOrder::None | SortOrder::Ascend | SortOrder::Unknown => records.sort_by(by_target),
    }
    Ok(())
}

/// Whether the response is in ascending key order, in which the records are read, and so needs no
/// sort.
fn is_in_order(request: &RangeRequest) -> bool {
    request.sort_order != SortOrder::Descend
        && matches!(request.sort_target, SortTarget::Key | SortTarget::Unknown)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Command, PutRequest, Store};

    /// Returns a store with `count` keys whose names are unrelated to their order of creation, like
    /// the contenders for a lock.
    fn contenders(count: i64) -> Store {
        let mut store = Store::new();
        for number in 0..count {
            let key = format!("{:04}", number * 7919 % count).into();
            let put = Command::put(PutRequest { key, ..PutRequest::default() });
            assert!(store.apply(number as u64 + 1, &put).result.is_ok());
        }
        store
    }

    fn looked_at(store: &Store, request: &RangeRequest) -> usize {
        let enough = |keys: &usize| {
            let selected =
                store.snapshot().select_within(request, Budget { keys: *keys, bytes: usize::MAX });
            selected.expect("the revision is there").is_some()
        };
        (0..=1000).find(enough).expect("no more than the keys")
    }

    #[test]
    fn no_more_keys_are_looked_at_than_needed() {
        let store = contenders(1000);
        let all =
            RangeRequest { key: "0".into(), range_end: "\0".into(), ..RangeRequest::default() };
        let page = RangeRequest { limit: 10, ..all.clone() };
        assert_eq!(looked_at(&store, &page), 11, "one more says that there are more");
        assert_eq!(looked_at(&store, &RangeRequest { count_only: true, ..all.clone() }), 0);
        assert_eq!(looked_at(&store, &RangeRequest { sort_order: SortOrder::Descend, ..page }), 11);
        let sort_target = SortTarget::Create;
        let limit = 1;
        for sort_order in [SortOrder::Ascend, SortOrder::Descend] {
            let first = RangeRequest { limit, sort_order, sort_target, ..all.clone() };
            assert_eq!(looked_at(&store, &first), 2);
            // The contender before the one that was created at 500, as a lock's clients ask for it.
            let before = RangeRequest { max_create_revision: 499, ..first };
            assert_eq!(looked_at(&store, &before), 2);
            let found = store.snapshot().range(&before).expect("the latest revision");
            let expected = if sort_order == SortOrder::Ascend { 2 } else { 499 };
            assert_eq!(
                (found.kvs[0].create_revision, found.more, found.count),
                (expected, true, 1000)
            );
        }
        assert_eq!(looked_at(&store, &all), 1000);
    }

    #[test]
    fn a_read_is_aborted_only_when_it_exceeds_its_budget() {
        let mut store = Store::new();
        for number in 1..=100 {
            let key = format!("{number:03}").into();
            let put =
                Command::put(PutRequest { key, value: vec![7; 7].into(), ..PutRequest::default() });
            assert!(store.apply(number, &put).result.is_ok());
        }
        let all =
            RangeRequest { key: "0".into(), range_end: "2".into(), ..RangeRequest::default() };
        let snapshot = store.snapshot();
        let found = |request: &RangeRequest, keys, bytes| {
            let selected = snapshot
                .select_within(request, Budget { keys, bytes })
                .expect("the revision is there");
            selected.map(|selection| (selection.pairs.len(), selection.count))
        };
        assert_eq!(found(&all, 100, 1_000), Some((100, 100)));
        assert_eq!(found(&all, 99, 1_000), None);
        assert_eq!(found(&all, 100, 999), None);
        let keys_only = RangeRequest { keys_only: true, ..all.clone() };
        assert_eq!(found(&keys_only, 100, 300), Some((100, 100)));
        let count_only = RangeRequest { count_only: true, ..all.clone() };
        assert_eq!(found(&count_only, 100, 0), Some((0, 100)));
        assert_eq!(found(&count_only, 0, 0), Some((0, 100)), "they need not be looked at");
        let limited = RangeRequest { limit: 2, ..all.clone() };
        assert_eq!(found(&limited, 100, 30), Some((2, 100)), "one more than the limit is fetched");
        assert_eq!(found(&limited, 2, 30), None);
        let past = RangeRequest { revision: 50, ..all };
        assert_eq!(found(&past, 100, 1_000), None, "100 generations take more than 100 keys");
        assert_eq!(found(&past, 400, 1_000), Some((49, 49)));
        assert_eq!(found(&past, 400, 489), None);
        let budget = Budget { keys: 400, bytes: 1_000 };
        let in_entry = select(snapshot.keys(), snapshot.revision(), &past, budget);
        assert!(in_entry.is_ok_and(|it| it.is_none()), "apply defers it, as 0.1.0 does");
        let point = RangeRequest { key: "001".into(), range_end: "".into(), ..past };
        assert_eq!(found(&point, 1, 10), Some((1, 1)));
    }
}
