//! Carries the requests of clients to the members, and the responses back.

pub(crate) mod requests;
pub(crate) mod users;
pub(crate) mod waiting;
pub(crate) mod zookeeper;
