//! Requests that take several steps, as further methods of [`Service`](crate::Service).

pub(crate) mod auth;
pub(crate) mod concurrency;
pub(crate) mod leases;
pub(crate) mod reads;
