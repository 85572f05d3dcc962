//! TCP proxies that delay, throttle or cut the links between real members, for `tenure bench` and
//! `tests/faults`. They need no root, and pass on the bytes unchanged.
//!
//! A [`Network`] has a [`Link`] from each member to each other one, and runs a proxy for each
//! [`Route`]. The proxy finds out who has dialed (`route`), and then carries each direction of the
//! connection over its link (`pipe`). A new fault is a field of [`Link`], which `pipe` applies.
//!
//! The kernel completes TCP's handshake and acknowledges data on behalf of a proxy, even on a cut
//! link. So a member notices an outage only by its own timeouts, and not by TCP's. Reordering and
//! loss of single packets are not simulated.

#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod link;
mod network;
mod pipe;
mod route;
mod socket_owner;
mod timer;

pub use self::link::{Link, Outage};
pub use self::network::Network;
pub use self::route::{Dialer, Direction, Handshake, Route};
pub use self::timer::Timer;
