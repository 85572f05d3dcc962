//! The running member as the services use it: requests to it, and what it publishes.

pub(crate) mod compaction_hashes;
pub(crate) mod handle;
pub(crate) mod lease_ids;
pub(crate) mod no_space_alarm;
pub(crate) mod published_state;
pub(crate) mod publisher;
pub(crate) mod renewals;
