//! A member's local state besides the replicated state, and the data that the event loop publishes
//! to the service.

pub(crate) mod compaction_hashes;
pub(crate) mod fitness;
pub(crate) mod key_space;
pub(crate) mod lease_ids;
pub(crate) mod no_space_alarm;
pub(crate) mod published_state;
pub(crate) mod publisher;
pub(crate) mod read_batches;
pub(crate) mod renewals;
pub(crate) mod tree_feed;
pub(crate) mod value_reader;
