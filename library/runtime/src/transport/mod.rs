//! The connections between members: one TCP connection per direction, peer and lane.
//!
//! A sender task for each connection takes the messages that gathered in its queue, encodes them
//! into one buffer and writes it; a receiver task for each accepted connection turns each read into
//! one input for the event loop. The event loop never waits for either: a full queue returns
//! messages. A broken connection is reported, since that is the first sign of a dead leader.
//!
//! The handshake identifies the sender before anything else is read; see [`handshake`].

pub(crate) mod acceptor;
pub(crate) mod connection;
pub(crate) mod handshake;
pub(crate) mod member_list;
pub(crate) mod peers;
mod queue;
mod sender;
