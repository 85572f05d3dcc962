//! The state machine of Tenure: a multi-version key-value store with revisions, transactions and
//! compaction, as etcd's v3 API has them.
//!
//! [`Store::apply`] is a function of the state and the entry: members that apply the same entries
//! in the same order have the same state, down to [`Store::state_hash`]. Reads are done on a
//! [`Snapshot`], which is very cheap to take and never blocks `apply`.
//!
//! While a snapshot exists, the next writes copy what they change
//! (`docs/internals/design/store.md`), so take one when a reader waits rather than after
//! every batch. A compaction is done at once, in one pass over the history; [`Store::take_garbage`]
//! returns the memory to be freed, which can be dropped on another thread.
//!
//! This crate does *not* know Raft, disks, clocks, threads, protobuf or the network. The state is
//! in memory, except for large [`Value`]s; the log and [`checkpoint`]s make it durable. The crate
//! writes and reads the bytes of checkpoints, and the caller manages their files.
//!
//! The state is a list of tables, each in its own directory: see `tables`, which also explains how
//! to add one.
//!
//! Reading order: `table` (the interface of every table), `tables` (the list), `tables/keys`,
//! `tables/leases`, `tables/sessions`, `tables/users`, `tables/cluster` and [`znodes`] (the
//! tables), `tables/access` (authorization), `state`, `store` and `snapshot` (access to the state),
//! [`checkpoint`] (the state as bytes), [`watch`] (notifications of changes), `cost` (the price of
//! a command); `wire`, `hash`, `revision`, `work` and `garbage` are utilities for the other
//! modules.
#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod crc;
mod execution;
mod garbage;
mod hash;
mod rejection;
mod revision;
mod value;
mod wire;
mod work;

mod table;
mod tables;

mod applied;
mod cost;
mod operation;
mod operation_counts;
mod snapshot;
mod state;
mod store;

pub mod checkpoint;
pub mod watch;

#[cfg(test)]
mod complexity_tests;

pub use applied::{Applied, AppliedSummary};
pub use cost::Cost;
pub use execution::Execution;
pub use garbage::Garbage;
pub use hash::StateHash;
pub use operation::Operation;
pub use operation_counts::OperationCounts;
pub use rejection::Rejection;
pub use revision::{Cursor, Revision};
pub use snapshot::Snapshot;
pub use store::Store;
pub use table::MAX_COMPARED_KEYS;
pub use tables::access::Access;
pub use tables::alarms::{Alarm, AlarmKind, MAX_ALARMS};
pub use tables::cluster::{ApiVersion, ClusterCommand};
pub use tables::keys::check::{
    Limits, MAX_TXN_DEPTH, check_delete_range, check_put, check_range, check_txn,
};
pub use tables::keys::command::{KeyCommand, KeyResponse};
pub use tables::keys::hash_kv::HashKv;
pub use tables::keys::lost::LostValue;
pub use tables::keys::read::deferred_range::DeferredRange;
pub use tables::keys::read::selection::{Budget, KeyValueRef, Pairs, Selection};
pub use tables::keys::record::RECORD_OVERHEAD_BYTES;
pub use tables::keys::request::{
    Compare, DeleteRangeRequest, Operand, PutRequest, RangeRequest, Relation, RequestOp, SortOrder,
    SortTarget, TxnRequest,
};
pub use tables::keys::response::{
    DeleteRangeResponse, Event, EventKind, KeyValue, PutResponse, RangeResponse,
};
pub use tables::keys::txn::response::{ResponseOp, TxnResponse};
pub use tables::keys::values::Values;
pub use tables::leases::{
    GRACE_LEVEL, GRACE_US, Lease, LeaseCommand, LeaseResponse, MAX_LEASES_IN_ENTRY, MAX_TTL_S,
};
pub use tables::quotas::command::{MAX_QUOTAS, QuotaCommand, QuotaLimits, QuotaRejection};
pub use tables::quotas::{PrefixQuota, Quotas};
pub use tables::sessions::{
    MAX_SESSION_WINDOW, RETRY_CHECK_LEVEL, RetryCheck, SESSION_WINDOW, SessionCommand,
};
pub use tables::users::caller::{Caller, CallerCommand, Proof};
pub use tables::users::command::{Permission, UserCommand};
pub use tables::users::rejection::UserRejection;
pub use tables::users::{ROOT, User, Users};
pub use tables::{Command, Response, check, znodes};
pub use value::{
    HasValues, LARGE_VALUE_BYTES, MOVABLE_VALUE_BYTES, StoredValue, Value, ValueError, ValueFile,
    ValueFiles, ValueRef, ValueView, is_movable,
};
pub use wire::DecodeError;
pub use work::Work;
