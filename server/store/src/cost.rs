//! The cost model: the price of a command of either protocol, for admission control and write
//! rates. `docs/internals/design/admission.md` describes its use.
//!
//! A command uses three shared resources: the log, the thread that applies entries, and the space
//! of the state. Each is measured in bytes, and a command is charged for the one of which it uses
//! most (Ghodsi et al., "Dominant Resource Fairness", 2011). Prices are not replicated, so they
//! can change without a feature level.

use std::collections::BTreeSet;

use bytes::Bytes;

use crate::tables::keys::interval::Interval;
use crate::tables::keys::record::RECORD_OVERHEAD_BYTES;
use crate::tables::keys::txn::execute::needs_bytes;
use crate::tables::keys::write::{IMMEDIATE_READ_BUDGET, copied_bytes};
use crate::tables::znodes::{Kind, Op, TreeCommand, Write};
use crate::value::PAGE_BYTES;
use crate::{
    Command, Compare, DeleteRangeRequest, KeyCommand, LARGE_VALUE_BYTES, LeaseCommand,
    MAX_COMPARED_KEYS, MOVABLE_VALUE_BYTES, Operand, PutRequest, RangeRequest, Relation, RequestOp,
    Snapshot, SortTarget, TxnRequest, ValueRef, Work,
};

/// The price of one operation of a request, and of one changed key. The unit is the time that one
/// byte of an entry takes to be replicated and saved, which is about 8 ns.
const OPERATION_BYTES: u64 = 128;
/// The price of one key that a comparison or a read passes.
const SCANNED_KEY_BYTES: u64 = 8;
/// The number of passed keys that have the price of one sorted key.
const SORTED_KEY_WEIGHT: u64 = 8;
/// The number of compared bytes that have the price of one byte. Reading includes decompressing.
const COMPARED_BYTES_PER_BYTE: u64 = 2;
/// The approximate encoded size of an operation besides its keys and values.
const FRAMING_BYTES: u64 = 8;
/// Maximum number of keys that an estimate visits. For further keys, it assumes the worst.
const MAX_VISITED_KEYS: usize = 1024;
/// The same for the keys of a lease, which are only counted.
const MAX_COUNTED_KEYS: usize = 1 << 15;

/// The resources that a command uses, as estimated before it is proposed or counted afterwards.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Cost {
    log_bytes: u64,
    /// The number of comparisons and operations in all branches, and of later expiries.
    operations: u64,
    work: Work,
    acl_bytes: u64,
    uncertain_operations: u64,
    depends_on_state: bool,
}

impl Cost {
    /// Estimates the cost of a command. Without a `state`, every range counts as empty. With one,
    /// the estimate assumes that every comparison holds, and that both branches are executed.
    ///
    /// This does no I/O, and takes time in proportion to the size of the command.
    pub fn estimate(command: &Command, state: Option<&Snapshot>) -> Cost {
        let mut estimator = Estimator::new(state);
        estimator.command(command);
        let mut cost = estimator.cost;
        cost.work.scanned_keys = cost.work.scanned_keys.min(MAX_COMPARED_KEYS as u64);
        cost
    }

    /// Estimates the cost of a read. It does not count the sending of the response.
    pub fn of_range(range: &RangeRequest, state: &Snapshot) -> Cost {
        let mut estimator = Estimator::new(Some(state));
        estimator.read(range, state);
        estimator.cost
    }

    /// Estimates the cost of a read-only transaction like [`Self::of_range`].
    pub fn of_read_txn(txn: &TxnRequest, state: &Snapshot) -> Cost {
        let mut estimator = Estimator::new(Some(state));
        estimator.read_txn(txn, state);
        estimator.cost
    }

    /// Returns the cost of the same command, now that its `work` has been counted.
    #[must_use]
    pub fn settled(self, work: Work) -> Cost {
        Cost { work, uncertain_operations: 0, ..self }
    }

    /// The charge for the command, in bytes: the largest of its size in the log, the growth of the
    /// state, and the bytes that take as long to replicate as the command takes to apply.
    pub fn bytes(&self) -> u64 {
        self.log_bytes.max(self.work.added_bytes).max(self.apply_bytes())
    }

    /// The work of applying the command, in bytes that take as long to replicate.
    pub fn apply_bytes(&self) -> u64 {
        let Work { changed_keys, scanned_keys, compared_bytes, .. } = self.work;
        (self.operations + changed_keys) * OPERATION_BYTES
            + scanned_keys * SCANNED_KEY_BYTES
            + compared_bytes / COMPARED_BYTES_PER_BYTE
    }

    /// The growth of the state, including its history, in bytes.
    pub fn added_bytes(&self) -> u64 {
        self.work.added_bytes
    }

    /// The total size of the long ACLs that a command on znodes checks, in bytes.
    pub fn acl_bytes(&self) -> u64 {
        self.acl_bytes
    }

    /// The number of operations whose work may be multiplied by the writes that are applied first,
    /// such as the comparison of a range that is still empty.
    pub fn uncertain_operations(&self) -> u64 {
        self.uncertain_operations
    }

    /// Marks the estimate as [depending on the state](Self::depends_on_state). This is for commands
    /// on a tree that [has long ACLs](crate::znodes::Tree::has_long_acls).
    #[must_use]
    pub fn depending_on_state(self) -> Cost {
        Cost { depends_on_state: true, ..self }
    }

    /// Whether the estimate may be much higher with a state than without one.
    pub fn depends_on_state(&self) -> bool {
        self.depends_on_state
    }
}

/// The state of one pass over a command.
struct Estimator<'a> {
    state: Option<&'a Snapshot>,
    cost: Cost,
    unvisited_keys: usize,
    /// The values in files that comparisons have read so far. Each is read once.
    read_values: BTreeSet<ValueRef>,
    /// The paths of the znodes whose ACLs were checked so far. Each is checked once.
    checked_acls: BTreeSet<&'a [u8]>,
    has_read_range: bool,
}

impl<'a> Estimator<'a> {
    fn new(state: Option<&'a Snapshot>) -> Estimator<'a> {
        let (cost, read_values, checked_acls, has_read_range) = Default::default();
        Estimator {
            state,
            cost,
            unvisited_keys: MAX_VISITED_KEYS,
            read_values,
            checked_acls,
            has_read_range,
        }
    }

    fn read(&mut self, range: &RangeRequest, state: &Snapshot) {
        self.operation(0);
        let keys = state.state().keys();
        let count = keys.iter_latest(&Interval::parse(&range.key, &range.range_end)).len() as u64;
        let weight = if range.sort_target == SortTarget::Key { 1 } else { SORTED_KEY_WEIGHT };
        let is_page = range.sort_target == SortTarget::Key && range.limit > 0;
        let count = if is_page { count.min(range.limit as u64) } else { count };
        self.cost.work.scanned_keys += count * weight;
    }

    fn read_txn(&mut self, txn: &TxnRequest, state: &Snapshot) {
        txn.compare.iter().for_each(|compare| self.compare(compare));
        for operation in txn.success.iter().chain(&txn.failure) {
            match operation {
                RequestOp::Range(range) => self.read(range, state),
                RequestOp::Txn(txn) => self.read_txn(txn, state),
                RequestOp::Put(_) | RequestOp::DeleteRange(_) | RequestOp::Unset => {}
            }
        }
    }

    fn command(&mut self, command: &Command) {
        match command {
            Command::Keys(KeyCommand::Put(put)) => self.put(put),
            Command::Keys(KeyCommand::DeleteRange(delete)) => self.delete(delete),
            Command::Keys(KeyCommand::Txn(txn)) => self.txn(txn),
            Command::Leases(LeaseCommand::Grant { .. }) => {
                self.operation(0);
                self.later_expiry();
            }
            Command::Leases(LeaseCommand::Revoke { id }) => self.revoke(*id),
            Command::Znodes(TreeCommand::Batch(batch)) => {
                self.operation(batch.identities.iter().map(|identity| identity.id.len()).sum());
                batch.writes.iter().for_each(|write| self.znode_write(write));
            }
            Command::Sessions(once) => self.command(&once.command),
            Command::Keyed(command) => self.command(command),
            Command::AsUser(wrapped) => self.command(&wrapped.command),
            // These commands are rare, or a member sends them itself.
            Command::Keys(KeyCommand::Compact { .. })
            | Command::Leases(LeaseCommand::Renew { .. } | LeaseCommand::Expire { .. })
            | Command::Znodes(_)
            | Command::Cluster(_)
            | Command::Users(_)
            | Command::Quotas(_) => {
                let mut entry = Vec::new();
                command.encode(&mut entry);
                self.operation(entry.len());
            }
        }
    }

    fn operation(&mut self, size_bytes: usize) {
        self.cost.operations += 1;
        self.cost.log_bytes += FRAMING_BYTES + size_bytes as u64;
    }

    /// Prices an expiry in advance, because the leader proposes it on behalf of no user.
    fn later_expiry(&mut self) {
        self.cost.operations += 1;
    }

    fn add_uncertain_operation(&mut self) {
        self.cost.uncertain_operations += 1;
        self.cost.depends_on_state = true;
    }

    /// Adds `count` new versions of keys, whose keys and values have `bytes` in total.
    fn add_versions(&mut self, count: usize, bytes: u64) {
        self.cost.work.changed_keys += count as u64;
        self.cost.work.added_bytes += count as u64 * RECORD_OVERHEAD_BYTES + bytes;
    }

    /// Takes `count` from the keys that may still be visited. Returns whether there were enough.
    fn may_visit(&mut self, count: usize) -> bool {
        let left = self.unvisited_keys.checked_sub(count);
        self.unvisited_keys = left.unwrap_or(self.unvisited_keys);
        left.is_some()
    }

    fn txn(&mut self, txn: &TxnRequest) {
        self.operation(0);
        txn.compare.iter().for_each(|compare| self.compare(compare));
        for operation in txn.success.iter().chain(&txn.failure) {
            match operation {
                RequestOp::Put(put) => self.put(put),
                RequestOp::DeleteRange(delete) => self.delete(delete),
                RequestOp::Txn(txn) => self.txn(txn),
                RequestOp::Range(range) => self.read_in_write(range),
                RequestOp::Unset => self.operation(0),
            }
        }
    }

    /// Prices a read in a transaction that writes. Beyond a budget for the whole transaction, reads
    /// are deferred, and then queued like any other large read.
    fn read_in_write(&mut self, range: &RangeRequest) {
        self.operation(range.key.len() + range.range_end.len());
        if !range.range_end.is_empty() && !std::mem::replace(&mut self.has_read_range, true) {
            self.cost.work.scanned_keys += IMMEDIATE_READ_BUDGET.keys as u64;
        }
    }

    fn put(&mut self, put: &PutRequest) {
        let size_bytes = put.key.len() + put.value.len();
        self.operation(size_bytes);
        self.add_versions(1, size_bytes as u64);
        if put.lease != 0 {
            self.later_expiry();
        }
        if put.ignore_value {
            self.add_uncertain_operation();
            let copied = self.state.map(|state| copied_bytes(state.state().keys(), put));
            self.cost.work.added_bytes += copied.unwrap_or(0);
        }
    }

    /// Prices a delete. Its work is certain enough, because a key can be deleted only once, and the
    /// write in flight that creates the key has paid as much.
    fn delete(&mut self, DeleteRangeRequest { key, range_end, .. }: &DeleteRangeRequest) {
        self.operation(key.len() + range_end.len());
        if range_end.is_empty() {
            return self.add_versions(1, key.len() as u64);
        }
        self.cost.depends_on_state = true;
        let Some(state) = self.state else { return };
        let records = state.state().keys().iter_latest(&Interval::parse(key, range_end));
        self.add_tombstones(records.len(), records.map(|record| record.key().len()));
    }

    fn revoke(&mut self, lease: i64) {
        self.operation(0);
        self.cost.depends_on_state = true;
        let Some(state) = self.state else { return };
        let mut count = state.leased_keys(lease).take(MAX_COUNTED_KEYS).count();
        if count == MAX_COUNTED_KEYS {
            count = state.state().keys().leased_key_count();
        }
        self.add_tombstones(count, state.leased_keys(lease).map(Bytes::len));
    }

    /// Adds `count` tombstones. The first few of their `key_lengths` stand for all.
    fn add_tombstones(&mut self, count: usize, key_lengths: impl Iterator<Item = usize>) {
        let sampled = count.min(self.unvisited_keys.max(1));
        self.may_visit(sampled);
        let sampled_bytes: usize = key_lengths.take(sampled).sum();
        let key_bytes = (sampled_bytes as u64 * count as u64).checked_div(sampled as u64);
        self.add_versions(count, key_bytes.unwrap_or(0));
    }

    fn compare(&mut self, compare: &Compare) {
        let operand = if let Operand::Value(value) = &compare.operand { Some(value) } else { None };
        let operand_bytes = operand.map_or(0, Bytes::len);
        self.operation(compare.key.len() + compare.range_end.len() + operand_bytes);
        let is_equality = matches!(compare.relation, Relation::Equal | Relation::NotEqual);
        if compare.range_end.is_empty() && (operand.is_none() || is_equality) {
            // A value is read from its file only if it has the length of the operand.
            let page_bytes = if operand_bytes >= MOVABLE_VALUE_BYTES { PAGE_BYTES } else { 0 };
            self.cost.work.compared_bytes += page_bytes.max(operand_bytes as u64);
            self.cost.work.scanned_keys += 1;
            return;
        }
        self.cost.depends_on_state = true;
        if !compare.range_end.is_empty() {
            self.add_uncertain_operation();
        }
        let Some(state) = self.state else { return };
        let keys = state.state().keys();
        let records = keys.iter_latest(&Interval::parse(&compare.key, &compare.range_end));
        let count = records.len();
        self.cost.work.scanned_keys += count as u64;
        let Some(operand) = operand else { return };
        if !self.may_visit(count) {
            let most_bytes = (MAX_COMPARED_KEYS * LARGE_VALUE_BYTES) as u64;
            // Small values take a page each, and a value in a file has at least 128 bytes.
            let stored_bytes = keys.stored_value_bytes();
            let reads = (count as u64).min(stored_bytes / MOVABLE_VALUE_BYTES as u64);
            let bytes = (count * operand_bytes) as u64 + stored_bytes + reads * PAGE_BYTES;
            self.cost.work.compared_bytes = (self.cost.work.compared_bytes + bytes).min(most_bytes);
            return;
        }
        for record in records {
            self.cost.work.compared_bytes += record.value().len().min(operand_bytes) as u64;
            if let Some(value) = record.reference()
                && record.is_on_disk(&keys.values)
                && needs_bytes(value, compare.relation, operand)
                && self.read_values.insert(value)
            {
                self.cost.work.compared_bytes += value.read_bytes();
            }
        }
    }

    fn znode_write(&mut self, write: &Write) {
        if let Write::Import(step) = write {
            let mut encoded = Vec::new();
            step.encode(&mut encoded);
            self.operation(encoded.len());
        }
        for op in write.ops() {
            self.operation(op.size_bytes());
            self.cost.work.changed_keys += 1;
            self.cost.work.added_bytes += op.created_bytes();
            let node = self.state.and_then(|state| state.tree().get(op.authorizing_path()?));
            if let Some(node) = node.filter(|node| self.checked_acls.insert(node.path())) {
                let bytes = node.acl_bytes() as u64;
                self.cost.work.compared_bytes += bytes;
                self.cost.acl_bytes += if bytes >= PAGE_BYTES { bytes } else { 0 };
            }
            if matches!(op, Op::Create { kind, .. } if *kind != Kind::Persistent) {
                self.later_expiry();
            }
        }
        if write.may_add_quota() {
            // A new quota takes a pass over its subtree.
            self.add_uncertain_operation();
            let nodes = self.state.map_or(0, |state| state.tree().node_count());
            self.cost.work.changed_keys += nodes as u64;
        }
    }
}
