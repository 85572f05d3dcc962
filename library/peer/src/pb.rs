//! The code generated from `proto/peer.proto` (`tenure.peer.v1`). These types are not validated:
//! `decode` checks them and converts them to the types of the public API.

#![allow(missing_docs, unreachable_pub, unused_qualifications, clippy::pedantic)]

include!("generated/tenure.peer.v1.rs");
