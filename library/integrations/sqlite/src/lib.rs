//! Replicates an SQLite database.
//!
#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod application;
mod connection;
mod database;
mod dump;
mod hash;
mod query;

pub use application::{Application, DataError, Error};
pub use connection::Snapshot;
pub use database::Sqlite;
pub use query::{Query, QueryError};
/// The version of rusqlite whose types this crate exposes.
pub use rusqlite;
