//! The client port: its connections, and the routing of requests to their handlers.

pub(crate) mod connections;
mod draining;
pub(crate) mod handlers;
mod preface;
pub(crate) mod router;
