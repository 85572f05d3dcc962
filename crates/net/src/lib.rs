//! Listeners and connections over TCP, Unix sockets and TLS, addressed by URL. Used by the peer transport and by the client
//! front ends.
//!
//! What this crate does not know: what is sent over a connection.
#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod listener;
mod log_throttle;
pub mod socket;
pub mod tls;
mod url;

pub use listener::Listener;
pub use log_throttle::LogThrottle;
pub use url::{Url, UrlError};
