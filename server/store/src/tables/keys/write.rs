//! Executes the operations of one command, in one new revision.

use std::any::Any;

use bytes::Bytes;

use crate::garbage::Garbage;
use crate::table::Applying;
use crate::table::Responses;
use crate::tables::keys::interval::Interval;
use crate::tables::keys::read::deferred_range::{DeferredRange, End};
use crate::tables::keys::read::range;
use crate::tables::keys::record::{Change, Record, read_ahead};
use crate::tables::keys::state::Keys;
use crate::tables::leases::Leases;
use crate::{
    Budget, DeleteRangeRequest, DeleteRangeResponse, KeyValue, OperationCounts, PutRequest,
    PutResponse, RangeRequest, RangeResponse, Rejection, ResponseOp, Revision, ValueError,
};

/// The total number of keys and bytes that a transaction may read while it is applied, if large
/// reads are deferred. Reads beyond this are executed only when their response is needed.
///
/// A session keeps only the reads that were not deferred, so the replicated state depends on which
/// reads fit a budget. A change of that needs a feature level. The test
/// `the_reads_that_a_session_keeps_are_those_of_the_first_release` pins the present rules.
pub(crate) const IMMEDIATE_READ_BUDGET: Budget = Budget { keys: 1024, bytes: 256 << 10 };

/// The number of MVCC records that a delete prefetches at a time. The records are scattered in
/// memory, so this lets their cache misses overlap.
const PREFETCH_RECORDS: usize = 64;

/// An executor for the operations of one command, whose changes all get the next revision.
///
/// The changes are visible in the state immediately, so everything that could fail must be checked
/// before a writer is created. Only a value may turn out to be unreadable; then the state must be
/// discarded.
pub(crate) struct Writer<'a> {
    keys: &'a mut Keys,
    changes: u32,
    operations: OperationCounts,
    responses: Responses,
    /// The number of keys and bytes that the transaction may still read before its reads are
    /// deferred; initially [`IMMEDIATE_READ_BUDGET`].
    small: Budget,
    /// The shared cell that receives the state at the end of the transaction, from which reads that
    /// were deferred are executed later; `None` if no read is deferred.
    end: Option<End>,
    garbage: Vec<Box<dyn Any + Send>>,
}

impl<'a> Writer<'a> {
    pub(crate) fn new(keys: &'a mut Keys, responses: Responses) -> Self {
        Self {
            keys,
            changes: 0,
            operations: OperationCounts::default(),
            responses,
            small: IMMEDIATE_READ_BUDGET,
            end: None,
            garbage: Vec::new(),
        }
    }

    /// The latest revision, as seen by a read or a response within the command.
    pub(crate) fn revision(&self) -> i64 {
        self.keys.revision() + i64::from(self.changes > 0)
    }

    /// Advances the revision if anything changed, and adds the counts of changes and operations to
    /// `applying`.
    pub(crate) fn finish(self, applying: &mut Applying) {
        if self.changes > 0 {
            self.keys.advance_revision();
        }
        let OperationCounts { ranges, puts, deletes, .. } = self.operations;
        applying.operations += OperationCounts {
            transactions: (ranges + puts + deletes > 1).into(),
            ..self.operations
        };
        applying.changes += self.changes;
        applying.work.changed_keys += u64::from(self.changes);
        applying.work.scanned_keys += (IMMEDIATE_READ_BUDGET.keys - self.small.keys) as u64;
    }

    /// Takes the memory that large deletes have released, so that it can be freed on another
    /// thread.
    pub(crate) fn take_garbage(&mut self) -> Option<Garbage> {
        let garbage = std::mem::take(&mut self.garbage);
        (!garbage.is_empty()).then(|| Garbage::new(garbage))
    }

    pub(crate) fn range(&mut self, request: &RangeRequest) -> Result<ResponseOp, ValueError> {
        self.operations.ranges += 1;
        let budget = match self.responses {
            Responses::All => Budget::UNLIMITED,
            // A value that cannot be read must not pause apply for the sake of a response.
            Responses::Small if request.sort_target == crate::SortTarget::Value => {
                return Ok(ResponseOp::Deferred(self.defer(request)));
            }
            Responses::Small => self.small,
            Responses::None => return Ok(ResponseOp::Range(RangeResponse::default())),
        };
        let Some(selection) = range::select_checked(self.keys, self.revision(), request, budget)?
        else {
            // A transaction with one large read probably has more, and each attempt would use up
            // the rest of the budget.
            self.small = Budget { keys: 0, bytes: 0 };
            return Ok(ResponseOp::Deferred(self.defer(request)));
        };
        let response = selection.into_response();
        self.small.keys = self.small.keys.saturating_sub(response.count as usize);
        self.small.bytes = self.small.bytes.saturating_sub(response.size_bytes());
        Ok(ResponseOp::Range(response))
    }

    fn defer(&mut self, request: &RangeRequest) -> DeferredRange {
        DeferredRange::new(
            self.end.get_or_insert_default().clone(),
            self.next_revision(),
            request.clone(),
        )
    }

    /// Hands the state at the end of the transaction to its deferred reads: the large reads that
    /// are executed later, when their response is needed.
    pub(crate) fn release_reads(&mut self) {
        if let Some(end) = self.end.take() {
            let mut keys = self.keys.clone();
            keys.values.forbid_reads = false;
            end.get_or_init(|| (keys, self.next_revision()));
        }
    }

    /// Executes a put, which must have passed [`check_put`]. Fails only if `ignore_value` needs a
    /// value that cannot be read.
    pub(crate) fn put(&mut self, request: &PutRequest) -> Result<PutResponse, ValueError> {
        self.operations.puts += 1;
        let next = self.next_revision();
        let newest = self.keys.newest(&request.key).cloned();
        let resident_bytes = self.keys.size_bytes() - self.keys.stored_value_bytes();
        let values = &mut self.keys.values;
        let kept = match &newest {
            Some(old) if request.ignore_value => Some(values.read(&old.find_value(values))?),
            _ => None,
        };
        let lease = if request.ignore_lease {
            newest.as_ref().and_then(Record::lease).unwrap_or(0)
        } else {
            request.lease
        };
        let value =
            values.put(next, kept.as_ref().unwrap_or(&request.value), lease != 0, resident_bytes);
        let old = newest.as_ref().map(Record::change);
        let change = match old {
            Some(Change::Put { create_revision, version, .. }) => {
                Change::Put { create_revision, version: version + 1, lease, value }
            }
            Some(Change::Delete) | None => {
                Change::Put { create_revision: next.main, version: 1, lease, value }
            }
        };
        self.keys.append(Record::new(next, &request.key, change, newest.as_ref()));
        self.changes += 1;
        let prev_kv = match &newest {
            Some(old) if request.prev_kv => old.key_value(&self.keys.values),
            _ => None,
        };
        Ok(PutResponse { revision: self.revision(), prev_kv })
    }

    pub(crate) fn delete_range(&mut self, request: &DeleteRangeRequest) -> DeleteRangeResponse {
        self.operations.deletes += 1;
        let interval = Interval::parse(&request.key, &request.range_end);
        let doomed: Vec<_> = self.keys.iter_latest(&interval).cloned().collect();
        self.delete(&doomed);
        let prev_kvs: Vec<KeyValue> = if request.prev_kv && self.responses != Responses::None {
            doomed.iter().filter_map(|old| old.key_value(&self.keys.values)).collect()
        } else {
            Vec::new()
        };
        let deleted = doomed.len() as i64;
        self.discard(doomed);
        DeleteRangeResponse { revision: self.revision(), deleted, prev_kvs }
    }

    /// Deletes the keys that are attached to a lease, in the order of the keys.
    pub(crate) fn delete_leased(&mut self, lease: i64) {
        let latest = |key: &Bytes| self.keys.latest(key).expect("a leased key is present").clone();
        let doomed: Vec<_> = self.keys.leased_keys(lease).map(latest).collect();
        self.operations.deletes += doomed.len() as u64;
        self.delete(&doomed);
        self.discard(doomed);
    }

    /// Adds a long list of deleted MVCC records to `self.garbage`, so that it can be freed on
    /// another thread. A short list, the usual case, is dropped at once.
    fn discard(&mut self, doomed: Vec<Record>) {
        if doomed.len() > IMMEDIATE_READ_BUDGET.keys {
            self.garbage.push(Box::new(doomed));
        }
    }

    /// Deletes the keys of the `doomed` records, which must be current and in key order.
    fn delete(&mut self, doomed: &[Record]) {
        if let Some(taken_out) = self.keys.take_out(doomed) {
            self.garbage.push(Box::new(taken_out));
        }
        let mut batch = self.keys.begin_tombstones(doomed.len());
        for some in doomed.chunks(PREFETCH_RECORDS) {
            read_ahead(some);
            for record in some {
                let tombstone =
                    Record::new(self.next_revision(), record.key(), Change::Delete, Some(record));
                self.keys.append_tombstone(record, tombstone, &mut batch);
                self.changes += 1;
            }
        }
        if let Some(replaced) = self.keys.end_tombstones(batch) {
            self.garbage.push(Box::new(replaced));
        }
    }

    fn next_revision(&self) -> Revision {
        Revision { main: self.keys.revision() + 1, sub: self.changes }
    }
}

/// Checks a put against the state, in etcd's order: its lease must exist, and with an `ignore_`
/// flag its key must exist.
pub(crate) fn check_put(
    keys: &Keys,
    leases: &Leases,
    request: &PutRequest,
) -> Result<(), Rejection> {
    if request.lease != 0 && !leases.contains(request.lease) {
        return Err(Rejection::LeaseNotFound);
    }
    if (request.ignore_value || request.ignore_lease) && keys.latest(&request.key).is_none() {
        return Err(Rejection::KeyNotFound);
    }
    Ok(())
}

/// Returns the number of bytes that a put with `ignore_value` copies from the state. They enlarge
/// the state without being in the log entry.
pub(crate) fn copied_bytes(keys: &Keys, request: &PutRequest) -> u64 {
    let old = request.ignore_value.then(|| keys.latest(&request.key)).flatten();
    old.map_or(0, |old| old.value().len() as u64)
}
