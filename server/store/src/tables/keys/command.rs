//! The commands on keys: how each is applied, and an estimate of its work.

use crate::garbage::Garbage;
use crate::table::{Applying, Responses};
use crate::tables::keys::check::{Limits, check_delete_range, check_put, check_txn};
use crate::tables::keys::interval::Interval;
use crate::tables::keys::record::Record;
use crate::tables::keys::request::{
    Compare, DeleteRangeRequest, Operand, PutRequest, RangeRequest, RequestOp, TxnRequest,
};
use crate::tables::keys::response::{DeleteRangeResponse, PutResponse};
use crate::tables::keys::state::Keys;
use crate::tables::keys::txn::execute::{Comparisons, Plan};
use crate::tables::keys::txn::response::TxnResponse;
use crate::tables::keys::write::{self, Writer};
use crate::tables::leases::Leases;
use crate::{HasValues, Rejection, SortTarget, Value, ValueError};

/// A command that changes keys, or compacts their history.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KeyCommand {
    /// Writes one key.
    Put(PutRequest),
    /// Deletes the keys of a range.
    DeleteRange(DeleteRangeRequest),
    /// Evaluates comparisons, then runs one of two lists of operations, atomically.
    Txn(TxnRequest),
    /// Compacts the history below a revision.
    Compact {
        /// The oldest revision that stays readable.
        revision: i64,
        /// etcd's flag for waiting until the history is removed from the database. It has no effect
        /// here: files are always deleted in the background.
        physical: bool,
    },
}

/// The response to a [`KeyCommand`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KeyResponse {
    /// The response to a put.
    Put(PutResponse),
    /// The response to a delete.
    DeleteRange(DeleteRangeResponse),
    /// The response to a transaction.
    Txn(TxnResponse),
    /// The response to a compaction, which carries no data.
    Compact,
}

impl KeyCommand {
    /// Calls `visit` with each put, in any branch.
    pub(crate) fn for_each_put(&self, visit: &mut dyn FnMut(&PutRequest)) {
        match self {
            Self::Put(put) => visit(put),
            Self::Txn(txn) => for_each_put(txn, visit),
            Self::DeleteRange(_) | Self::Compact { .. } => {}
        }
    }

    /// Validates the command, without looking at the state.
    pub(crate) fn check(&self, limits: Limits) -> Result<(), Rejection> {
        match self {
            Self::Put(request) => check_put(request),
            Self::DeleteRange(request) => check_delete_range(request),
            Self::Txn(request) => check_txn(request, &limits),
            // Its revision is checked when it is applied.
            Self::Compact { .. } => Ok(()),
        }
    }

    /// Whether applying the command may read from a disk, or take more work than changing `count`
    /// small keys. `keeps_response` says that the response is kept for retries, so that its values
    /// must be read too.
    ///
    /// The check takes time in proportion to `count` at most. It ignores the effect of a
    /// transaction's writes on its later operations.
    pub(crate) fn is_heavy(&self, keys: &Keys, count: usize, keeps_response: bool) -> bool {
        let mut allowance = Allowance { keys, left: count, keeps_response };
        match self {
            Self::Put(request) => !allowance.takes_put(request),
            Self::DeleteRange(request) => !allowance.takes_delete(request),
            Self::Txn(request) => !allowance.takes_txn(request),
            // It walks the whole history, in which one revision may have millions of changes.
            Self::Compact { .. } => true,
        }
    }
}

fn for_each_put(txn: &TxnRequest, visit: &mut dyn FnMut(&PutRequest)) {
    for operation in txn.success.iter().chain(&txn.failure) {
        match operation {
            RequestOp::Put(put) => visit(put),
            RequestOp::Txn(txn) => for_each_put(txn, visit),
            RequestOp::Range(_) | RequestOp::DeleteRange(_) | RequestOp::Unset => {}
        }
    }
}

impl KeyResponse {
    /// Executes the reads that a transaction deferred when it was applied, and returns the complete
    /// response.
    ///
    /// # Errors
    ///
    /// Fails if a read sorts by value, and a value cannot be read.
    pub fn settled(self) -> Result<Self, ValueError> {
        match self {
            Self::Txn(response) => response.settled().map(Self::Txn),
            Self::Put(_) | Self::DeleteRange(_) | Self::Compact => Ok(self),
        }
    }
}

impl HasValues for KeyResponse {
    fn for_each_value(&mut self, visit: &mut dyn FnMut(&mut Value)) {
        match self {
            Self::Put(response) => response.for_each_value(visit),
            Self::DeleteRange(response) => response.for_each_value(visit),
            Self::Txn(response) => response.for_each_value(visit),
            Self::Compact => {}
        }
    }
}

/// Whether executing a read-only transaction may wait for a disk, not counting the loading of the
/// response's values. Examines about `count` keys at most, and assumes the worst for a larger
/// transaction.
pub(crate) fn reads_from_disk(keys: &Keys, request: &TxnRequest, count: usize) -> bool {
    fn needs_values(request: &TxnRequest) -> bool {
        request.compare.iter().any(|compare| matches!(compare.operand, Operand::Value(_)))
            || request.success.iter().chain(&request.failure).any(|op| match op {
                RequestOp::Range(request) => request.sort_target == SortTarget::Value,
                RequestOp::Txn(request) => needs_values(request),
                RequestOp::Put(_) | RequestOp::DeleteRange(_) | RequestOp::Unset => false,
            })
    }
    keys.stored_value_bytes() > 0
        && needs_values(request)
        && !Allowance { keys, left: count, keeps_response: false }.takes_txn(request)
}

impl Keys {
    /// Applies a command that has passed [`KeyCommand::check`]. A rejected command changes nothing.
    pub(crate) fn apply(
        &mut self,
        command: &KeyCommand,
        leases: &Leases,
        applying: &mut Applying,
    ) -> Result<KeyResponse, Rejection> {
        match command {
            KeyCommand::Put(request) => {
                write::check_put(self, leases, request)?;
                applying.admit_puts(write::copied_bytes(self, request))?;
                let mut writer = Writer::new(self, applying.responses);
                let response = writer.put(request)?;
                writer.finish(applying);
                Ok(KeyResponse::Put(response))
            }
            KeyCommand::DeleteRange(request) => {
                let mut writer = Writer::new(self, applying.responses);
                let response = writer.delete_range(request);
                applying.garbage = writer.take_garbage();
                writer.finish(applying);
                Ok(KeyResponse::DeleteRange(response))
            }
            KeyCommand::Txn(request) => {
                let mut comparisons = Comparisons::new(applying.max_compared_keys);
                let plan = Plan::new(self, leases, request, &mut comparisons);
                applying.work = comparisons.work;
                let plan = plan?;
                plan.copied_bytes(self).map_or(Ok(()), |bytes| applying.admit_puts(bytes))?;
                let mut writer = Writer::new(self, applying.responses);
                let response = plan.execute(&mut writer)?;
                applying.garbage = writer.take_garbage();
                writer.finish(applying);
                Ok(KeyResponse::Txn(response))
            }
            KeyCommand::Compact { revision, physical: _ } => {
                let before = self.clone();
                let result = self.compact(*revision).map(|()| KeyResponse::Compact);
                applying.garbage = Some(Garbage::new(vec![Box::new(before)]));
                result
            }
        }
    }
}

/// The effect of ending leases on the keys.
impl Keys {
    /// Deletes the keys that are attached to a lease, in one new revision. If the lease has no
    /// keys, the revision does not change.
    pub(crate) fn end_lease(&mut self, lease: i64, applying: &mut Applying) {
        let mut writer = Writer::new(self, Responses::None);
        writer.delete_leased(lease);
        applying.discard(writer.take_garbage());
        writer.finish(applying);
    }
}

/// The number of bytes that take as much work to copy or compare as one operation on a small key,
/// for estimates of a command's work.
pub(crate) const BYTES_PER_KEY: usize = 4096;

/// A work budget, counted in keys, for deciding whether a command may be slow to apply. Each
/// `takes` method subtracts the cost of an operation, and returns false if the budget is exceeded
/// or the operation may read from a disk.
struct Allowance<'a> {
    keys: &'a Keys,
    left: usize,
    /// Whether the response is kept for retries (of an exactly-once write), so that applying the
    /// command must load the response's values.
    keeps_response: bool,
}

impl Allowance<'_> {
    /// Charges the work for `count` keys to the remaining budget, `self.left`. Returns false if the
    /// budget is exceeded.
    fn takes(&mut self, count: usize) -> bool {
        let is_enough = count <= self.left;
        self.left = self.left.saturating_sub(count);
        is_enough
    }

    /// Charges a key range to the remaining work budget: its keys, and the bytes that are copied or
    /// compared, which `bytes` gives for each key. A request for a single key is free. Returns
    /// false if the budget is exceeded.
    fn takes_range(
        &mut self,
        key: &[u8],
        range_end: &[u8],
        bytes: impl Fn(&Record) -> usize,
    ) -> bool {
        if range_end.is_empty() {
            return true;
        }
        let records = self.keys.iter_latest(&Interval::parse(key, range_end));
        self.takes(records.len()) && self.takes(records.map(bytes).sum::<usize>() / BYTES_PER_KEY)
    }

    /// Whether an operation on a range needs no disk: `are_read` is false, so that it reads no
    /// values, or all values of the range are in memory. Scans the range, so the caller must first
    /// have limited its size with `takes_range`.
    fn is_in_memory(&self, are_read: bool, key: &[u8], range_end: &[u8]) -> bool {
        !are_read
            || !self
                .keys
                .iter_latest(&Interval::parse(key, range_end))
                .any(|record| record.is_on_disk(&self.keys.values))
    }

    fn takes_put(&mut self, request: &PutRequest) -> bool {
        self.takes(write::copied_bytes(self.keys, request) as usize / BYTES_PER_KEY)
            && self.is_in_memory(
                request.ignore_value || request.prev_kv && self.keeps_response,
                &request.key,
                b"",
            )
    }

    fn takes_read(&mut self, request: &RangeRequest) -> bool {
        let are_read = self.keeps_response || request.sort_target == SortTarget::Value;
        self.takes_range(&request.key, &request.range_end, |_| 0)
            && self.is_in_memory(are_read, &request.key, &request.range_end)
            // Finding out which values of an old revision are on disk may take as long as the read
            // itself, so assume that some are.
            && !(are_read && request.revision > 0)
    }

    /// Charges a delete to the remaining work budget, including the bytes of its keys, which the
    /// tombstones copy. Returns false if the budget is exceeded, or if the delete may read from a
    /// disk.
    fn takes_delete(&mut self, request: &DeleteRangeRequest) -> bool {
        self.takes_range(&request.key, &request.range_end, |record| record.key().len())
            && self.is_in_memory(
                request.prev_kv && self.keeps_response,
                &request.key,
                &request.range_end,
            )
    }

    fn takes_compare(&mut self, compare: &Compare) -> bool {
        let bytes = if let Operand::Value(value) = &compare.operand { value.len() } else { 0 };
        self.takes_range(&compare.key, &compare.range_end, |_| bytes)
            && self.is_in_memory(
                matches!(compare.operand, Operand::Value(_)),
                &compare.key,
                &compare.range_end,
            )
    }

    /// Charges both branches of a transaction to the remaining work budget. Returns false if the
    /// budget is exceeded, or if a disk may be needed. Each comparison or operation after the first
    /// also counts as a key, because nested transactions may have a hundred thousand operations.
    fn takes_txn(&mut self, request: &TxnRequest) -> bool {
        let TxnRequest { compare, success, failure } = request;
        self.takes((compare.len() + success.len() + failure.len()).saturating_sub(1))
            && compare.iter().all(|compare| self.takes_compare(compare))
            && success.iter().chain(failure).all(|op| match op {
                RequestOp::Range(request) => self.takes_read(request),
                RequestOp::Put(request) => self.takes_put(request),
                RequestOp::DeleteRange(request) => self.takes_delete(request),
                RequestOp::Txn(request) => self.takes_txn(request),
                RequestOp::Unset => true,
            })
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::{Command, Store};

    #[test]
    fn only_commands_on_many_keys_are_heavy() {
        let mut store = Store::new();
        for index in 1..=10 {
            let key = Bytes::from(format!("key{index:02}"));
            let put = Command::put(PutRequest { key, ..PutRequest::default() });
            assert_eq!(store.apply(index, &put).changes, 1);
        }
        let delete = |key: &'static str, range_end: &'static str| DeleteRangeRequest {
            key: key.into(),
            range_end: range_end.into(),
            prev_kv: false,
        };
        let heavy = |command: Command, keys| store.is_heavy(&command, keys);
        let all = delete("key", "kez");
        assert!(
            heavy(Command::delete_range(all.clone()), 9)
                && !heavy(Command::delete_range(all.clone()), 10)
        );
        assert!(!heavy(Command::delete_range(delete("key01", "")), 0));
        let within =
            TxnRequest { success: vec![RequestOp::DeleteRange(all)], ..TxnRequest::default() };
        let twice = TxnRequest {
            success: vec![RequestOp::Txn(within.clone()), RequestOp::Txn(within)],
            ..TxnRequest::default()
        };
        assert!(heavy(Command::txn(twice.clone()), 20) && !heavy(Command::txn(twice), 21));
        assert!(heavy(Command::compact(1), usize::MAX));
        assert!(!heavy(Command::put(PutRequest::default()), 0));
    }
}
