//! The lock for which lease clients contend, using the transactions and reads of the server's Lock
//! service (behaviours Z3 and Z4). A client queues for the lock by writing a claim: a key attached
//! to its lease. The key that the lock protects is written only with a valid fencing token.

use bytes::Bytes;
use tenure_kv::lock;
use tenure_store::{Command, KeyCommand, Operand, PutRequest, RangeRequest, RequestOp, Snapshot};

/// The name of the etcd lock for which the lease clients contend.
const NAME: &[u8] = b"lock";
/// The prefix of the keys that clients write to queue for the lock.
pub(crate) const CLAIMS: &str = "lock/";
/// The key that clients may write only while they hold the etcd lock.
pub(crate) const PROTECTED: &str = "protected";

/// A client's step in etcd's lock recipe.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LockStep {
    /// Queues the client for the lock by writing its claim, a key attached to its lease. An
    /// existing claim keeps its position in the queue.
    Claim,
    /// Reads the keys in the lock's queue, to find out whether the client holds the lock.
    Look,
    /// Writes the key that the lock protects, if the client's key in the lock's queue still exists.
    Write {
        /// The fencing token: the create revision of the client's key in the lock's queue.
        token: i64,
    },
    /// Releases the lock by deleting the client's key in the lock's queue.
    Release {
        /// The create revision of the client's key in the lock's queue.
        token: i64,
    },
}

/// A client's position among the contenders for the etcd lock, which are ordered by the create
/// revisions of their keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct QueuePosition {
    /// The create revision of the client's key in the lock's queue, which serves as the fencing
    /// token.
    pub(crate) token: i64,
    /// Whether the client's key is the oldest in the queue, so that the client holds the lock.
    pub(crate) is_first: bool,
}

impl LockStep {
    /// Builds this step's command for the client with the lease `lease`; `None` if the step only
    /// reads.
    pub(crate) fn to_command(self, lease: i64) -> Option<Command> {
        let claim = lock::key(NAME, lease);
        Some(Command::txn(match self {
            LockStep::Look => return None,
            LockStep::Claim => lock::enqueue(NAME, lease, Bytes::new()),
            LockStep::Write { token } => {
                let key = Bytes::from_static(PROTECTED.as_bytes());
                let value = token.to_string().into();
                lock::if_held(
                    claim,
                    token,
                    RequestOp::Put(PutRequest { key, value, ..PutRequest::default() }),
                )
            }
            LockStep::Release { token } => lock::release(claim, token),
        }))
    }

    /// Parses a command into its lease id and its lock step; `None` if the command is not a lock
    /// step.
    pub(crate) fn from_command(command: &Command) -> Option<(i64, LockStep)> {
        let Command::Keys(KeyCommand::Txn(txn)) = command else { return None };
        let (key, step) = match (&txn.compare[..], &txn.success[..]) {
            ([], [RequestOp::Put(put), RequestOp::Range(_)]) => (&put.key, LockStep::Claim),
            ([compare], [operation]) => match (&compare.operand, operation) {
                (&Operand::CreateRevision(token), RequestOp::Put(_)) => {
                    (&compare.key, LockStep::Write { token })
                }
                (&Operand::CreateRevision(token), RequestOp::DeleteRange(_)) => {
                    (&compare.key, LockStep::Release { token })
                }
                _ => return None,
            },
            _ => return None,
        };
        let lease = std::str::from_utf8(key).ok()?.strip_prefix(CLAIMS)?;
        Some((i64::from_str_radix(lease, 16).ok()?, step))
    }
}

/// The position of the client with `lease` among the contenders for the etcd lock; `None` if that
/// client has no key under the lock's prefix in `state`.
pub(crate) fn place_of(lease: i64, state: &Snapshot) -> Option<QueuePosition> {
    let first = |request| state.range(&request).ok()?.kvs.pop();
    let token = first(RangeRequest { key: lock::key(NAME, lease), ..RangeRequest::default() })?
        .create_revision;
    Some(QueuePosition { token, is_first: first(lock::predecessor(NAME, token)).is_none() })
}

/// Whether `key` belongs to the etcd lock workload: it is a contender's key, or the key that the
/// lock protects.
pub(crate) fn is_of_lock(key: &[u8]) -> bool {
    key.starts_with(CLAIMS.as_bytes()) || key == PROTECTED.as_bytes()
}

#[cfg(test)]
mod tests {
    use tenure_store::{LeaseCommand, Store};

    use super::*;

    #[test]
    fn every_step_is_recognized_by_its_command() {
        for step in [LockStep::Claim, LockStep::Write { token: 9 }, LockStep::Release { token: 9 }]
        {
            let command = step.to_command(7).expect("it writes");
            assert_eq!(LockStep::from_command(&command), Some((7, step)));
        }
        assert_eq!(LockStep::from_command(&Command::compact(3)), None);
    }

    #[test]
    fn oldest_claim_is_first_in_the_lock_queue() {
        let mut store = Store::new();
        let claims = [9, 4].map(|lease| LockStep::Claim.to_command(lease).expect("it writes"));
        let grants = [4, 9].map(|id| Command::Leases(LeaseCommand::Grant { id, ttl_s: 5 }));
        for (index, command) in (1..).zip(grants.iter().chain(&claims)) {
            let _ = store.apply(index, command);
        }
        let place = |lease| place_of(lease, &store.snapshot());
        assert_eq!(place(9), Some(QueuePosition { token: 2, is_first: true }));
        assert_eq!(place(4), Some(QueuePosition { token: 3, is_first: false }));
        assert_eq!(place(5), None);
    }
}
