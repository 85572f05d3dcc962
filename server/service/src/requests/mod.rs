//! Methods of [`Service`](crate::Service) for requests that take several steps.

pub(crate) mod auth;
pub(crate) mod clients;
pub(crate) mod concurrency;
mod draining;
pub(crate) mod leases;
mod local_login;
pub(crate) mod reads;
pub(crate) mod space;
mod writes;
mod znodes;
