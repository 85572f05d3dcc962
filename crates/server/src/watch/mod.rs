//! The watches of this member's clients.
//!
//! `dispatcher` is the thread that holds them, `slot` where it receives the changes, `hub` the interface to it, `stream` one client's
//! stream, `service` the gRPC calls, `codec` the bytes of the responses.

mod codec;
pub(crate) mod dispatcher;
mod hub;
mod service;
mod slot;
mod stream;

pub(crate) use dispatcher::HubSides;
pub(crate) use hub::Hub;
pub(crate) use service::WatchServer;
pub(crate) use slot::ChangesSlot;
