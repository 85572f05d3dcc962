//! An application on SQLite that is replicated with `tenure-runtime`: see README.md.
#![forbid(unsafe_code)]
#![warn(missing_docs)]

pub mod bank;
pub mod database;
