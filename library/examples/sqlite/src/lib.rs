//! A bank whose SQLite database is replicated with Raft: see README.md.
#![forbid(unsafe_code)]
#![warn(missing_docs)]

pub mod bank;
pub mod routes;
