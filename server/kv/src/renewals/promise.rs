//! A leader's promise for lease renewals that it has appended, but not committed.
//!
//! A promise has the TTL of each lease of the command, in seconds, as a 32-bit little-endian
//! number.

use std::collections::BTreeSet;

use bytes::Bytes;
use tenure_raft::ClusterTime;
use tenure_store::{Command, LeaseCommand, Store};

/// The TTL of a lease for which the leader promises nothing.
const UNKNOWN: u32 = u32::MAX;

/// Returns the leases that `command` may grant or end.
pub(crate) fn leases_at_stake(command: &Command) -> Vec<i64> {
    match command.repeated().unwrap_or(command).without_caller() {
        Command::Leases(LeaseCommand::Grant { id, .. } | LeaseCommand::Revoke { id }) => vec![*id],
        Command::Leases(LeaseCommand::Expire { ids }) => ids.clone(),
        _ => Vec::new(),
    }
}

/// Returns the promise of a leader with this `store`, if `command` renews leases.
pub(crate) fn encode(
    store: &Store,
    command: &Command,
    now: ClusterTime,
    at_stake: &BTreeSet<i64>,
) -> Option<Bytes> {
    let Command::Leases(LeaseCommand::Renew { ids }) = command else { return None };
    let ttl_s = |id: &i64| {
        let promised = store.lease_promise_s(*id, now.0).filter(|_| !at_stake.contains(id));
        promised.map_or(UNKNOWN, |ttl_s| ttl_s.min(i64::from(UNKNOWN - 1)) as u32)
    };
    Some(ids.iter().map(ttl_s).flat_map(u32::to_le_bytes).collect())
}

/// Returns the promised TTL of the command's lease at `position`, in seconds.
pub(super) fn ttl_s(promise: &[u8], position: usize) -> Option<i64> {
    let ttl_s = u32::from_le_bytes(*promise.as_chunks().0.get(position)?);
    (ttl_s != UNKNOWN).then_some(ttl_s.into())
}
