//! Passwords and tokens.
//!
//! Users and roles are part of the store's state, and the store also checks permissions on keys
//! (`server/store/src/tables/access.rs`). A write is authorized when its entry is applied, with the
//! same result on every member. A read is authorized against the state that it reads.

pub(crate) mod authenticate;
mod cache;
pub(crate) mod jwt;
pub(crate) mod passwords;
pub(crate) mod tokens;
