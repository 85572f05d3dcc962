//! The generated code: the messages of `proto/peer.proto` (`tenure.peer.v1`), which the other files
//! of this crate check.

#![allow(missing_docs, unreachable_pub, unused_qualifications, clippy::pedantic)]

include!("generated/tenure.peer.v1.rs");
