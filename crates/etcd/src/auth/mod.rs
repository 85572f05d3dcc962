//! Which user a gRPC call comes from, and what each method requires of its caller.

mod caller;
mod ready;
mod rules;

pub(crate) use caller::{CommonName, Credentials, identify, is_anybody};
