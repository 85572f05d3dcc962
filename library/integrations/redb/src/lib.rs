//! Replicates a redb database.
//!
#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod application;
mod checksums;
mod database;
mod dump;
mod query;
mod tables;

pub use application::{Application, Error};
pub use database::Redb;
pub use query::{Query, QueryError};
/// The version of redb whose types this crate exposes.
pub use redb;
pub use tables::{AnyTable, Table, Tables};
pub use tenure_adapter::Deadline;
