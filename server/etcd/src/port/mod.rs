//! The client port: its connections, and the routing of requests to their handlers.

pub(crate) mod connections;
pub(crate) mod handlers;
pub(crate) mod router;
