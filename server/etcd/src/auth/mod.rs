//! Which user a gRPC call comes from, and whether it may be made.

mod caller;
mod ready;

pub(crate) use caller::{CommonName, Credentials, identify, is_anybody};
