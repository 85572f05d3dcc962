//! The encoding of commands and snapshots.
//!
#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod codec;
#[cfg(feature = "serde")]
mod lost_fields;
#[cfg(feature = "serde")]
mod msgpack;
mod shape;
#[cfg(feature = "serde")]
mod with_serde;

pub use codec::Codec;
pub use shape::Shape;
#[cfg(feature = "serde")]
pub use with_serde::{decode_state, encode_state, hash_state, load_with_serde, save_with_serde};
