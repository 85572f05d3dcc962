//! The sizes of keys by prefix, and the text form of keys in logs and reports.
//!
//! A member and the client commands share this crate, so that `tenure du` reports alike on Tenure,
//! on etcd and on a snapshot file. It knows nothing of the store or of any protocol.
#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod escape;
mod tree;

pub use escape::{escape, shell_word, unescape};
pub use tree::{Entry, MAX_DEPTH, MAX_ENTRIES, Query, Size, UsageTree};
