//! The watches of this member's clients.
//!
//! The dispatcher is the thread that owns the watches. It receives changes from the event loop
//! through a slot, and commands from the streams through the [`Hub`].

mod census;
mod delivery;
pub(crate) mod dispatcher;
mod eager_progress;
mod hub;
mod pins;
mod slot;

pub use hub::{Hub, Outgoing, Requests, Responses};
pub(crate) use slot::ChangesSlot;
