//! Users: which one a request comes from, what it needs to be served, and the Auth service.
//!
//! The users themselves are in the store's state, and so are the rules for keys (`store/tables/access.rs`). What a write may do
//! is decided by the entry that executes it, on every member alike; a read is checked on the state that it reads.

mod cache;
mod caller;
mod jwt;
mod passwords;
pub(crate) mod ready;
mod rules;
mod secret;
mod service;
mod tokens;

pub(crate) use caller::{CommonName, Credentials, identify, is_anybody};
pub(crate) use jwt::Jwt;
pub use jwt::{JwtSettings, SignMethod};
pub(crate) use passwords::Passwords;
pub(crate) use ready::{AuthReadiness, learn as learn_users};
pub(crate) use secret::generate_secret;
pub(crate) use service::{AuthService, permission};
pub(crate) use tokens::AcceptedTokens;
