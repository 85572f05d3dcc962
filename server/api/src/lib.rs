//! The messages, services and errors of etcd's API.
//!
#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]
#![warn(missing_docs)]

pub mod error;
pub mod pb;
pub mod priority;
pub mod session;
pub mod znodes;

pub use error::ApiError;

/// The .proto files as a `google.protobuf.FileDescriptorSet`, for reflection.
pub const DESCRIPTORS: &[u8] = include_bytes!("generated/descriptors.bin");
