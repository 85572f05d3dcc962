//! TCP, Unix sockets and TLS behind one URL type.
//!
#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod connection_limiter;
mod delay_control;
pub mod dns;
mod listener;
mod log_throttle;
pub mod socket;
mod stream;
pub mod tcp;
#[cfg_attr(not(feature = "tls"), path = "no_tls.rs")]
pub mod tls;
mod tls_settings;
mod url;

pub use connection_limiter::{ConnectionLimiter, ConnectionSlot};
pub use delay_control::{DelayControl, DelaySample};
pub use listener::Listener;
pub use log_throttle::{LogThrottle, ReasonThrottle};
pub use url::{Url, UrlError};
