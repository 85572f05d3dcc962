//! The etcd v3 API as clients and servers share it.
//!
//! - [`pb`]: the generated messages and gRPC services of etcd v3;
//! - [`error`]: the one table of errors, with etcd's exact codes and texts;
//! - [`session`]: what a client adds to a write that is to be executed once.
//!
//! It depends on no other part of Tenure, so that a client of the API links neither Raft nor a log nor a store. The
//! server decides what a request means, and which error answers it.

#![forbid(unsafe_code)]
#![warn(missing_docs)]

pub mod error;
pub mod pb;
pub mod session;

pub use error::ApiError;

/// The .proto files as a `google.protobuf.FileDescriptorSet`, for what handles messages by their names.
pub const DESCRIPTORS: &[u8] = include_bytes!("generated/descriptors.bin");
