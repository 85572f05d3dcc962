//! Replicates an SQLite database.
//!
#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod application;
mod checksums;
mod connection;
mod database;
mod dump;
mod error;
mod hash;
mod maintenance;
mod query;
mod writer;

pub use application::Application;
pub use connection::Snapshot;
pub use database::Sqlite;
pub use error::{DataError, Error, Message};
pub use query::{Query, QueryError};
/// The version of rusqlite whose types this crate exposes.
pub use rusqlite;
pub use tenure_adapter::Deadline;
