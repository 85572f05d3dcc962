//! Admission control for writes, which bounds the bytes in flight.
//!
//! Writes are executed in the order of the leader's log, and the leader accepts only a limited
//! number of uncommitted bytes. A client with many large writes could take all of that capacity. So
//! each member keeps only a small amount in flight, and the remaining writes wait in a queue that
//! is fair by bytes. On slow links, the `write_window` lowers that amount further.

use std::time::Duration;

use tenure_store::{Command, KeyCommand, RequestOp, TxnRequest};
use tokio::time::Instant;

use super::fair_queue::{FairQueue, Permit, Policy};
use super::memory_budget::Usage;
use crate::error::{Error, Limit};

/// Limit on the writes that one member has in flight, as the sum of their `cost` in bytes. A single
/// write may exceed it. Eight members at this limit together stay below the leader's limit on
/// uncommitted entries.
pub(super) const MAX_BYTES: usize = 15 << 19;
/// The fixed number of bytes that admission control charges for each write, in addition to its
/// size.
const WRITE_BYTES: usize = 1 << 10;
/// The number of bytes that admission control charges for each key range that a write compares or
/// deletes. A range may have many keys, and no other write is applied while it is processed.
const RANGE_BYTES: usize = 64 << 10;
/// Maximum time that a write waits for admission. It is then rejected, and is certainly not
/// executed.
pub(super) const MAX_WAIT: Duration = Duration::from_secs(5);
/// The size from which a transaction that is still arriving is assumed to be a write, and may be
/// shed before it is decoded.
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

/// Returns the number of bytes that admission control charges for a command: its size on the wire
/// (`size_bytes`), a fixed overhead, and a surcharge for the key ranges that it compares or
/// deletes.
pub(crate) fn cost(command: &Command, size_bytes: usize) -> usize {
    let ranges = match command {
        Command::Keys(KeyCommand::Txn(txn)) => ranges(txn),
        Command::Keys(KeyCommand::DeleteRange(delete)) => usize::from(!delete.range_end.is_empty()),
        _ => 0,
    };
    WRITE_BYTES + size_bytes + (ranges * RANGE_BYTES).min(MAX_BYTES / 2)
}

/// Counts the key ranges that a transaction compares or deletes. Ranges that it reads do not count,
/// because they are read later and delay no other write.
fn ranges(txn: &TxnRequest) -> usize {
    let compared = txn.compare.iter().filter(|compare| !compare.range_end.is_empty()).count();
    let in_operation = |operation: &RequestOp| match operation {
        RequestOp::DeleteRange(delete) => usize::from(!delete.range_end.is_empty()),
        RequestOp::Txn(txn) => ranges(txn),
        RequestOp::Range(_) | RequestOp::Put(_) | RequestOp::Unset => 0,
    };
    compared + txn.success.iter().chain(&txn.failure).map(in_operation).sum::<usize>()
}

/// The fair queue that admits the writes of all clients. Clones share the same queue.
#[derive(Clone)]
pub struct WriteAdmission(pub(crate) FairQueue);

impl WriteAdmission {
    pub(crate) fn new() -> WriteAdmission {
        WriteAdmission(FairQueue::new(POLICY))
    }

    /// The bytes that admission control has charged for the writes in flight, and the limit on
    /// them.
    pub fn usage(&self) -> Usage {
        self.0.usage()
    }

    /// Rejects a large request that is still arriving with [`Error::Overloaded`] if a write of its
    /// size would be shed now.
    ///
    /// Under overload, receiving every request in full would use all CPU time, and a rejection
    /// would then take seconds (ADR 28).
    ///
    /// After its first chunk, the request is rejected only if other writes of its connection are
    /// waiting. Otherwise every slow upload from an overloaded host would fail, because that host
    /// is over its limit at some point during the upload.
    pub fn check_arriving(&self, size_bytes: usize, is_first_chunk: bool) -> Result<(), Error> {
        let is_shed = size_bytes >= LARGE_BYTES && self.0.would_shed(size_bytes, !is_first_chunk);
        if is_shed { Err(self.0.refuse()) } else { Ok(()) }
    }

    /// Waits until a write with this [`cost`] may be proposed. `latency` returns the time that a
    /// write takes from then on.
    pub(crate) async fn admit(
        &self,
        cost: usize,
        latency: impl Fn() -> Duration,
    ) -> Result<Permit, Error> {
        match self.0.try_acquire(cost) {
            Some(permit) => Ok(permit),
            // Boxed, to keep the future small for the usual write that does not wait.
            None => Box::pin(self.wait(cost, latency)).await,
        }
    }

    /// Under a lasting overload, the oldest write is always one whose client is about to give up,
    /// and so none would succeed in time. Such a write therefore yields to all that have more time.
    /// It is not rejected, because the queue may be due to a stall that has just ended.
    async fn wait(&self, cost: usize, latency: impl Fn() -> Duration) -> Result<Permit, Error> {
        let permit = self.0.acquire(cost).await?;
        let response_at = Instant::now() + latency() * 3 / 2;
        match DEADLINE.try_with(|&deadline| deadline) {
            Ok(deadline) if deadline < response_at => self.0.defer(permit, deadline).await,
            Ok(_) | Err(_) => Ok(permit),
        }
    }
}

tokio::task_local! {
    /// The time at which the client of the current call gives up.
    static DEADLINE: Instant;
}

/// Runs `call`, and tells admission control that its client waits only until `deadline`.
pub fn with_deadline<F: Future>(deadline: Instant, call: F) -> impl Future<Output = F::Output> {
    DEADLINE.scope(deadline, call)
}

#[cfg(test)]
mod tests {
    use tenure_store::{Compare, Operand, PutRequest, Relation};

    use super::*;

    /// Returns the order in which waiting writes are admitted, given their timeouts in seconds. A
    /// write in flight takes ten seconds.
    async fn order_of_admission(timeouts: [u64; 3]) -> Vec<u64> {
        let admission = WriteAdmission::new();
        admission.0.set_window(1);
        let blocker = admission.admit(1, Duration::default).await.unwrap();
        let (sender, mut admitted) = tokio::sync::mpsc::unbounded_channel();
        for timeout in timeouts {
            let admission = admission.clone();
            let sender = sender.clone();
            let deadline = Instant::now() + Duration::from_secs(timeout);
            tokio::spawn(with_deadline(deadline, async move {
                let _permit = admission.admit(1, || Duration::from_secs(10)).await.unwrap();
                sender.send(timeout).unwrap();
            }));
            tokio::task::yield_now().await;
        }
        drop((blocker, sender));
        let mut order = Vec::new();
        while let Some(timeout) = admitted.recv().await {
            order.push(timeout);
        }
        order
    }

    #[tokio::test(start_paused = true)]
    async fn writes_that_would_miss_their_deadlines_go_last_and_the_most_hopeful_of_them_first() {
        assert_eq!(order_of_admission([20, 40, 30]).await, [20, 40, 30]);
        assert_eq!(order_of_admission([10, 40, 30]).await, [40, 30, 10]);
        assert_eq!(order_of_admission([8, 10, 9]).await, [10, 9, 8]);
    }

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
