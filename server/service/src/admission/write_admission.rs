//! Bounds the writes in flight.
//!
//! Writes are executed in the order of the leader's log, and the leader accepts only so many bytes
//! at a time. A client with many large writes would take all of that. So each member has only a
//! little in flight, and the rest waits in a fair queue by bytes.

use std::time::Duration;

use tenure_store::{Command, KeyCommand, RequestOp, TxnRequest};

use super::fair_queue::{FairQueue, Permit, Policy};
use super::memory_budget::Usage;
use crate::error::{Error, Limit};

/// How much may be in flight; one write may be larger. Eight members together stay below the
/// leader's limit for uncommitted entries.
pub(super) const MAX_BYTES: usize = 15 << 19;
/// The cost of a write in addition to its bytes.
const WRITE_BYTES: usize = 1 << 10;
/// The cost of a range that a write compares or deletes: it may have many keys, and meanwhile no
/// other write is executed.
const RANGE_BYTES: usize = 64 << 10;
/// After this time a write is refused: it is certainly not executed.
pub(super) const MAX_WAIT: Duration = Duration::from_secs(5);
/// A transaction of this size is taken for a write before that can be known.
const LARGE_BYTES: usize = 256 << 10;

pub(super) const POLICY: Policy = Policy {
    limit: Limit::Writes,
    capacity: MAX_BYTES,
    // Load shedding bounds the queue.
    max_waiting: usize::MAX,
    max_wait: MAX_WAIT,
    credit: 1 << 20,
    is_long_lived: false,
};

/// What a command costs that took so many bytes on the wire.
pub(crate) fn cost(command: &Command, size_bytes: usize) -> usize {
    let ranges = match command {
        Command::Keys(KeyCommand::Txn(txn)) => ranges(txn),
        Command::Keys(KeyCommand::DeleteRange(delete)) => usize::from(!delete.range_end.is_empty()),
        _ => 0,
    };
    WRITE_BYTES + size_bytes + (ranges * RANGE_BYTES).min(MAX_BYTES / 2)
}

/// How many ranges a transaction compares or deletes. (What it reads is read later, and holds up
/// nobody.)
fn ranges(txn: &TxnRequest) -> usize {
    let compared = txn.compare.iter().filter(|compare| !compare.range_end.is_empty()).count();
    let in_operation = |operation: &RequestOp| match operation {
        RequestOp::DeleteRange(delete) => usize::from(!delete.range_end.is_empty()),
        RequestOp::Txn(txn) => ranges(txn),
        RequestOp::Range(_) | RequestOp::Put(_) | RequestOp::Unset => 0,
    };
    compared + txn.success.iter().chain(&txn.failure).map(in_operation).sum::<usize>()
}

/// The writes of all clients.
#[derive(Clone)]
pub struct WriteAdmission(pub(crate) FairQueue);

impl WriteAdmission {
    pub(crate) fn new() -> WriteAdmission {
        WriteAdmission(FairQueue::new(POLICY))
    }

    /// The bytes in flight.
    pub fn usage(&self) -> Usage {
        self.0.usage()
    }

    /// Refuses a large request that is still arriving, if as a write it would be shed now.
    /// Receiving all of them whole would take all CPU time, and a refusal would then take seconds
    /// (ADR 28).
    ///
    /// After its first chunk it is refused only if other writes of its connection wait: an
    /// overloaded host is over its limit at some moment of every slow upload.
    pub fn check_arriving(&self, size_bytes: usize, is_first_chunk: bool) -> Result<(), Error> {
        let is_shed = size_bytes >= LARGE_BYTES && self.0.would_shed(size_bytes, !is_first_chunk);
        if is_shed { Err(self.0.refuse()) } else { Ok(()) }
    }

    /// Waits until a write with this [`cost`] may be proposed.
    pub(crate) fn admit(&self, cost: usize) -> impl Future<Output = Result<Permit, Error>> {
        self.0.acquire(cost)
    }
}

#[cfg(test)]
mod tests {
    use tenure_store::{Compare, Operand, PutRequest, Relation};

    use super::*;

    #[test]
    fn range_comparisons_add_to_the_cost_of_a_transaction() {
        let range = Compare {
            key: "a".into(),
            range_end: "b".into(),
            relation: Relation::Equal,
            operand: Operand::Version(1),
        };
        let inner = TxnRequest { compare: vec![range.clone(); 10], ..TxnRequest::default() };
        let txn = TxnRequest {
            compare: vec![range; 10],
            failure: vec![RequestOp::Txn(inner)],
            ..TxnRequest::default()
        };
        assert_eq!(cost(&txn.into(), 100), WRITE_BYTES + 100 + 20 * RANGE_BYTES);
        assert_eq!(cost(&PutRequest::default().into(), 100), WRITE_BYTES + 100);
    }
}
