//! Processes the requests of ZooKeeper clients, independently of sockets and the wire format:
//! orders each connection's requests, serves reads, renews sessions and triggers watches. The
//! server and the simulator run the same [`Processor`].
//!
//! **Order.** A connection has at most one log entry in flight. The entry covers the requests that
//! had queued up: it contains the writes, and one barrier for each run of consecutive reads. The
//! replica executes a proposal at most once, and offers it to the next leader after a leader
//! change, so no request can be reordered or repeated. If the outcome of an entry is unknown, the
//! connection is closed.
//!
//! **Events before responses.** Watch events and responses come from one stream, the
//! [outcomes](tenure_store::znodes::Outcome) of the applied entries. A read is served only from a
//! tree whose changes have all been turned into events.
//!
//! **Sessions never expire early.** Every entry renews its session for the session timeout plus a
//! [grace period](tenure_store::znodes::grace_us). A read is served locally only within the grace
//! period after the last renewal, and otherwise goes through the log. A client that gets a response
//! therefore has a whole timeout left, and a partitioned member stops responding, even to pings.
//! While the disks stall, a [`Renewal`] gives the same guarantee without a disk write.
//! Only a [read-only session](Processor::connect_read_only) needs no renewal.

mod ancestors;
mod event_log;
mod processor;
mod reads;
mod request;
mod watches;

pub use processor::{Processor, Renewal, Usage};
pub use reads::serve_deferred;
pub use request::{DeferredReads, Output, Read, Request, Response, SetWatches};
pub use watches::WatchKinds;

#[cfg(test)]
mod tests;
