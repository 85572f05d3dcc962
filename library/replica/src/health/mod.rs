//! The measure of health: the time from a write's arrival at a member until it is applied there,
//! and the parts of that time.
//!
//! - [`monitor`] measures the parts: round trips, the disk and the scheduling delay.
//! - [`bandwidth`] tests the links of a follower, before it may become the leader.
//! - [`lag`] measures how long after the other members this one applies an entry.
//! - [`report`] has the measurements that members exchange.
//! - [`view`] is what a leader knows of all members at one moment. Its functions are pure.
//!
//! Nothing here decides anything. Leader placement, early commit, the write window and draining do,
//! each from these measurements.

pub(crate) mod bandwidth;
pub(crate) mod lag;
pub(crate) mod monitor;
pub(crate) mod report;
pub(crate) mod view;
mod window;
