//! What a member does for ZooKeeper's clients, without sockets and without the wire format: it
//! orders each connection's requests, serves reads, renews sessions and triggers watches. The
//! server and the simulator run the same [`Processor`].
//!
//! **Order.** A connection has at most one entry in flight, with all requests that had queued up:
//! its writes, and a barrier for each run of reads between them. The replica executes a proposal at
//! most once and offers it to the next leader, so nothing can be reordered or repeated. If the
//! outcome of an entry is unknown, the connection is closed.
//!
//! **Events before responses.** Both come from one stream, the
//! [outcomes](tenure_store::znodes::Outcome) of the applied entries, and reads use only a tree
//! whose changes have all been processed.
//!
//! **Sessions never expire early.** Every entry renews its session for the timeout and a [grace
//! period](tenure_store::znodes::grace_us). A read is served locally only within that period of the
//! last renewal, and otherwise goes through the log. So a client that gets a response has a whole
//! timeout left, and a member that is cut off stops responding, also to pings. While the disks
//! stall, a [`Renewal`] gives the same guarantee without them.

mod processor;
mod reads;
mod request;
mod watches;

pub use processor::{Processor, Renewal, Usage};
pub use request::{Output, Read, Request, Response, SetWatches};
pub use watches::WatchKinds;

#[cfg(test)]
mod tests;
