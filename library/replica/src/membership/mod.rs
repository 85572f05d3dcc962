//! Membership changes as clients request them, and what the cluster knows about each member.

pub(crate) mod changes;
pub(crate) mod cluster_state;
pub(crate) mod info;
mod lineage;
pub(crate) mod requests;
