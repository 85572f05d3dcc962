//! Leader placement: decides from the [health](crate::health) of the members which of them leads.
//!
//! - [`standings`] reduces the leader's view to one line for each member that could take over.
//! - [`policy`] decides from the standings whether the leader gives way, and to whom.
//!
//! Placement starts ordinary leadership transfers, and lets a leader that cannot replicate step
//! down. It has no part in votes, so a wrong measurement cannot violate safety.

pub(crate) mod policy;
pub(crate) mod standings;
pub(crate) mod types;
