//! Passwords and tokens.
//!
//! Users and roles are in the store's state, and so are the rules for keys
//! (`store/tables/access.rs`). A write is authorized by the entry that executes it, on every member
//! alike; a read by the state that it reads.

pub(crate) mod authenticate;
mod cache;
pub(crate) mod jwt;
pub(crate) mod passwords;
pub(crate) mod tokens;
