//! The HTTP endpoints other than gRPC: probes, metrics, debugging and the JSON gateway.

pub(crate) mod cors;
pub(crate) mod debugging;
pub(crate) mod endpoints;
pub(crate) mod gateway;
pub(crate) mod health;
