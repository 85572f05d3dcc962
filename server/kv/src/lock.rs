//! The wait queue of locks and elections, following etcd's recipe (`client/v3/concurrency`). This
//! module only builds the transactions and reads; the caller executes them and does the waiting.
//!
//! A *claim* is a position in the queue: the key `NAME/LEASE`, attached to that lease. The oldest
//! claim holds the lock or leads the election. Every other claim watches only its predecessor, so
//! that a release wakes one client (behaviour Z3). A claim's create revision increases from holder
//! to holder, and serves as the fencing token (behaviour Z4).
//!
//! A client may retry its call on any member and keep its claim, so several calls may share one
//! claim. Only the call that wrote the claim last may withdraw it. If a call reaches the front of
//! the queue and finds that another call has written the claim since, it rewrites the claim before
//! it responds. A cancelled call therefore cannot delete a lock that was granted to the client.

use bytes::Bytes;
use tenure_store::{
    Compare, DeleteRangeRequest, KeyValue, Operand, PutRequest, RangeRequest, Relation, RequestOp,
    ResponseOp, SortOrder, SortTarget, TxnRequest, TxnResponse,
};

/// Returns the key `NAME/LEASE`, which represents `lease` in the queue of the lock or election
/// `name`.
pub fn key(name: &[u8], lease: i64) -> Bytes {
    [name, format!("/{lease:x}").as_bytes()].concat().into()
}

/// Returns the key range, as `(key, range_end)`, that contains the keys of the holder and all
/// waiters of the lock or election `name`.
pub fn interval(name: &[u8]) -> (Bytes, Bytes) {
    // `0` is the byte that follows `/` in ASCII.
    ([name, b"/"].concat().into(), [name, b"0"].concat().into())
}

/// Builds the transaction that joins the queue of the lock `name`: it puts the key `NAME/LEASE` and
/// reads it back. Pass the response to [`Claim::from_response`].
///
/// If the key already exists, it keeps its position in the queue.
pub fn enqueue(name: &[u8], lease: i64, value: Bytes) -> TxnRequest {
    let key = key(name, lease);
    let put = PutRequest { key: key.clone(), value, lease, ..PutRequest::default() };
    let get = RangeRequest { key, ..RangeRequest::default() };
    TxnRequest {
        success: vec![RequestOp::Put(put), RequestOp::Range(get)],
        ..TxnRequest::default()
    }
}

/// Builds the request that reads the key of the holder of the lock `name`, which is the oldest key
/// in the lock's queue.
pub fn holder(name: &[u8]) -> RangeRequest {
    let (key, range_end) = interval(name);
    let sort_target = SortTarget::Create;
    let sort_order = SortOrder::Ascend;
    RangeRequest { key, range_end, sort_target, sort_order, limit: 1, ..RangeRequest::default() }
}

/// Builds the request that reads the key directly ahead of a waiter in the queue of the lock
/// `name`: the newest key whose create revision is below the waiter's `fencing_token`.
pub fn predecessor(name: &[u8], fencing_token: i64) -> RangeRequest {
    RangeRequest {
        sort_order: SortOrder::Descend,
        max_create_revision: fencing_token - 1,
        ..holder(name)
    }
}

/// Builds a transaction that executes `operation` only if the lock key `key` still exists with
/// `fencing_token` as its create revision.
pub fn if_held(key: Bytes, fencing_token: i64, operation: RequestOp) -> TxnRequest {
    if_equal(key, Operand::CreateRevision(fencing_token), operation)
}

/// Builds a transaction that releases a lock by deleting `key`, if the key's create revision is
/// still `fencing_token`.
pub fn release(key: Bytes, fencing_token: i64) -> TxnRequest {
    if_held(key.clone(), fencing_token, delete(key))
}

fn delete(key: Bytes) -> RequestOp {
    RequestOp::DeleteRange(DeleteRangeRequest { key, ..DeleteRangeRequest::default() })
}

fn if_equal(key: Bytes, operand: Operand, operation: RequestOp) -> TxnRequest {
    let compare =
        vec![Compare { key, range_end: Bytes::new(), relation: Relation::Equal, operand }];
    TxnRequest { compare, success: vec![operation], failure: Vec::new() }
}

/// A claim to a lock or election: the key that holds a client's position in the queue, as one lock
/// call sees it. Several calls with the same lease share the key.
#[derive(Clone, Debug)]
pub struct Claim {
    /// The key `NAME/LEASE`, which holds the client's position in the lock's queue.
    pub key: Bytes,
    /// The id of the lease that the key is attached to.
    pub lease: i64,
    /// The key's create revision, which determines its position in the lock's queue.
    pub fencing_token: i64,
    /// The revision at which the lock call that owns this `Claim` last wrote the key. This is the
    /// key's mod revision until another call with the same lease writes the key.
    written_at: i64,
    /// Whether it is certain that the client has not been granted the lock. Set if this lock call
    /// created the client's key, or saw another key ahead of it in the lock's queue. Valid only
    /// until another call with the same lease writes the key.
    is_unheld: bool,
}

/// The next action of a call that waits for a lock, as returned by [`Claim::next_step`].
#[derive(Clone, Debug)]
pub enum Step {
    /// Join the lock's queue again, because the waiter's key is gone: its lease has expired, or an
    /// earlier call with the same lease has deleted it.
    Enqueue,
    /// Wait until this key, which is directly ahead in the lock's queue, or the waiter's own key is
    /// deleted. Then read both keys again.
    WaitFor(Bytes),
    /// Execute this transaction, which writes the waiter's key again so that no other call with the
    /// same lease can withdraw it. If it succeeds, pass its revision to [`Claim::on_rewritten`] and
    /// grant the lock; otherwise join the queue again.
    Rewrite(TxnRequest),
    /// Grant the lock to the client.
    Grant,
}

impl Claim {
    /// Reads a client's position in a lock's queue from the response to the [`enqueue`]
    /// transaction, which was executed at `revision`.
    ///
    /// # Panics
    ///
    /// If `response` is not the response to an [`enqueue`] transaction.
    pub fn from_response(response: TxnResponse, revision: i64) -> Claim {
        let mut response = response.settled().expect("it sorts by no value");
        let Some(ResponseOp::Range(mut found)) = response.responses.pop() else {
            panic!("the last operation is a range");
        };
        let KeyValue { key, lease, create_revision, .. } =
            found.kvs.pop().expect("it was just written");
        let is_unheld = create_revision == revision;
        Claim { key, lease, fencing_token: create_revision, written_at: revision, is_unheld }
    }

    /// Decides what a call that waits for the lock does next. `own` is the waiter's own key-value
    /// pair, if it still exists, and `predecessor` is the pair directly ahead in the lock's queue,
    /// as read by [`predecessor`].
    ///
    /// Both must be read from the same state, which must be no older than this call's last write.
    pub fn next_step(&mut self, own: Option<KeyValue>, predecessor: Option<KeyValue>) -> Step {
        let Some(own) = own.filter(|own| own.create_revision == self.fencing_token) else {
            return Step::Enqueue;
        };
        if let Some(predecessor) = predecessor {
            self.is_unheld = true;
            return Step::WaitFor(predecessor.key);
        }
        if own.mod_revision == self.written_at {
            return Step::Grant;
        }
        // Another call has written the claim since, and may have granted the lock.
        self.is_unheld = false;
        let put = PutRequest {
            key: own.key,
            ignore_value: true,
            ignore_lease: true,
            ..PutRequest::default()
        };
        Step::Rewrite(if_held(self.key.clone(), self.fencing_token, RequestOp::Put(put)))
    }

    /// Records that the waiter's key was written again at `revision`, as [`Step::Rewrite`] had
    /// requested.
    pub fn on_rewritten(&mut self, revision: i64) {
        self.written_at = revision;
    }

    /// Whether the client certainly has not been granted the lock, so that a cancelled lock call
    /// may delete its key from the queue.
    ///
    /// If this is false, the call may still delete the key if a linearizable read finds a
    /// [`predecessor`].
    pub fn is_unheld(&self) -> bool {
        self.is_unheld
    }

    /// Builds a transaction that leaves the lock's queue by deleting the waiter's key, unless
    /// another lock call with the same lease has written the key since this call did.
    pub fn withdrawal(&self) -> TxnRequest {
        if_equal(self.key.clone(), Operand::ModRevision(self.written_at), delete(self.key.clone()))
    }
}

#[cfg(test)]
mod tests {
    use tenure_store::{Command, LeaseCommand, Operation, Store};

    use super::*;

    const NAME: &[u8] = b"lock";

    /// The state of a lock call. The test interleaves two calls with the same lease.
    #[derive(Clone)]
    enum Call {
        New,
        Reads(Claim),
        Rewrites(Claim, TxnRequest),
        Withdraws(Claim),
        Granted(i64),
        Ended,
    }

    fn execute(store: &mut Store, request: TxnRequest) -> (TxnResponse, i64) {
        let applied = store.apply(store.applied_index() + 1, &request.into());
        (
            TxnRequest::output(applied.result.expect("it is valid")).expect("a transaction"),
            store.revision(),
        )
    }

    fn first(store: &Store, request: &RangeRequest) -> Option<KeyValue> {
        store.snapshot().range(request).expect("the latest revision").kvs.pop()
    }

    fn own(store: &Store) -> Option<KeyValue> {
        first(store, &RangeRequest { key: key(NAME, 2), ..RangeRequest::default() })
    }

    fn step(store: &mut Store, call: Call, is_cancelled: bool, rewrites: bool) -> Option<Call> {
        let ahead = |claim: &Claim| first(store, &predecessor(NAME, claim.fencing_token));
        Some(match (call, is_cancelled) {
            (Call::New, false) => {
                let (response, revision) = execute(store, enqueue(NAME, 2, Bytes::new()));
                Call::Reads(Claim::from_response(response, revision))
            }
            (Call::Reads(claim) | Call::Rewrites(claim, _), true) => {
                if claim.is_unheld() || ahead(&claim).is_some() {
                    Call::Withdraws(claim)
                } else {
                    Call::Ended
                }
            }
            (Call::Reads(mut claim), false) => match claim.next_step(own(store), ahead(&claim)) {
                Step::Enqueue => Call::New,
                Step::WaitFor(_) => Call::Reads(claim),
                Step::Rewrite(request) if rewrites => Call::Rewrites(claim, request),
                Step::Rewrite(_) | Step::Grant => Call::Granted(claim.fencing_token),
            },
            (Call::Rewrites(claim, request), false) => {
                if execute(store, request).0.succeeded {
                    Call::Granted(claim.fencing_token)
                } else {
                    Call::New
                }
            }
            (Call::Withdraws(claim), false) => {
                execute(store, claim.withdrawal());
                Call::Ended
            }
            _ => return None,
        })
    }

    /// Explores every interleaving of the two lock calls for up to `depth` steps. Returns false if
    /// a call can report the lock as granted while its key is not first in the lock's queue.
    fn is_safe(store: &Store, calls: &[Call; 2], depth: usize, rewrites: bool) -> bool {
        let holder = first(store, &holder(NAME)).expect("a claim").create_revision;
        if calls.iter().any(|call| matches!(call, Call::Granted(token) if *token != holder)) {
            return false;
        }
        let by_call = |(at, is_cancelled): (usize, bool)| {
            let mut store = store.clone();
            let mut calls = calls.clone();
            let Some(next) = step(&mut store, calls[at].clone(), is_cancelled, rewrites) else {
                return true;
            };
            calls[at] = next;
            // A third client queues behind the claim that the two calls share.
            if own(&store).is_some() {
                execute(&mut store, enqueue(NAME, 3, Bytes::new()));
            }
            is_safe(&store, &calls, depth - 1, rewrites)
        };
        let by_release = || {
            let mut store = store.clone();
            own(&store).is_none()
                || !execute(&mut store, release(key(NAME, 1), 2)).0.succeeded
                || is_safe(&store, calls, depth - 1, rewrites)
        };
        depth == 0
            || [(0, false), (0, true), (1, false), (1, true)].into_iter().all(by_call)
                && by_release()
    }

    #[test]
    fn a_cancelled_call_never_takes_away_a_lock_that_its_retry_was_granted() {
        let mut store = Store::new();
        for id in 1..=3 {
            let _ = store.apply(id as u64, &Command::Leases(LeaseCommand::Grant { id, ttl_s: 5 }));
        }
        execute(&mut store, enqueue(NAME, 1, Bytes::new()));
        assert!(is_safe(&store, &[Call::New, Call::New], 8, true));
        assert!(!is_safe(&store, &[Call::New, Call::New], 8, false), "the rewrite is needed");
    }
}
