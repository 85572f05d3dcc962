//! Membership changes as clients request them, and the replicated metadata of the cluster and its
//! members.

pub(crate) mod changes;
pub(crate) mod cluster_state;
pub(crate) mod info;
pub(crate) mod requests;
