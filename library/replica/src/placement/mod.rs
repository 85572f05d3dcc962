//! Leader placement: moves leadership away from a slow member, and to a member with a higher
//! election priority.
//!
//! - [`monitor`] measures round trips, the disk and the scheduling delay, on every member.
//! - [`latency`] estimates from the measurements how long a write would take with each leader.
//! - [`policy`] decides from the estimates when the leader transfers its leadership.
//!
//! Placement starts ordinary leadership transfers, and lets a leader that cannot replicate step
//! down. It has no part in votes, so a wrong measurement cannot violate safety.

pub(crate) mod latency;
pub(crate) mod monitor;
pub(crate) mod policy;
pub(crate) mod types;
pub(crate) mod window;
