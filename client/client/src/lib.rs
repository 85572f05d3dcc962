//! A client with sessions and coordination recipes.
//!
#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod client;
mod credentials;
mod error;
mod session;
mod watch;

mod barrier;
mod chain;
mod claim;
mod counter;
mod election;
mod lock;
mod once;
mod queue;
mod register;
mod settings;

pub use barrier::Barrier;
pub use bytes::Bytes;
pub use chain::{Chain, Replica, Replicas};
pub use claim::Claim;
pub use client::{Client, KeyValue};
pub use counter::Counter;
pub use credentials::Credentials;
pub use election::Election;
pub use error::ClientError;
pub use lock::Lock;
pub use queue::Queue;
pub use register::Register;
pub use session::Session;
pub use settings::Settings;
/// The messages of etcd's API, for [`Client::range`] and [`Session::txn`].
pub use tenure_api::pb;
pub use tonic::{Code, Status};
pub use watch::{Change, Changes};
