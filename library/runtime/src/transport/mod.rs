//! The connections between members: one TCP connection per direction, peer and lane.
//!
//! At one end of a connection, a sender task takes the queued messages, encodes them into one
//! buffer and writes it; the event loop writes small batches itself. At the other end, a receiver
//! task turns each read into one input for the event loop. The event loop never waits for either
//! task: a full queue rejects the message. A broken connection is reported to the event loop, since
//! it is the first sign of a failed leader.
//!
//! The sender dials. If it does not get through, the receiver dials instead: see [`reverse`]. If
//! neither does, a third member relays: see [`mesh`] and [`detour`].
//!
//! The handshake identifies the sender before anything else is read; see [`handshake`].

pub(crate) mod acceptor;
mod claim;
pub(crate) mod connection;
mod detour;
mod dialer;
pub(crate) mod handshake;
mod keepalive;
pub(crate) mod member_list;
pub(crate) mod mesh;
mod output;
pub(crate) mod peers;
mod queue;
mod receiver;
pub(crate) mod relayed;
mod reverse;
mod sender;
