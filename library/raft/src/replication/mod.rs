//! Log replication (paper §5.3): the leader, the follower, and flow control between them.

pub(crate) mod append;
pub(crate) mod flow;
pub(crate) mod following;
pub(crate) mod leading;
pub(crate) mod out_of_order;
pub(crate) mod progress;
pub(crate) mod read_ahead;
